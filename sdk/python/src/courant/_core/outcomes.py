"""Sends the outcomes of handlers, and remembers those that the broker may not have applied.

An ack or reject is remembered until the broker reports that it is on disk, so that a rewind after
that runs the handler again. A nack or snooze is forgotten once it is sent, because its redelivery
cannot be told from the retry that it asks for.
"""

from __future__ import annotations

import logging
import random
from collections import OrderedDict
from collections.abc import Callable

from ..errors import BrokerError
from ..message import Message
from . import wire
from .session import Session, State
from .wire import Command, Verdict

logger = logging.getLogger("courant")

#: The fields of a SETTLE before its handles.
Outcome = bytes
_Remembered = tuple[Outcome, int | None, float, bytes]

ACK: Outcome = wire.settle(Verdict.ACK, (), flags=wire.SETTLE_SYNCED)
REMEMBERED_MAX = 1 << 16
#: Payloads up to this average size are kept until their acks are confirmed, instead of hashed.
KEPT_BYTES_MAX = 1024
#: The seconds between two requests for a sync, so that short jobs do not cause one each.
SYNC_PAUSE = 0.02


def retry_delay_ms(attempt: int) -> int:
    """Returns 1 s, doubled for each attempt up to 5 minutes, less up to a quarter as jitter."""
    return round(min(1000 << min(max(attempt - 1, 0), 9), 300_000) * random.uniform(0.75, 1.0))


def nack(attempt: int, reason: str, details: str = "") -> Outcome:
    delay = retry_delay_ms(attempt)
    return wire.settle(Verdict.NACK, (), delay, reason, wire.SETTLE_FALLBACK, details=details)


def snooze(delay_ms: int = 0) -> Outcome:
    return wire.settle(Verdict.SNOOZE, (), delay_ms)


def reject(reason: str, details: str, *, keep: bool) -> Outcome:
    flags = wire.SETTLE_SYNCED | (wire.SETTLE_KEEP if keep else 0)
    return wire.settle(Verdict.REJECT, (), reason=reason, flags=flags, details=details)


def is_repeat(delivery: Message, payload_hash: int | None) -> bool:
    """An equal ID is not proof, because a broker restored from a disk snapshot repeats IDs."""
    return delivery.redelivered and hash(delivery.payload) == payload_hash


class _Batch:
    """Outcomes that the broker confirms together. Only a redelivery needs them indexed."""

    def __init__(self) -> None:
        self.handles: list[bytes] = []
        #: Each payload or its hash, or None if the outcome must not be applied to a redelivery.
        self._payloads: list[bytes | int | None] = []
        self._hashes: dict[bytes, int | None] = {}
        self._indexed = 0

    def add(self, deliveries: list[Message]) -> list[bytes]:
        """Returns the handles of the deliveries."""
        handles = [each._handle for each in deliveries]
        payloads = [None if each._is_void else each.payload for each in deliveries]
        self.handles += handles
        if sum(map(len, filter(None, payloads))) <= KEPT_BYTES_MAX * len(payloads):
            self._payloads += payloads
        else:
            self._payloads += [None if each is None else hash(each) for each in payloads]
        return handles

    def hashes(self) -> dict[bytes, int | None]:
        """Returns the payload hashes by message ID."""
        for at in range(self._indexed, len(self.handles)):
            id, payload = self.handles[at][: wire.ID_SIZE], self._payloads[at]
            self._hashes[id] = hash(payload) if isinstance(payload, bytes) else payload
        self._indexed = len(self.handles)
        return self._hashes


class Outcomes:
    """The outcomes of one worker, by message ID."""

    def __init__(
        self, session: Session, source: str, lease: float, on_reply: Callable[[], object]
    ) -> None:
        self._session, self._source, self._lease, self._on_reply = session, source, lease, on_reply
        #: The outcome, payload hash, expiry and handle of each message that awaits a redelivery.
        self.remembered: OrderedDict[bytes, _Remembered] = OrderedDict()
        #: The deliveries whose acks wait for the session's next write.
        self.acked: list[Message] = []
        #: During a sync and the pause after it, the acks that were sent without the sync flag.
        self._unsynced: _Batch | None = None
        #: The acks and rejects that the broker has not responded to.
        self._requested: set[_Batch] = set()
        session.before_write = self._send_acks

    def _unconfirmed(self) -> list[_Batch]:
        self._send_acks()
        return [*self._requested, self._unsynced] if self._unsynced else [*self._requested]

    def is_waiting(self) -> bool:
        return any(batch.handles for batch in self._unconfirmed())

    def is_unconfirmed(self, id: bytes) -> bool:
        return any(id in batch.hashes() for batch in self._unconfirmed())

    def send(self, delivery: Message, outcome: Outcome) -> None:
        """Applies an outcome to a delivery. An ack waits for the session's next write."""
        if outcome is ACK:
            self.acked.append(delivery)
            return
        # The outcome can come from a child process, or from a connection to another node.
        if b"details" not in self._session.features:
            outcome = wire.without_details(outcome)
        if outcome[1] & wire.SETTLE_SYNCED:
            batch = _Batch()
            batch.add([delivery])
            self._request(outcome, batch, delivery.attempt)
        else:
            self._session.send(Command.SETTLE, outcome + delivery._handle)

    def _send_acks(self) -> None:
        if self.acked:
            acked, self.acked = self.acked, []
            for start in range(0, len(acked), wire.BATCH_MAX):
                self._send_batch(acked[start : start + wire.BATCH_MAX])

    def _send_batch(self, deliveries: list[Message]) -> None:
        now = self._session.clock()
        # After a blocked event loop, the reply tells which acks came too late.
        if self._unsynced is None or any(each._expires < now for each in deliveries):
            batch, self._unsynced = _Batch(), self._unsynced or _Batch()
            batch.add(deliveries)
            self._request(ACK, batch)
        else:
            batch = self._unsynced if len(self._unsynced.handles) < REMEMBERED_MAX else _Batch()
            self._session.send(Command.SETTLE, wire.settle(Verdict.ACK, batch.add(deliveries)))

    def _sync(self) -> None:
        """Repeats one ack with the sync flag. That has no effect, but its reply covers them all."""
        batch, self._unsynced = self._unsynced, None
        if batch and batch.handles:
            self._unsynced = _Batch()
            self._request(ACK, batch, were_sent=True)

    def _request(
        self, outcome: Outcome, batch: _Batch, attempt: int = 1, *, were_sent: bool = False
    ) -> None:
        handles = batch.handles
        stale: set[int] = set()

        def on_reply() -> None:
            self._requested.remove(batch)
            if isinstance(call.error, BrokerError) and outcome[1] & wire.SETTLE_KEEP:
                # An older broker lacks the flag, and a plain reject could discard the message.
                retry = nack(attempt, wire.settle_reason(outcome))
                self._session.send(Command.SETTLE, retry + handles[0])
            elif call.error or not were_sent:
                for at in range(len(handles)) if call.error else stale:
                    id = handles[at][: wire.ID_SIZE]
                    self.remember(handles[at], outcome, batch.hashes()[id])
                if stale and not were_sent:
                    self._warn_of_stale(handles[min(stale)], len(stale) - 1)
            if self._session.state is State.READY:
                if outcome is ACK:
                    self._session.while_connected(SYNC_PAUSE, self._sync)
                self._on_reply()

        body = outcome + b"".join(handles[:1] if were_sent else handles)
        call = self._session.request(Command.SETTLE, body, on_stale=stale.add)
        call.notify = on_reply
        self._requested.add(batch)

    def _warn_of_stale(self, handle: bytes, others: int) -> None:
        logger.warning(
            "cannot acknowledge message %s%s of %s: the lease has ended, so the job may run again "
            "or be dead-lettered. If a handler blocks the event loop or holds the GIL, raise lease",
            wire.format_id(handle),
            f" and {others} more" if others else "",
            self._source,
        )

    def remember(self, handle: bytes, outcome: Outcome, payload_hash: int | None) -> None:
        expires = self._session.clock() + self._lease
        self.remembered[handle[: wire.ID_SIZE]] = outcome, payload_hash, expires, handle
        if len(self.remembered) > REMEMBERED_MAX:
            self.remembered.popitem(last=False)

    def recall(self, delivery: Message) -> Outcome | None:
        """Returns the outcome of an earlier delivery of the same message, at most once."""
        outcome, payload_hash, expires, _ = self.remembered.pop(delivery._id, (None, None, 0.0, 0))
        is_valid = self._session.clock() <= expires and is_repeat(delivery, payload_hash)
        return outcome if is_valid else None

    def expire(self) -> None:
        now = self._session.clock()
        for id in [id for id, (_, _, expires, _) in self.remembered.items() if expires < now]:
            del self.remembered[id]

    def renew(self) -> None:
        """Restarts the wait for the redeliveries, which could not arrive without a connection."""
        for outcome, payload_hash, _, handle in list(self.remembered.values()):
            self.remember(handle, outcome, payload_hash)

    def on_disconnect(self) -> None:
        batch = self._unsynced or _Batch()
        batch.add(self.acked)
        for handle in batch.handles:
            self.remember(handle, ACK, batch.hashes()[handle[: wire.ID_SIZE]])
        self.acked, self._unsynced = [], None
