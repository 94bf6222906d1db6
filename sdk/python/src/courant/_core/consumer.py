"""The state of a worker: its messages, leases, acknowledgments and shutdown.

A handler is tied to its message's ID, not to one delivery. It continues for one lease after the
connection is lost, and a redelivery takes the place of its delivery instead of starting a copy.

The delivery of a canceled job keeps its ordering key until the worker responds to it. The worker
therefore extends a withdrawn delivery until its handler has ended, and then releases it.
"""

from __future__ import annotations

import contextlib
import functools
import logging
import math
import os
import sys
from collections import deque
from collections.abc import Callable, Mapping
from datetime import timedelta
from typing import Any

from .._time import seconds
from ..errors import (
    BrokerError,
    ConfigError,
    CourantError,
    HandlerCancelledError,
    Reject,
    Snooze,
    TimedOutError,
)
from ..message import Message, received
from ..options import WorkerOptions, check_names, integer, positive
from . import details, handlers, middleware, outcomes, wire
from .calls import Call, Condition, Flow
from .outcomes import ACK, Outcome, Outcomes
from .outputs import BLOCKED_ERRORS, FULL_ERRORS, TROUBLE_DELAY_MS, is_trouble
from .session import LOGIN_INTERVAL, LOGIN_PATIENCE, Session, State
from .wire import DELIVER_SUSPECT, ID_SIZE, Command, Reply, Verdict

logger = logging.getLogger("courant")

#: The seconds after which a cancelled handler that is still running no longer counts as capacity.
STUCK_AFTER = 1.0
#: The most seconds between lease extensions. A canceled job keeps its key for 10 after each.
EXTEND_INTERVAL_MAX = 5.0
#: The seconds before a rejected commit is sent again.
COMMIT_PAUSE = 0.5
#: The numbers of the subscription, and of the one without prefetch that replaces it in a pause.
_ACTIVE, _PAUSED = 1, 2
TIMED_OUT = "the handler exceeded the worker's timeout"
LEASE_LOST = "the lease was lost, so the message will be delivered again unless it was canceled"
CANCELED = "the job was canceled"
SHUT_DOWN = "the worker is shutting down"


def _text(error: BaseException) -> str:
    """Returns the text of a handler's exception, whose `__str__` can itself fail."""
    try:
        return str(error)
    except BaseException:
        return "(the exception's text is unavailable)"


def snooze_ms(error: BaseException) -> int | None:
    """Returns the delay of a valid `Snooze`. A subclass can bypass the constructor's check."""
    delay = getattr(error, "delay", None) if isinstance(error, Snooze) else None
    if not isinstance(delay, timedelta) or delay < timedelta():
        return None
    return min(delay, timedelta(days=36_500)) // timedelta(milliseconds=1)


def _processes(options: WorkerOptions) -> int:
    """Returns the number of child processes, or 0 if the handlers run in this process."""
    if "processes" not in options:
        return 0
    if "concurrency" in options:
        raise ConfigError("each process runs one handler at a time: remove concurrency")
    if not hasattr(os, "fork"):
        raise ConfigError("processes requires fork, which this system lacks: use concurrency")
    if (gevent := sys.modules.get("gevent.monkey")) and gevent.is_module_patched("threading"):
        raise ConfigError("processes would copy gevent's running greenlets: use concurrency")
    return integer(options["processes"], "processes", 1, 500)


def _recycling_limit(options: Mapping[str, object], name: str) -> float:
    if name not in options:
        return math.inf
    if "processes" not in options:
        raise ConfigError(f"{name} replaces a child process, so it requires processes")
    return integer(options[name], name, 1, 1 << 62)


def runs_in_child(message: Message) -> bool:
    """Returns True for the message of a worker with `processes`."""
    return isinstance(message._consumer, Consumer) and message._consumer.spec.processes > 0


class WorkerSpec:
    """The validated arguments of a worker."""

    def __init__(
        self,
        source: str,
        handler: Callable[..., Any],
        options: WorkerOptions,
        has_codecs: bool = False,
        is_async: bool = False,
    ) -> None:
        check_names(options, WorkerOptions)
        self.source, adapted = source, handlers.adapt(handler, has_codecs)
        self.invoke = middleware.compose(options.get("middleware", ()), adapted, is_async)
        self.processes = _processes(options)
        self.max_jobs = _recycling_limit(options, "max_jobs")
        self.max_memory_bytes = _recycling_limit(options, "max_memory_bytes")
        concurrency = options.get("concurrency", self.processes or 1)
        self.concurrency = integer(concurrency, "concurrency", 1, 65535)
        self.buffer = integer(options.get("buffer", 0), "buffer", 0, 65535 - self.concurrency)
        self.lease = seconds(options.get("lease", 60), "lease")
        if not 0.1 <= self.lease <= 12 * 3600:
            raise ConfigError(f"lease must be from 0.1 seconds to 12 hours, not {self.lease:g} s")
        self.extend_interval = min(self.lease / 3, EXTEND_INTERVAL_MAX)
        self.timeout = positive(options.get("timeout", 1800), "timeout")
        self.grace = seconds(options.get("grace", 25), "grace")
        kind, name = wire.split_destination(source)
        subscriber = options.get("subscriber")
        self.queue = f"{name}/{subscriber}" if subscriber else name if kind == "queue" else None
        target = wire.destination(source, options.get("key", ""))
        self.subscribe, self.subscribe_paused = (
            wire.subscribe(
                wire.SUBSCRIBE_PREFETCH,
                target,
                subscriber or "",
                prefetch,
                round(self.lease * 1000),
            )
            for prefetch in (self.concurrency + self.buffer, 0)
        )


class Consumer:
    """Holds a worker's messages. Its threads or tasks call `take` and `finish`."""

    def __init__(self, session: Session, spec: WorkerSpec) -> None:
        self.session, self.spec, self.tracer = session, spec, session.settings.tracer
        self.queue = spec.queue
        #: Called when there are messages to take, and when the worker starts to stop.
        self.on_change: Callable[[], object] = lambda: None
        #: The connection of a test helper's consumer, on which any client can ack its messages.
        self.inline_link: object = None
        self.waiting: deque[Message] = deque()
        #: The messages of the running handlers by ID, oldest first.
        self.running: dict[bytes, Message] = {}
        self.is_stopping = False
        #: The user may not declare the results queue.
        self.is_declare_denied = False
        #: The number of connections that have ended.
        self.disconnects = 0
        self.error: CourantError | None = None
        #: The deliveries that this connection can still acknowledge, by message ID.
        self._held: dict[bytes, Message] = {}
        #: The handlers whose deliveries the broker has withdrawn, and the handles to release.
        self._withdrawn: dict[Message, bytes] = {}
        #: The handlers that have lost their connection, and until when they can continue.
        self._detached: dict[Message, float] = {}
        #: The handlers that have timed out, and when their messages last failed for that.
        self._overdue: dict[Message, float] = {}
        self._revoked: CourantError | None = None
        #: Since when the broker has rejected a subscription that used to work.
        self._rejected_at: float | None = None
        self._stuck: set[Message] = set()
        #: The prefetch limit of the connection, or 0 for none.
        self._prefetch = 0
        #: The redeliveries that wait for the response to an earlier ack or reject.
        self._undecided: list[Message] = []
        self._outcomes = Outcomes(session, spec.source, spec.lease, self._decide)
        self._is_subscribed = self._is_paused = self._is_grace_over = False
        self._changed = Condition("response to the subscription")
        self._attached = Condition("redelivery of the message to ack")
        session.subscribers[_ACTIVE] = self
        session.call_later(spec.timeout, self._cancel_overdue)
        session.call_later(spec.extend_interval, self._extend)

    def started(self) -> Flow[None]:
        yield from self._changed.until(lambda: self._is_subscribed or self.is_stopping)
        if self.error:
            raise self.error

    def stopping(self) -> Flow[None]:
        yield from self._changed.until(lambda: self.is_stopping)

    def grace_period(self) -> Flow[None]:
        """Waits for the running handlers, and cancels them if the wait times out."""
        # A handler that has only lost its lease, as in an outage, may still finish its job.
        running, overdue = self.running.values(), self._overdue
        with contextlib.suppress(TimedOutError):
            yield from self._changed.until(
                lambda: self._is_grace_over or all(each in overdue for each in running)
            )
        self.cancel_running()

    def cleanup_period(self) -> Flow[None]:
        """Waits for the cancelled handlers, and abandons them if the wait times out."""
        with contextlib.suppress(TimedOutError):
            yield from self._changed.until(lambda: not self.running)

    def take(self) -> Message | None:
        """Returns the next message to handle, and skips those whose lease has expired."""
        while self.waiting:
            message, now = self.waiting.popleft(), self.session.clock()
            if now <= message._expires:
                self.running[message._id], message._started = message, now
                return message
            # After a pause of the process, a handler can get here before the lease timer runs.
            self._give_back([message])
            logger.warning("skipped message %s of %s: %s", message.id, self.spec.source, LEASE_LOST)
        return None

    def _is_running(self, message: Message) -> bool:
        return self.running.get(message._id) is message

    def is_out_of_time(self, message: Message) -> bool:
        """Returns True after a cancel, the handler's timeout or the grace period of a shutdown."""
        return self._is_grace_over or message in self._overdue or message._is_job_canceled

    def is_withdrawn(self, message: Message) -> bool:
        """Returns True if the job was canceled, or the broker has rejected its extension."""
        return message._is_job_canceled or message in self._withdrawn

    def commit(self, session: Session, message: Message, frames: bytes) -> Flow[None]:
        """Commits a transaction that acks a handler's message, once the broker can take it."""
        deadline = session.clock() + session.settings.timeout
        while True:
            try:
                yield from self._commit_once(session, message, frames)
                return
            except BrokerError as error:
                awaits_capacity = error.number in FULL_ERRORS and session.clock() < deadline
                if message._cancellation or not (awaits_capacity or error.number in BLOCKED_ERRORS):
                    raise
                if not message._is_stalled:
                    logger.warning(
                        "message %s of %s waits: %s", message.id, self.spec.source, error
                    )
            message._is_stalled = True
            # The timer skips a lease whose commit is in flight.
            if delivery := self._held.get(message._id):
                self._extend_batch([delivery], session.clock() + self.spec.lease)
            yield from session.sleep(COMMIT_PAUSE, restarts=True)
            if message._cancellation:
                raise HandlerCancelledError(message._cancellation)

    def _commit_once(self, session: Session, message: Message, frames: bytes) -> Flow[None]:
        if session is not self.session and self._is_running(message) and not message._cancellation:
            raise ConfigError("cannot ack a message that another client has received")
        # If the commit fails, a plain ack of the redelivery would lose the transaction's messages.
        message._is_void = True
        yield from self._attached.until(lambda: message not in self._detached)
        delivery = self._held.get(message._id)
        if not delivery or not self._is_running(message) or message._cancellation == LEASE_LOST:
            raise HandlerCancelledError(message._cancellation or LEASE_LOST)
        ack = wire.frame(Command.SETTLE, 0, wire.settle(Verdict.ACK, [delivery._handle]))
        # The message is released first, or a concurrent extension would report a lost lease.
        del self._held[message._id]
        disconnects = self.disconnects
        try:
            yield session.request(Command.COMMIT, frames + ack)
        except BaseException as error:
            if disconnects != self.disconnects:
                raise
            is_in_time = message not in self._overdue
            if self._is_running(message) and message._is_job_canceled and is_in_time:
                self._withdrawn[message] = delivery._handle
            elif isinstance(error, BrokerError) and is_in_time:
                self._held.setdefault(message._id, delivery)
            else:
                # If the commit is not applied, the expiry of the lease would cost an attempt.
                self._outcomes.send(delivery, outcomes.snooze(TROUBLE_DELAY_MS))
            raise
        message._is_committed = True

    def is_detached(self, message: Message) -> bool:
        return message in self._detached

    def expect_redelivery(self, message: Message) -> None:
        """Lets a handler whose commit was interrupted continue, unless it has been cancelled."""
        message._is_void = True
        if message._cancellation or not self._is_running(message):
            raise HandlerCancelledError(message._cancellation or LEASE_LOST)
        if message._id not in self._held:
            self._detached.setdefault(message, self.session.clock() + self.spec.lease)

    def assume_committed(self, message: Message) -> None:
        message._is_committed = True
        self._detached.pop(message, None)

    def finish(self, message: Message, error: BaseException | Outcome | None) -> None:
        """Acknowledges a message according to its handler's exception or its child's `failure`."""
        del self.running[message._id]
        delivery = self._held.pop(message._id, None)
        if delivery is not message:
            outcome = ACK if error is None else self.failure(message, error)
            self._finish_late(message, outcome, delivery)
        elif error is None:
            self._outcomes.acked.append(message)
        else:
            self._outcomes.send(message, self.failure(message, error))
        if not self.waiting:
            self.session.wake()
        elif not self.session.is_lingering:
            self.session.wake_soon()
        if self.is_stopping:
            self._return_waiting()
            self._changed.notify()

    def _finish_late(self, message: Message, outcome: Outcome, redelivery: Message | None) -> None:
        """Ends a handler that has outlived its delivery."""
        self._detached.pop(message, None)
        self._overdue.pop(message, None)
        self._release(message)
        if message._is_void:
            if redelivery:
                self._held[message._id] = redelivery
                self.waiting.appendleft(redelivery)
        elif redelivery:
            self._outcomes.send(redelivery, outcome)
        else:
            self._outcomes.remember(message._handle, outcome, hash(message.payload))
        if message in self._stuck:
            self._stuck.remove(message)
            self._limit_prefetch()

    def log_failure(self, message: Message, error: BaseException) -> None:
        if isinstance(error, Reject) or error is message._decode_error:
            reason = _text(error)
            logger.warning("rejected message %s of %s: %s", message.id, self.spec.source, reason)
        elif snooze_ms(error) is None and is_trouble(error):
            reason = _text(error)
            logger.warning("postponed message %s of %s: %s", message.id, self.spec.source, reason)
        elif snooze_ms(error) is None and not message._cancellation:
            about = message.attempt, message.id, self.spec.source
            logger.error("attempt %d failed for message %s of %s", *about, exc_info=error)

    def failure(self, message: Message, error: BaseException | Outcome) -> Outcome:
        if isinstance(error, Outcome):
            return error
        if isinstance(error, Reject) or error is message._decode_error:
            keep = not isinstance(error, Reject)
            return outcomes.reject(_text(error), self.details(message, error), keep=keep)
        if (delay := snooze_ms(error)) is not None:
            return outcomes.snooze(delay)
        if message._cancellation == SHUT_DOWN:
            return outcomes.snooze()
        if is_trouble(error):
            return outcomes.snooze(TROUBLE_DELAY_MS)
        reason = f"{type(error).__name__}: {_text(error)}".removesuffix(": ")
        return outcomes.nack(message.attempt, reason, self.details(message, error))

    def details(self, message: Message, error: BaseException | None = None) -> str:
        return details.encode(self.session.clock() - message._started, error)

    # Shutdown

    def stop(self, error: CourantError | None = None) -> None:
        """Unsubscribes, and returns the messages that no handler has started."""
        if self.is_stopping:
            return
        self.is_stopping, self.error = True, error
        if error and self._is_subscribed:
            logger.warning("the worker for %s is stopping: %s", self.spec.source, error)
        self._unsubscribe(self._is_paused)
        self._return_waiting()
        self._changed.notify()
        self.on_change()

    def _return_waiting(self, keep: int = 0) -> None:
        excess = [self.waiting.pop() for _ in range(len(self.waiting) - keep)]
        self._give_back(excess[::-1])

    def _give_back(self, messages: list[Message]) -> None:
        # If the broker still has a lease and lets it expire, the message loses an attempt.
        handles = [self._held.pop(message._id)._handle for message in messages]
        for start in range(0, len(handles), wire.BATCH_MAX):
            batch = handles[start : start + wire.BATCH_MAX]
            self.session.send(Command.SETTLE, wire.settle(Verdict.SNOOZE, batch))

    def _release(self, message: Message) -> None:
        """Ends a withdrawn delivery. A snooze is also harmless if only the lease was lost."""
        if handle := self._withdrawn.pop(message, None):
            self.session.send(Command.SETTLE, outcomes.snooze() + handle)

    def cancel_running(self) -> None:
        self._is_grace_over = True
        for message in list(self.running.values()):
            message._cancel(SHUT_DOWN)
        self._changed.notify()

    # Leases

    def _extend(self) -> None:
        now = self.session.clock()
        expired = [message for message in self._held.values() if message._expires < now]
        if self._outcomes.is_waiting():
            # The replies may be waiting for the broker's disk, so handlers get one more lease.
            limit = now - self.spec.lease
            expired = [m for m in expired if m._id not in self.running or m._expires < limit]
        self._lose(expired)
        for message in [each for each, until in self._detached.items() if until <= now]:
            self._cancel(message, LEASE_LOST)
        if self.session.state is State.READY:
            self._outcomes.expire()
            messages = list(self._held.values())
            for start in range(0, len(messages), wire.BATCH_MAX):
                self._extend_batch(messages[start : start + wire.BATCH_MAX], now + self.spec.lease)
            self._extend_stale(list(self._withdrawn.values()))
        self.session.call_later(self.spec.extend_interval, self._extend)

    def _extend_batch(self, messages: list[Message], expires: float) -> None:
        stale: list[Message] = []

        def on_reply() -> None:
            self._withdraw(stale)
            if call.error is None:
                for message in messages:
                    message._expires = expires

        handles = [message._handle for message in messages]
        body = wire.settle(Verdict.EXTEND, handles, round(self.spec.lease * 1000))
        call = self.session.request(
            Command.SETTLE, body, on_stale=lambda index: stale.append(messages[index])
        )
        call.notify = on_reply

    def _extend_stale(self, handles: list[bytes]) -> None:
        """Tells the broker that these deliveries are still in use, and ignores its rejections."""
        for start in range(0, len(handles), wire.BATCH_MAX):
            batch = handles[start : start + wire.BATCH_MAX]
            body = wire.settle(Verdict.EXTEND, batch, round(self.spec.lease * 1000))
            self.session.request(Command.SETTLE, body, on_stale=lambda _: None)

    def _holds(self, delivery: Message) -> bool:
        return self._held.get(delivery._id) is delivery

    def _lose(self, deliveries: list[Message]) -> None:
        lost = list(filter(self._holds, deliveries))
        self._give_back([delivery for delivery in lost if delivery._id not in self.running])
        for delivery in lost:
            if message := self.running.get(delivery._id):
                del self._held[delivery._id]
                self._cancel(message, LEASE_LOST)
        if lost:
            self.waiting = deque(filter(self._holds, self.waiting))

    def _withdraw(self, deliveries: list[Message]) -> None:
        """Gives up deliveries whose jobs were, or may have been, canceled."""
        for delivery in filter(self._holds, deliveries):
            if message := self.running.get(delivery._id):
                self._withdrawn[message] = delivery._handle
        self._lose(deliveries)

    def _on_canceled(self, id: bytes) -> None:
        # A running job is not in `_held` during its commit, or after a rejected extension.
        message = self.running.get(id)
        # The broker repeats the frame for each extension of a delivery that has ended.
        if message and not message._is_committed and not message._is_job_canceled:
            logger.info("job %s of %s was canceled", message.id, self.spec.source)
            message._is_job_canceled = message._is_void = True
            self._cancel(message, CANCELED)
        if delivery := self._held.get(id):
            self._withdraw([delivery])
        self._send_prefetch()

    def _cancel(self, message: Message, reason: str) -> None:
        self._detached.pop(message, None)
        if not message._cancellation:
            if reason == LEASE_LOST:
                logger.warning("lost the lease of message %s of %s", message.id, self.spec.source)
            message._cancel(reason)
            self.session.call_later(STUCK_AFTER, lambda: self._check_stuck(message))
        self._attached.notify()

    def _cancel_overdue(self) -> None:
        now, delay = self.session.clock(), self.spec.timeout
        for message in list(self.running.values()):
            if (remaining := message._started + self.spec.timeout - now) > 0:
                delay = remaining
                break
            if message not in self._overdue and message._cancellation != SHUT_DOWN:
                logger.error("message %s of %s: %s", message.id, self.spec.source, TIMED_OUT)
                self._overdue[message], message._is_void = now, True
                message._is_stalled |= bool(message._outputs and message._outputs.is_stalled())
                self._cancel(message, TIMED_OUT)
                self._release(message)
                self._send_prefetch()
                # The attempt fails now, because the handler may never return.
                if delivery := self._held.pop(message._id, None):
                    failure = outcomes.nack(delivery.attempt, TIMED_OUT, self.details(message))
                    excuse = outcomes.snooze(TROUBLE_DELAY_MS)
                    self._outcomes.send(delivery, excuse if message._is_stalled else failure)
        self.session.call_later(delay, self._cancel_overdue)

    # Handlers that ignore their cancellation

    def _check_stuck(self, message: Message) -> None:
        # No other worker can take the messages of a subscription that has a queue of its own.
        if self._is_running(message) and self.queue:
            self._stuck.add(message)
            logger.warning(
                "the cancelled handler of message %s of %s is still running, which lowers the "
                "worker's concurrency to %d until it returns",
                message.id,
                self.spec.source,
                self.spec.concurrency - len(self._stuck),
            )
            self._limit_prefetch()

    def _limit_prefetch(self) -> None:
        """Leaves to other workers the messages that the stuck handlers keep from starting."""
        usable = self.spec.concurrency - len(self._stuck)
        was_paused, self._is_paused = self._is_paused, not usable
        self._send_prefetch()
        if was_paused != self._is_paused and self.session.state is State.READY:
            # The subscriptions overlap, because an auto-delete queue ends with its last consumer.
            self._subscribe(self._is_paused)
            self._unsubscribe(was_paused)
        self._dispatch()

    def _send_prefetch(self) -> None:
        uncounted = sum(not self._has_slot(message) for message in self._stuck)
        limit = self.spec.concurrency + self.spec.buffer - uncounted if self._stuck else 0
        if limit != self._prefetch:
            self._prefetch = limit
            self.session.send(Command.CREDIT, wire.session_prefetch(limit))

    def _has_slot(self, message: Message) -> bool:
        """The broker counts a redelivery, and a canceled delivery that keeps an ordering key."""
        keeps_key = message._is_job_canceled and message in self._withdrawn and message.ordering
        return bool(keeps_key) or message._id in self._held

    def _defer(self, retry: Message, message: Message) -> Outcome:
        """Offers the retry of a hung handler to other workers, and fails it once per timeout."""
        now = self.session.clock()
        if message._outputs and message._outputs.is_stalled():
            self._overdue[message] = now
        if now - self._overdue[message] < max(self.spec.timeout, 2 * STUCK_AFTER):
            return outcomes.snooze(round(STUCK_AFTER * 1000))
        self._overdue[message] = now
        reason = f"{TIMED_OUT}, and is still running"
        return outcomes.nack(retry.attempt, reason, self.details(message))

    # The session's side

    def on_ready(self) -> None:
        self._prefetch = 0
        self._outcomes.renew()
        if self._stuck:
            self._limit_prefetch()
        self._subscribe(self._is_paused)

    def _subscribe(self, is_paused: bool) -> None:
        if not self.is_stopping and is_paused == self._is_paused:
            number = wire.U32.pack(_PAUSED if is_paused else _ACTIVE)
            fields = self.spec.subscribe_paused if is_paused else self.spec.subscribe
            if b"worker" in self.session.features:
                fields = bytes([fields[0] | wire.SUBSCRIBE_WORKER]) + fields[1:]
            call = self.session.request(Command.SUBSCRIBE, number + fields)
            call.notify = functools.partial(self._on_subscribed, call, is_paused)
            self._report_survival()

    def _report_survival(self) -> None:
        """Extends the old leases. The broker rejects that, but learns that no job crashed."""
        handles = [message._handle for message in self._detached]
        handles += [handle for *_, handle in self._outcomes.remembered.values()]
        self._extend_stale(handles)

    def _unsubscribe(self, is_paused: bool) -> None:
        self.session.send(Command.UNSUBSCRIBE, wire.U32.pack(_PAUSED if is_paused else _ACTIVE))

    def _on_subscribed(self, call: Call, is_paused: bool) -> None:
        if call.error is None:
            self._is_subscribed, self._revoked, self._rejected_at = True, None, None
            self._changed.notify()
        elif self.session.state is State.READY and isinstance(call.error, CourantError):
            if call.error.retry == "later" or self._is_patient():
                logger.warning("cannot subscribe to %s yet: %s", self.spec.source, call.error)
                self.session.while_connected(LOGIN_INTERVAL, lambda: self._subscribe(is_paused))
            else:
                self.stop(self._revoked or call.error)

    def _is_patient(self) -> bool:
        """A permission or a queue can be missing during a reload or a deploy."""
        if self._rejected_at is None:
            self._rejected_at = self.session.clock()
        return self._is_subscribed and self.session.clock() - self._rejected_at < LOGIN_PATIENCE

    def on_frame(self, number: int, body: bytes) -> None:
        if number == Reply.CANCELED:
            self._on_canceled(body[4 : 4 + ID_SIZE])
            return
        if number == Reply.CANCEL:
            error = self._revoked = wire.cancellation(self.spec.source, body)
            if body[4:] == wire.REVOKED:
                # The broker has requeued the messages, just as after a lost connection.
                self.session.on_lost(error)
            else:
                self.stop(error)
            return
        codecs, expires = self.session.settings.codecs, self.session.clock() + self.spec.lease
        held, jobs, remembered = self._held, self.running, self._outcomes.remembered
        for delivery in wire.deliveries(body):
            message = received(delivery, codecs)
            message._consumer, message._expires = self, expires
            message._id = id = message._handle[:ID_SIZE]
            if message.attempt > 1 or message._flags & DELIVER_SUSPECT or id in held or id in jobs:
                self._on_redelivery(message)
            else:
                if remembered:
                    remembered.pop(id, None)
                held[id] = message
                self.waiting.append(message)
        self._dispatch()

    def _on_redelivery(self, delivery: Message) -> None:
        id = delivery._id
        if (earlier := self._held.pop(id, None)) and earlier in self.waiting:
            self.waiting.remove(earlier)
        message = self.running.get(id)
        is_hung = message in self._overdue
        outcome = (
            self._defer(delivery, message)
            if message and is_hung
            else self._outcomes.recall(delivery)
        )
        if outcome:
            self._outcomes.send(delivery, outcome)
            return
        self._held[id] = delivery
        if message is None:
            is_undecided = self._outcomes.is_unconfirmed(id)
            (self._undecided if is_undecided else self.waiting).append(delivery)
        elif outcomes.is_repeat(delivery, hash(message.payload)):
            self._detached.pop(message, None)
            self._attached.notify()
        else:
            message._is_void = True
            self._cancel(message, LEASE_LOST)

    def _decide(self) -> None:
        if self._undecided:
            deliveries, self._undecided = self._undecided, []
            for delivery in filter(self._holds, deliveries):
                self._on_redelivery(delivery)
            self._dispatch()

    def _dispatch(self) -> None:
        if self.is_stopping or self._is_paused:
            self._return_waiting()
            return
        if self._stuck:
            self._send_prefetch()
            self._return_waiting(self.spec.concurrency - len(self.running) + self.spec.buffer)
        self.on_change()

    def on_disconnect(self) -> None:
        self.disconnects += 1
        until = self.session.clock() + self.spec.lease
        for message in self.running.values():
            if message._id in self._held and not message._cancellation:
                self._detached[message] = until
        self._held.clear()
        self._withdrawn.clear()
        self.waiting.clear()
        self._undecided.clear()
        self._outcomes.on_disconnect()

    def on_close(self, error: CourantError) -> None:
        self.on_disconnect()
        for message in list(self._detached):
            self._cancel(message, LEASE_LOST)
        self.stop(self._revoked or error)
