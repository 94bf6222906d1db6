"""A consumer for the test helpers, which fetches one job at a time instead of subscribing.

It therefore knows when no job is ready, and holds no job that it has not started.
"""

from __future__ import annotations

from ..errors import (
    BrokerError,
    ConfigError,
    ConnectionFailedError,
    HandlerCancelledError,
    Reject,
)
from ..message import Message
from . import jobs, wire
from .calls import Condition, Flow
from .consumer import Consumer, WorkerSpec, snooze_ms
from .outcomes import Outcome
from .session import Session
from .wire import Command, Verdict

NO_SUCH_QUEUE, _NOTHING_WAITING = 201, 402
#: A dead letter whose destination is full stays in its queue, so the wait for its move has a limit.
_MOVE_SECONDS, _POLL_SECONDS = 5.0, 0.005


class InlineConsumer(Consumer):
    """Its caller runs `fetch`, a worker's code for one handler, and then `conclude`."""

    def __init__(self, session: Session, spec: WorkerSpec) -> None:
        is_queue = spec.source.startswith("queue:")
        if not spec.queue or (is_queue and spec.source != f"queue:{spec.queue}"):
            raise ConfigError(
                f"cannot run the jobs of {spec.source}: use queue:NAME without the subscriber "
                "option, or a topic or exchange with it"
            )
        super().__init__(session, spec)
        # The deliveries of GET have the subscription number 0.
        session.subscribers = {0: self}
        #: The exception of the latest handler.
        self.raised: BaseException | None = None
        self._finished = Condition("end of the handler")
        self._decided = Condition("response to the acks")
        self._disconnects_before = 0

    def _subscribe(self, is_paused: bool) -> None:
        pass

    def _unsubscribe(self, is_paused: bool) -> None:
        pass

    def _decide(self) -> None:
        super()._decide()
        self._decided.notify()

    def on_disconnect(self) -> None:
        super().on_disconnect()
        self._decided.notify()

    def fetch(self) -> Flow[Message | None]:
        """Receives a ready job, if there is one, and leaves it for `take`."""
        yield from self.session.connect()
        request = b"\0" + wire.U16.pack(1) + wire.destination(f"queue:{self.queue}")
        while not self.waiting:
            try:
                yield self.session.request(Command.GET, request)
            except BrokerError as error:
                if error.number in (NO_SUCH_QUEUE, _NOTHING_WAITING):
                    return None
                raise
            # With `deliver_twice`, a job returns before its first ack is synced. A worker would
            # wait for the next sync, but `conclude` has seen that the broker has applied the ack.
            self.waiting.extend(self._undecided)
            self._undecided.clear()
        # GET uses the queue's visibility timeout, which can end before the first extension.
        self._extend_batch([self.waiting[0]], self.session.clock() + self.spec.lease)
        self._disconnects_before = self.disconnects
        return self.waiting[0]

    def finish(self, message: Message, error: BaseException | Outcome | None) -> None:
        super().finish(message, error)
        self.raised = error if isinstance(error, BaseException) else None
        self._finished.notify()

    def finished(self) -> Flow[None]:
        yield from self._finished.until(lambda: not self.running)

    def conclude(self, message: Message) -> Flow[BaseException | None]:
        """Waits until the broker has applied a job's outcome. Returns its failure, if any."""
        failure = self._failure_of(message)
        if self.disconnects != self._disconnects_before:
            lost = f"lost the connection while job {message.id} of {self.spec.source} was running"
            return ConnectionFailedError(lost) if failure is None else failure
        # A nack or snooze has no reply. The broker rejects this extension after it has applied it.
        extend = wire.settle(Verdict.EXTEND, [message._handle])
        yield self.session.request(Command.SETTLE, extend, on_stale=lambda _: None)
        deadline = self.session.clock() + _MOVE_SECONDS
        may_move = self.raised is not None or failure is not None
        while may_move and self.session.clock() < deadline:
            status = yield from jobs.status(self.session, message.id or "", self.queue)
            if all(copy.state != "leaving" for copy in status.copies):
                break
            yield from self.session.sleep(_POLL_SECONDS, restarts=True)
        return failure

    def synced(self) -> Flow[None]:
        """Waits until the acks are on disk, so that a killed broker does not repeat their jobs."""
        yield from self._decided.until(lambda: not self._outcomes.is_waiting())

    def _failure_of(self, message: Message) -> BaseException | None:
        error = self.raised
        if error is not None and not isinstance(error, Reject) and snooze_ms(error) is None:
            return error
        if message._cancellation and not message._is_committed:
            return HandlerCancelledError(message._cancellation)
        return None
