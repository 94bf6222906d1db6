"""Collects publishes, and commits them atomically with an optional ack."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..errors import BrokerError, ClosedError, ConfigError
from ..message import Message, PublishOptions
from ..options import Settings
from . import wire
from .calls import Flow
from .consumer import COMMIT_PAUSE, Consumer, runs_in_child
from .outbox import Outgoing
from .outputs import BLOCKED_ERRORS
from .publishing import encode, job_queue
from .session import Session
from .wire import Command

if TYPE_CHECKING:
    from typing_extensions import Unpack

#: A commit adds its own header and an ack, and the name of the job's queue with its length.
_RESERVED_BYTES = 64 + 256


class Transaction:
    """The messages of a `with client.transaction()` block."""

    def __init__(self, settings: Settings, ack: Message | None) -> None:
        consumer = ack._consumer if ack else None
        if ack and not isinstance(consumer, Consumer):
            raise ConfigError("a transaction can only ack the message of a worker's handler")
        if ack and runs_in_child(ack):
            raise ConfigError(
                "a transaction cannot ack a message of a worker with processes, because the parent "
                "process has its connection: publish with a dedup key instead, or use concurrency"
            )
        self._consumer = consumer if isinstance(consumer, Consumer) else None
        self._settings, self._ack = settings, ack
        self._frames: bytearray | None = bytearray()
        #: The first message, which names the queue of the job if the broker supports that.
        self._first: Outgoing | None = None

    def publish(self, to: str, value: object, **options: Unpack[PublishOptions]) -> None:
        """Adds a message. Nothing is sent until the block ends without an exception."""
        if self._frames is None:
            raise ClosedError("the transaction has ended")
        item = encode(self._settings, to, value, options)
        frame = wire.frame(Command.PUBLISH, 0, item.head + item.body)
        if len(self._frames) + len(frame) > wire.CLIENT_FRAME_MAX - _RESERVED_BYTES:
            problem = "the transaction exceeds 16 MiB: split it into several"
            raise BrokerError(118, "frame-too-large", "changed", problem)
        self._frames += frame
        self._first = self._first or item

    def _commit(self, session: Session) -> Flow[None]:
        frames, self._frames = self._frames or bytearray(), None
        queue, first = job_queue(session), self._first
        if queue and first and b"output" in session.features:
            size = len(wire.frame(Command.PUBLISH, 0, first.head)) + len(first.body)
            head = wire.output_head(first.head, queue)
            frames[:size] = wire.frame(Command.PUBLISH, 0, head + first.body)
        if self._ack and self._consumer:
            yield from self._consumer.commit(session, self._ack, bytes(frames))
        elif frames:
            yield from _commit_messages(session, bytes(frames))


def _commit_messages(session: Session, frames: bytes) -> Flow[None]:
    deadline = session.clock() + session.settings.timeout
    while True:
        try:
            yield session.request(Command.COMMIT, frames)
            return
        except BrokerError as error:
            if error.number not in BLOCKED_ERRORS or session.clock() + COMMIT_PAUSE >= deadline:
                raise
        yield from session.sleep(COMMIT_PAUSE, restarts=True)
