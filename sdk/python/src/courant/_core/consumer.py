"""The state of a worker: its messages, leases, acknowledgments and shutdown."""

from __future__ import annotations

import contextlib
import functools
import logging
import random
from collections import deque
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any

from .._time import seconds
from ..errors import BrokerError, ConfigError, CourantError, Reject, Snooze, TimedOutError
from ..message import Message, received
from ..options import WorkerOptions, check_names, integer, positive
from . import handlers, wire
from .calls import Call, Condition, Flow
from .session import Session, State
from .wire import Command, Reply, Verdict

logger = logging.getLogger("courant")

SUB = wire.U32.pack(1)
TIMED_OUT = "the handler exceeded the worker's timeout"
LEASE_LOST = "the lease was lost, so the message will be delivered again"
SHUT_DOWN = "the worker is shutting down"


def retry_delay_ms(attempt: int) -> int:
    """Returns 1 s, doubled for each attempt up to 5 minutes, less up to a quarter as jitter."""
    return round(min(1000 << min(max(attempt - 1, 0), 9), 300_000) * random.uniform(0.75, 1.0))


def _text(error: BaseException) -> str:
    """Returns the text of a handler's exception, whose `__str__` can itself fail."""
    try:
        return str(error)
    except BaseException:
        return "(the exception's text is unavailable)"


def _snooze_ms(error: BaseException) -> int | None:
    """Returns the delay of a valid `Snooze`. A subclass can bypass the constructor's check."""
    delay = getattr(error, "delay", None) if isinstance(error, Snooze) else None
    if not isinstance(delay, timedelta) or delay < timedelta():
        return None
    return min(delay, timedelta(days=36_500)) // timedelta(milliseconds=1)


class WorkerSpec:
    """The validated arguments of a worker."""

    def __init__(self, source: str, handler: Callable[..., Any], options: WorkerOptions) -> None:
        check_names(options, WorkerOptions)
        self.source, self.invoke = source, handlers.adapt(handler)
        self.concurrency = integer(options.get("concurrency", 1), "concurrency", 1, 65535)
        buffer = integer(options.get("buffer", 0), "buffer", 0, 65535 - self.concurrency)
        self.lease = seconds(options.get("lease", 60), "lease")
        if not 0.1 <= self.lease <= 12 * 3600:
            raise ConfigError(f"lease must be from 0.1 seconds to 12 hours, not {self.lease:g} s")
        self.timeout = positive(options.get("timeout", 1800), "timeout")
        self.grace = seconds(options.get("grace", 25), "grace")
        kind, name = wire.split_destination(source)
        subscriber = options.get("subscriber")
        self.queue = f"{name}/{subscriber}" if subscriber else name if kind == "queue" else None
        self.subscribe = SUB + wire.subscribe(
            wire.SUBSCRIBE_PREFETCH,
            wire.destination(source, options.get("key", "")),
            options.get("subscriber", ""),
            self.concurrency + buffer,
            round(self.lease * 1000),
        )


class Consumer:
    """Holds a worker's messages. Its threads or tasks call `take` and `finish`."""

    def __init__(self, session: Session, spec: WorkerSpec) -> None:
        self.session, self.spec, self.tracer = session, spec, session.settings.tracer
        self.queue = spec.queue
        #: Called when there are messages to take, and when the worker starts to stop.
        self.on_change: Callable[[], object] = lambda: None
        self.waiting: deque[Message] = deque()
        #: The running handlers and their start times, oldest first.
        self.running: dict[Message, float] = {}
        self.is_stopping = False
        self.error: CourantError | None = None
        #: The messages that this connection can still acknowledge.
        self._held: dict[bytes, Message] = {}
        self._is_subscribed = False
        self._changed = Condition("response to the subscription")
        session.subscribers[1] = self
        session.call_later(spec.timeout, self._cancel_overdue)

    def started(self) -> Flow[None]:
        yield from self._changed.until(lambda: self._is_subscribed or self.is_stopping)
        if self.error:
            raise self.error

    def stopping(self) -> Flow[None]:
        yield from self._changed.until(lambda: self.is_stopping)

    def grace_period(self) -> Flow[None]:
        """Waits for the running handlers, and cancels them if the wait times out."""
        with contextlib.suppress(TimedOutError):
            yield from self._changed.until(lambda: all(each.cancelled for each in self.running))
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
                self.running[message] = now
                return message
            # After a pause of the process, a handler can get here before the lease timer runs.
            self._held.pop(message._handle, None)
            logger.warning("skipped message %s of %s: %s", message.id, self.spec.source, LEASE_LOST)
        return None

    def holds(self, message: Message) -> bool:
        return self._held.get(message._handle) is message

    @contextlib.contextmanager
    def releasing(self, message: Message) -> Iterator[None]:
        """Forgets a message that a transaction acks, unless the broker rejects the transaction."""
        del self._held[message._handle]
        try:
            yield
        except BrokerError:
            self._held[message._handle] = message
            raise

    def finish(self, message: Message, error: BaseException | None) -> None:
        """Acknowledges a message according to how its handler ended."""
        del self.running[message]
        if self._held.pop(message._handle, None):
            session = self.session
            if error is not None:
                session.send(Command.SETTLE, self._failure(message, error))
            else:
                session.acks.append(message._handle)
                if not self.waiting:
                    session.wake()
                elif not session.is_lingering:
                    session.wake_soon()
        if self.is_stopping:
            self._changed.notify()

    def log_failure(self, message: Message, error: BaseException) -> None:
        if isinstance(error, Reject) or error is message._decode_error:
            reason = _text(error)
            logger.warning("rejected message %s of %s: %s", message.id, self.spec.source, reason)
        elif _snooze_ms(error) is None and not message.cancelled:
            about = message.attempt, message.id, self.spec.source
            logger.error("attempt %d failed for message %s of %s", *about, exc_info=error)

    def _failure(self, message: Message, error: BaseException) -> bytes:
        handles = [message._handle]
        if isinstance(error, Reject) or error is message._decode_error:
            return wire.settle(Verdict.REJECT, handles, reason=_text(error))
        if (delay := _snooze_ms(error)) is not None:
            return wire.settle(Verdict.SNOOZE, handles, delay)
        if message._cancellation == SHUT_DOWN:
            return wire.settle(Verdict.SNOOZE, handles)
        reason = f"{type(error).__name__}: {_text(error)}".removesuffix(": ")
        return self._nack(message, message._cancellation or reason)

    def _nack(self, message: Message, reason: str) -> bytes:
        delay = retry_delay_ms(message.attempt)
        return wire.settle(Verdict.NACK, [message._handle], delay, reason, wire.SETTLE_FALLBACK)

    # Shutdown

    def stop(self, error: CourantError | None = None) -> None:
        """Unsubscribes, and returns the messages that no handler has started."""
        if self.is_stopping:
            return
        self.is_stopping, self.error = True, error
        self.session.send(Command.UNSUBSCRIBE, SUB)
        self._return_waiting()
        self._changed.notify()
        self.on_change()

    def _return_waiting(self) -> None:
        handles = [message._handle for message in self.waiting]
        self.waiting.clear()
        for handle in handles:
            del self._held[handle]
        for start in range(0, len(handles), wire.BATCH_MAX):
            batch = handles[start : start + wire.BATCH_MAX]
            self.session.send(Command.SETTLE, wire.settle(Verdict.SNOOZE, batch))

    def cancel_running(self) -> None:
        for message in list(self.running):
            message._cancel(SHUT_DOWN)
        self._changed.notify()

    # Leases

    def _extend(self) -> None:
        now = self.session.clock()
        self._lose([message for message in self._held.values() if message._expires < now])
        messages = [each for each in self._held.values() if each._cancellation != TIMED_OUT]
        for start in range(0, len(messages), wire.BATCH_MAX):
            self._extend_batch(messages[start : start + wire.BATCH_MAX], now + self.spec.lease)
        self.session.while_connected(self.spec.lease / 3, self._extend)

    def _extend_batch(self, messages: list[Message], expires: float) -> None:
        stale: list[Message] = []

        def on_reply() -> None:
            self._lose(stale)
            if call.error is None:
                for message in messages:
                    message._expires = expires

        handles = [message._handle for message in messages]
        body = wire.settle(Verdict.EXTEND, handles, round(self.spec.lease * 1000))
        call = self.session.request(
            Command.SETTLE, body, on_stale=lambda index: stale.append(messages[index])
        )
        call.notify = on_reply

    def _lose(self, messages: list[Message]) -> None:
        lost = [message for message in messages if self.holds(message)]
        for message in lost:
            del self._held[message._handle]
            if message in self.running and not message.cancelled:
                logger.warning("lost the lease of message %s of %s", message.id, self.spec.source)
            message._cancel(LEASE_LOST)
        if lost:
            self.waiting = deque(message for message in self.waiting if not message.cancelled)

    def _cancel_overdue(self) -> None:
        now, delay = self.session.clock(), self.spec.timeout
        for message, started in list(self.running.items()):
            if (remaining := started + self.spec.timeout - now) > 0:
                delay = remaining
                break
            if not message.cancelled:
                logger.error("message %s of %s: %s", message.id, self.spec.source, TIMED_OUT)
                message._cancel(TIMED_OUT)
                # The attempt fails now, because the handler may never return.
                if self._held.pop(message._handle, None):
                    self.session.send(Command.SETTLE, self._nack(message, TIMED_OUT))
        self.session.call_later(delay, self._cancel_overdue)

    # The session's side

    def on_ready(self) -> None:
        self._subscribe()
        self.session.while_connected(self.spec.lease / 3, self._extend)

    def _subscribe(self) -> None:
        if not self.is_stopping:
            call = self.session.request(Command.SUBSCRIBE, self.spec.subscribe)
            call.notify = functools.partial(self._on_subscribed, call)

    def _on_subscribed(self, call: Call) -> None:
        if call.error is None:
            self._is_subscribed = True
            self._changed.notify()
        elif self.session.state is State.READY and isinstance(call.error, CourantError):
            if call.error.retry == "later":
                logger.warning("cannot subscribe to %s yet: %s", self.spec.source, call.error)
                self.session.while_connected(1, self._subscribe)
            else:
                self.stop(call.error)

    def on_frame(self, number: int, body: bytes) -> None:
        if number == Reply.CANCEL:
            self.stop(wire.cancellation(self.spec.source, body))
            return
        codecs, expires = self.session.settings.codecs, self.session.clock() + self.spec.lease
        for delivery in wire.deliveries(body):
            message = received(delivery, codecs)
            message._consumer, message._expires = self, expires
            self._held[message._handle] = message
            self.waiting.append(message)
        if self.is_stopping:
            self._return_waiting()
        else:
            self.on_change()

    def on_disconnect(self) -> None:
        self._lose(list(self._held.values()))

    def on_close(self, error: CourantError) -> None:
        self.on_disconnect()
        self.stop(error)
