"""Encodes messages, and publishes them one at a time or through a bounded queue."""

from __future__ import annotations

import inspect
import itertools
import logging
import math
import weakref
import zlib
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, cast

from ..errors import (
    BrokerError,
    ClosedError,
    ConfigError,
    CourantError,
    PublisherFullError,
    TimedOutError,
)
from ..message import Confirm, Level, Message, received, to_properties
from ..options import PublisherOptions, Settings, Tracer, check_names, integer
from . import properties, wire
from .calls import Call, Condition, Flow
from .outbox import Outgoing
from .outputs import STALLED_AFTER, Outputs, is_trouble, tracked, watch_task
from .session import Session

if TYPE_CHECKING:
    from .base import BasePublisher
    from .consumer import Consumer

logger = logging.getLogger("courant")

#: The message whose handler is running.
handled: ContextVar[Message | None] = ContextVar("courant.handled", default=None)

_LEVELS: dict[int, Level] = {0: "committed", 1: "written", 2: "memory"}
_TRACE_HEADERS = ("traceparent", "tracestate")


def encode(settings: Settings, to: str, value: object, options: Mapping[str, Any]) -> Outgoing:
    """Encodes the arguments of `publish`."""
    is_traced = settings.tracer or handled.get()
    if type(value) is bytes and not options and not is_traced and len(value) <= wire.PAYLOAD_MAX:
        return Outgoing(wire.publish_head(to), wire.U32.pack(len(value)) + value)
    flags, key, fields = 0, "", {}
    if options:
        options = dict(options)
        key, level = options.pop("key", ""), options.pop("confirm", "committed")
        if level not in wire.PUBLISH_LEVELS:
            raise ConfigError(f"confirm must be committed, written or memory, not {level!r}")
        flags = wire.PUBLISH_LEVELS[level]
        if not options.pop("durable", True):
            flags = wire.PUBLISH_TRANSIENT | wire.PUBLISH_LEVELS["memory"]
        fields = to_properties(options)
        check(fields)
    payload, content_type = settings.codecs.encode(value, fields.get("content_type"))
    if len(payload) > wire.PAYLOAD_MAX:
        problem = f"the payload has {len(payload):,} bytes, but the limit is 16 MiB"
        raise BrokerError(400, "message-too-large", "changed", problem)
    if content_type:
        fields["content_type"] = content_type
    if is_traced:
        add_trace(settings.tracer, to, fields)
    return assemble(to, key, flags, fields, payload)


def assemble(
    to: str, key: str, flags: int, fields: properties.Properties, payload: bytes
) -> Outgoing:
    prefix = wire.U32.pack(len(payload))
    if fields:
        block = properties.encode(fields)
        if len(block) > 0xFFFF:
            problem = f"the headers and properties have {len(block):,} bytes, over the 64 KiB limit"
            raise BrokerError(114, "headers-too-large", "changed", problem)
        flags |= wire.PUBLISH_PROPERTIES
        prefix = wire.U16.pack(len(block)) + block + prefix
    return Outgoing(wire.publish_head(to, key, flags), prefix + payload)


def check(fields: properties.Properties) -> None:
    """Rejects what would make the broker reject a whole frame, with other callers' messages."""
    if fields.get("ttl") == 0:
        raise ConfigError("ttl must be greater than 0")
    headers = fields.get("headers", ())
    if "" in headers:
        raise ConfigError("the name of a header must not be empty")
    if len(headers) > wire.HEADERS_MAX:
        raise ConfigError(f"the message has {len(headers)} headers, but the limit is 256")


def add_trace(tracer: Tracer | None, to: str, fields: properties.Properties) -> None:
    headers = fields.get("headers", {})
    if "traceparent" in headers or len(headers) + len(_TRACE_HEADERS) > wire.HEADERS_MAX:
        return
    trace: Mapping[str, object] = tracer.publishing(to) if tracer else {}
    if not trace and (parent := handled.get()):
        trace = {name: parent.headers[name] for name in _TRACE_HEADERS if name in parent.headers}
    if trace:
        fields["headers"] = {**trace, **headers}


def _decode(settings: Settings, item: Outgoing) -> tuple[str, Message]:
    """Returns the destination and the message, for `on_error`."""
    name, at = wire.read8(item.head, 2)
    start = 2 + wire.U16.unpack_from(item.body)[0] if item.head[0] & wire.PUBLISH_PROPERTIES else 0
    delivery = 0, b"", 1, item.head[at + 1 :], item.body[2:start], item.body[start + 4 :]
    kind = ("queue", "topic", "exchange")[item.head[1] - 1]
    return f"{kind}:{name.decode()}", received(delivery, settings.codecs)


class DirectSender:
    """The sender for `publish`, whose caller waits for the confirm."""

    is_buffered = False

    def allowance(self, wanted: int) -> int:
        return wanted

    def should_retry(self, item: Outgoing, error: CourantError) -> bool:
        return not isinstance(error, BrokerError)

    def confirmed(self, items: list[Outgoing], entry: wire.Confirmed) -> None:
        level = _LEVELS.get(entry.level & ~wire.CONFIRM_DUPLICATE, "memory")
        is_duplicate = bool(entry.level & wire.CONFIRM_DUPLICATE)
        for offset, item in enumerate(items):
            if item.call:
                text = wire.format_id(entry.first_id, offset)
                item.call.finish(Confirm(text, level, entry.queues, is_duplicate))

    def failed(self, item: Outgoing, error: CourantError) -> None:
        if item.call:
            item.call.finish(error=error)


def job_queue(session: Session) -> str | None:
    """Returns the queue of the running handler's job, if it has the same broker and namespace."""
    if (job := handled.get()) is None or (job._outputs and job._outputs.has_returned):
        return None
    worker = cast("Consumer", job._consumer).session.settings
    return job.queue if session.settings.shares_queues_with(worker) else None


def publish(session: Session, item: Outgoing) -> Flow[Confirm]:
    session.demand()
    call = item.call = Call("confirm")

    def abandon() -> None:
        call.was_sent = session.outbox.is_sent(item)
        session.outbox.withdraw(item)

    call.abandon = abandon
    with tracked(handled.get()) as outputs:
        if outputs:
            item.job_queue = job_queue(session)
        session.outbox.waiting.append(item)
        session.wake()
        confirm: Confirm = yield call
    return confirm


class Pool:
    """The bounded queue and the connections of a publisher."""

    is_buffered = True

    def __init__(self, options: PublisherOptions, new_session: Callable[[Pool], Session]) -> None:
        check_names(options, PublisherOptions)
        self.queue_size = integer(options.get("queue_size", 1000), "queue_size", 1)
        self._when_full = options.get("when_full", "block")
        if self._when_full not in ("block", "drop_new", "drop_old", "fail"):
            choices = "block, drop_new, drop_old or fail"
            raise ConfigError(f"when_full must be {choices}, not {self._when_full!r}")
        self._rate = options.get("rate")
        if self._rate is not None and not self._rate > 0:
            raise ConfigError(f"rate must be greater than 0, or None, not {self._rate!r}")
        self._max_retries = integer(options.get("max_retries", 3), "max_retries", 0)
        self.on_error = options.get("on_error")
        #: The publisher, or None once it is garbage.
        self.owner: Callable[[], BasePublisher | None] = lambda: None
        #: Keeps the publisher from becoming garbage while it has pending messages.
        self.pinned: BasePublisher | None = None
        count = integer(options.get("connections", 1), "connections", 1, 256)
        self.sessions = [new_session(self) for _ in range(count)]
        self.pending = self.confirmed_count = self.dropped_count = self.failed_count = 0
        self.is_closing = False
        self._confirmed_at = -math.inf
        self._turns = itertools.cycle(self.sessions)
        self._changed = Condition("confirm of the queued messages")
        self._tokens, self._refilled = 1.0, self.sessions[0].clock()
        self._is_throttled = False

    def set_owner(self, owner: BasePublisher) -> None:
        """Moves `on_error` to the publisher, because the callback can refer to the publisher."""
        self.owner = weakref.ref(owner)
        owner._on_error, self.on_error = self.on_error, None

    def offer(self, item: Outgoing, ordering: object) -> bool:
        """Queues or drops a message. Returns false if the caller has to wait for `capacity`."""
        if self.is_closing:
            raise ClosedError("the publisher is closed")
        session = self.sessions[0]
        if len(self.sessions) > 1:
            session = next(self._turns) if ordering is None else self._session_for(ordering)
        if session.error:
            session.demand()
        if self.pending >= self.queue_size:
            if self._when_full == "block":
                return False
            if not self._make_room(session):
                return True
        if not self.pending:
            self.pinned = self.owner()
        self.pending += 1
        if (job := handled.get()) and self._when_full in ("block", "fail"):
            item.outputs = Outputs.begin(job)
            item.job_queue = job_queue(session) if item.outputs else None
        session.outbox.waiting.append(item)
        if not session.is_lingering:
            session.wake_soon()
        return True

    def _session_for(self, ordering: object) -> Session:
        key = ordering if isinstance(ordering, bytes) else str(ordering).encode()
        return self.sessions[zlib.crc32(key) % len(self.sessions)]

    def _make_room(self, session: Session) -> bool:
        if self._when_full == "fail":
            watch_task(handled.get())
            full = PublisherFullError(
                f"the publisher has {self.pending} unconfirmed messages{session.hint()}"
            )
            # A session that is making its first connection has no error, and is not down.
            full._is_trouble = any(each.is_blocked or each.error for each in self.sessions)
            raise full
        if not self.dropped_count:
            logger.warning("the publisher is full and has started to drop messages")
        self.dropped_count += 1
        outboxes = (each.outbox for each in (session, *self.sessions))
        has_room = self._when_full == "drop_old" and any(box.drop_oldest() for box in outboxes)
        self.pending -= has_room
        return has_room

    def enqueue(self, item: Outgoing, ordering: object) -> Flow[None]:
        while not self.offer(item, ordering):
            yield from self._wait(lambda: self.pending < self.queue_size or self.is_closing)

    def flush(self) -> Flow[None]:
        try:
            yield from self._wait(lambda: not self.pending)
        except TimedOutError as error:
            # A publisher that is only slow would time out on every run of the job.
            error._is_trouble = self.sessions[0].clock() - self._confirmed_at >= STALLED_AFTER
            raise

    def begin_close(self) -> Flow[None]:
        self.is_closing = True
        self._changed.notify()
        yield from self.flush()

    def _wait(self, holds: Callable[[], object]) -> Flow[None]:
        self._wake()
        yield from self._changed.until(holds)

    def _wake(self) -> None:
        for session in self.sessions:
            if session.outbox.waiting:
                session.wake()

    def allowance(self, wanted: int) -> int:
        if self._when_full == "drop_old":
            # Messages in flight cannot be dropped, so half of the queue is kept for newer ones.
            in_flight = sum(session.outbox.in_flight for session in self.sessions)
            wanted = min(wanted, (self.queue_size + 1) // 2 - in_flight)
        if self._rate is None:
            return wanted
        session = self.sessions[0]
        now, burst = session.clock(), max(1.0, self._rate / 10)
        self._tokens = min(self._tokens + (now - self._refilled) * self._rate, burst + 1)
        self._refilled = now
        granted = min(wanted, int(self._tokens))
        self._tokens -= granted
        if granted < wanted and not self._is_throttled:
            self._is_throttled = True
            session.call_later(max((1 - self._tokens) / self._rate, 0.005), self._unthrottle)
        return granted

    def _unthrottle(self) -> None:
        self._is_throttled = False
        self._wake()

    def should_retry(self, item: Outgoing, error: CourantError) -> bool:
        item.retries += 1
        return error.retry == "later" and item.retries <= self._max_retries

    def confirmed(self, items: list[Outgoing], entry: wire.Confirmed) -> None:
        self.confirmed_count += len(items)
        self._confirmed_at = self.sessions[0].clock()
        for item in items:
            if item.outputs:
                item.outputs.end()
        self._release(len(items))

    def failed(self, item: Outgoing, error: CourantError) -> None:
        self.failed_count += 1
        on_error = self.pinned._on_error if self.pinned else self.on_error
        if item.outputs:
            item.outputs.end(error if on_error is None or is_trouble(error) else None)
        self._release(1)
        to, message = _decode(self.sessions[0].settings, item)
        if on_error is None:
            logger.error("could not publish to %s: %s", to, error)
            return
        try:
            if inspect.iscoroutine(result := on_error(error, to, message)):
                result.close()
                raise TypeError("on_error is not awaited: pass a function that is not async")
        except KeyboardInterrupt:
            raise
        except BaseException:
            logger.exception("on_error failed for a message to %s, whose error was: %s", to, error)

    def _release(self, count: int) -> None:
        self.pending -= count
        if not self.pending:
            self.pinned = None
        self._changed.notify()
        if self._when_full == "drop_old":
            self._wake()
