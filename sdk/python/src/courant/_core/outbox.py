"""Batches, resends and confirms the messages that one connection publishes."""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

from ..errors import BrokerError, CourantError
from . import wire
from .calls import Call
from .outputs import BLOCKED_ERRORS, Outputs

if TYPE_CHECKING:
    from .session import Session

BATCH_BYTES = 192 << 10


class Outgoing:
    """An encoded message. Those with the same `head` (flags and destination) can share a frame."""

    # Defaults on the class cost nothing per message.
    call: Call | None = None
    #: Set if the ack of a job waits for this buffered message.
    outputs: Outputs | None = None
    #: The queue of the job whose ack waits for this message.
    job_queue: str | None = None
    retries = 0
    is_abandoned = False
    #: True once a connection was lost while the message was unconfirmed.
    was_sent = False

    def __init__(self, head: bytes, body: bytes) -> None:
        self.head = head
        self.body = body


class Sender(Protocol):
    """The owner of an outbox, which decides on retries and receives the outcomes."""

    #: True if no caller waits for the messages.
    is_buffered: bool

    def allowance(self, wanted: int) -> int:
        """Returns how many of the waiting messages can be sent now."""

    def should_retry(self, item: Outgoing, error: CourantError) -> bool: ...

    def confirmed(self, items: list[Outgoing], entry: wire.Confirmed) -> None: ...

    def failed(self, item: Outgoing, error: CourantError) -> None: ...


class Outbox:
    """The unconfirmed messages of a connection, in publish order."""

    def __init__(self, session: Session, sender: Sender) -> None:
        self.waiting: deque[Outgoing] = deque()
        self.in_flight = 0
        #: Why the messages are waiting, if the broker has rejected them.
        self.obstacle: BrokerError | None = None
        self._session = session
        self._sender = sender
        #: The messages of each request, and the position of the first that has no outcome.
        self._flights: dict[int, tuple[list[Outgoing], int]] = {}
        self._rejected: list[Outgoing] = []
        self._is_paused = False
        self._pause = 0.0

    def is_sent(self, item: Outgoing) -> bool:
        """Returns whether the broker may have stored an unconfirmed message."""
        return item.was_sent or any(item in items[at:] for items, at in self._flights.values())

    def withdraw(self, item: Outgoing) -> None:
        item.is_abandoned = True
        for held in (self.waiting, self._rejected):
            if item in held:
                held.remove(item)

    def drop_oldest(self) -> bool:
        """Discards the oldest message that is not in flight, if there is one."""
        for held in (self._rejected, self.waiting):
            if held:
                del held[0]
                return True
        return False

    def write(self, out: bytearray) -> None:
        """Appends PUBLISH frames, up to about `BATCH_BYTES`."""
        if self._rejected:
            # Waiting for the outcomes of all later messages keeps the rejected ones in order.
            if self._is_paused or self._flights:
                return
            self._requeue([])
        while self.waiting and len(out) < BATCH_BYTES:
            items = self._next_batch()
            if not items:
                return
            req = self._session.next_req()
            self._flights[req] = items, 0
            self.in_flight += len(items)
            # Joining the messages first would allocate large buffers, which costs page faults.
            start, head, job_queue = len(out), items[0].head, items[0].job_queue
            if job_queue and b"output" in self._session.features:
                head = wire.output_head(head, job_queue)
            out += wire.frame(wire.Command.PUBLISH, req, head)
            for item in items:
                out += item.body
            wire.U32.pack_into(out, start + 1, len(out) - start - 5)

    def _next_batch(self) -> list[Outgoing]:
        waiting = self.waiting
        head, job_queue, room, count = waiting[0].head, waiting[0].job_queue, BATCH_BYTES, 0
        for item in itertools.islice(waiting, wire.BATCH_MAX):
            room -= len(item.body)
            if item.head != head or item.job_queue != job_queue or (room < 0 and count):
                break
            count += 1
        count = self._sender.allowance(count)
        if count < len(waiting):
            return [waiting.popleft() for _ in range(count)]
        items = list(waiting)
        waiting.clear()
        return items

    def _land(self, req: int, size: int) -> list[Outgoing]:
        items, start = self._flights.get(req, ([], 0))
        end = start + size if size else len(items)
        if end < len(items):
            self._flights[req] = items, end
        else:
            self._flights.pop(req, None)
        landed = items[start:end]
        self.in_flight -= len(landed)
        return landed

    def on_confirm(self, entry: wire.Confirmed) -> None:
        if not self._rejected:
            self._pause, self.obstacle = 0.0, None
        self._sender.confirmed(self._land(entry.req, entry.size), entry)

    def on_refused(self, refused: wire.Refused) -> None:
        error = refused.error
        for item in self._land(refused.req, refused.size):
            if item.is_abandoned:
                continue
            if error.number in BLOCKED_ERRORS or self._sender.should_retry(item, error):
                self._rejected.append(item)
                self.obstacle = error
            else:
                self._fail(item, error)
        if self._rejected and not self._is_paused:
            self._is_paused, self._pause = True, min(max(2 * self._pause, 0.1), 1.0)
            self._session.call_later(self._pause, self._resume)

    def _resume(self) -> None:
        self._is_paused = False

    def _requeue(self, unconfirmed: list[Outgoing]) -> None:
        self.waiting.extendleft(reversed(self._rejected + unconfirmed))
        self._rejected = []

    def _fail(self, item: Outgoing, error: CourantError) -> None:
        self._sender.failed(item, copy_error(error, item.was_sent))

    def _recall(self, keep: Callable[[Outgoing], bool], error: CourantError) -> None:
        unconfirmed = [item for items, at in self._flights.values() for item in items[at:]]
        self._flights, self.in_flight = {}, 0
        kept, failed = list[Outgoing](), list[Outgoing]()
        for item in unconfirmed:
            item.was_sent = True
            if not item.is_abandoned:
                (kept if keep(item) else failed).append(item)
        self._requeue(kept)
        for item in failed:
            self._fail(item, error)

    def on_disconnect(self, error: CourantError) -> None:
        self._recall(lambda item: self._sender.should_retry(item, error), error)

    def on_close(self, error: CourantError) -> None:
        self._recall(lambda _: True, error)
        while self.waiting:
            self._fail(self.waiting.popleft(), error)


def copy_error(error: CourantError, outcome_unknown: bool = False) -> CourantError:
    """Returns an error for one caller, because each needs its own traceback and outcome."""
    copy = type(error)(*error.args)
    copy.outcome_unknown, copy.__cause__ = outcome_unknown, error.__cause__
    return copy
