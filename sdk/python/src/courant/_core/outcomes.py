"""Sends the outcomes of handlers, and remembers those that the broker may not have applied.

An ack or reject is remembered until the broker reports that it is on disk, so that a rewind after
that runs the handler again. A nack or snooze is forgotten once it is sent, because its redelivery
cannot be told from the retry that it asks for.
"""

from __future__ import annotations

import random
from collections import OrderedDict
from collections.abc import Callable

from ..errors import BrokerError
from ..message import Message
from . import wire
from .session import Session, State
from .wire import Command, Verdict

#: The fields of a SETTLE before its handles.
Outcome = bytes

ACK: Outcome = wire.settle(Verdict.ACK, (), flags=wire.SETTLE_SYNCED)
REMEMBERED_MAX = 1 << 16
#: The seconds between two requests for a sync, so that short jobs do not cause one each.
SYNC_PAUSE = 0.02


def retry_delay_ms(attempt: int) -> int:
    """Returns 1 s, doubled for each attempt up to 5 minutes, less up to a quarter as jitter."""
    return round(min(1000 << min(max(attempt - 1, 0), 9), 300_000) * random.uniform(0.75, 1.0))


def nack(attempt: int, reason: str) -> Outcome:
    return wire.settle(Verdict.NACK, (), retry_delay_ms(attempt), reason, wire.SETTLE_FALLBACK)


def snooze(delay_ms: int = 0) -> Outcome:
    return wire.settle(Verdict.SNOOZE, (), delay_ms)


def reject(reason: str, *, keep: bool) -> Outcome:
    flags = wire.SETTLE_SYNCED | (wire.SETTLE_KEEP if keep else 0)
    return wire.settle(Verdict.REJECT, (), reason=reason, flags=flags)


def is_repeat(delivery: Message, payload_hash: int | None) -> bool:
    """An equal ID is not proof, because a broker with a new data directory uses IDs again."""
    return delivery.redelivered and hash(delivery.payload) == payload_hash


class Outcomes:
    """The outcomes of one worker, by message ID."""

    def __init__(self, session: Session, lease: float, on_reply: Callable[[], object]) -> None:
        self._session, self._lease, self._on_reply = session, lease, on_reply
        #: The payload hashes of the acks and rejects that the broker has not responded to.
        self.unconfirmed: dict[bytes, int | None] = {}
        #: The outcome, payload hash and expiry of each message whose redelivery is expected.
        self.remembered: OrderedDict[bytes, tuple[Outcome, int | None, float]] = OrderedDict()
        self._acks: list[bytes] = []
        #: During a sync and the pause after it, the acks that were sent without the sync flag.
        self._unsynced: list[bytes] | None = None
        session.before_write = self._send_acks

    def send(self, delivery: Message, outcome: Outcome) -> None:
        """Applies an outcome to a delivery. An ack waits for the session's next write."""
        if not outcome[1] & wire.SETTLE_SYNCED:
            self._session.send(Command.SETTLE, outcome + delivery._handle)
            return
        self.unconfirmed[delivery._id] = None if delivery._is_void else hash(delivery.payload)
        if outcome is ACK:
            self._acks.append(delivery._handle)
        else:
            self._request(outcome, [delivery._handle], delivery.attempt)

    def _send_acks(self) -> None:
        if self._acks:
            handles, self._acks = self._acks, []
            for start in range(0, len(handles), wire.BATCH_MAX):
                self._send_batch(handles[start : start + wire.BATCH_MAX])

    def _send_batch(self, handles: list[bytes]) -> None:
        if self._unsynced is None:
            self._unsynced = []
            self._request(ACK, handles)
            return
        self._session.send(Command.SETTLE, wire.settle(Verdict.ACK, handles))
        if len(self._unsynced) < REMEMBERED_MAX:
            self._unsynced += handles
        else:
            for handle in handles:
                self.unconfirmed.pop(handle[: wire.ID_SIZE], None)

    def _sync(self) -> None:
        """Repeats one ack with the sync flag. That has no effect, but its reply covers them all."""
        handles, self._unsynced = self._unsynced, [] if self._unsynced else None
        if handles:
            self._request(ACK, handles, were_sent=True)

    def _request(
        self, outcome: Outcome, handles: list[bytes], attempt: int = 1, *, were_sent: bool = False
    ) -> None:
        stale: set[int] = set()

        def on_reply() -> None:
            ids = [handle[: wire.ID_SIZE] for handle in handles]
            hashes = [self.unconfirmed.pop(id, None) for id in ids]
            if isinstance(call.error, BrokerError) and outcome[1] & wire.SETTLE_KEEP:
                # An older broker lacks the flag, and a plain reject could discard the message.
                retry = nack(attempt, wire.settle_reason(outcome))
                self._session.send(Command.SETTLE, retry + handles[0])
            elif call.error or not were_sent:
                for index in range(len(ids)) if call.error else stale:
                    self.remember(ids[index], outcome, hashes[index])
            if self._session.state is State.READY:
                if outcome is ACK:
                    self._session.while_connected(SYNC_PAUSE, self._sync)
                self._on_reply()

        body = outcome + b"".join(handles[:1] if were_sent else handles)
        call = self._session.request(Command.SETTLE, body, on_stale=stale.add)
        call.notify = on_reply

    def remember(self, id: bytes, outcome: Outcome, payload_hash: int | None) -> None:
        self.remembered[id] = outcome, payload_hash, self._session.clock() + self._lease
        if len(self.remembered) > REMEMBERED_MAX:
            self.remembered.popitem(last=False)

    def recall(self, delivery: Message) -> Outcome | None:
        """Returns the outcome of an earlier delivery of the same message, at most once."""
        outcome, payload_hash, expires = self.remembered.pop(delivery._id, (None, None, 0.0))
        is_valid = self._session.clock() <= expires and is_repeat(delivery, payload_hash)
        return outcome if is_valid else None

    def expire(self) -> None:
        now = self._session.clock()
        for id in [id for id, (_, _, expires) in self.remembered.items() if expires < now]:
            del self.remembered[id]

    def renew(self) -> None:
        """Restarts the wait for the redeliveries, which could not arrive without a connection."""
        for id, (outcome, payload_hash, _) in list(self.remembered.items()):
            self.remember(id, outcome, payload_hash)

    def on_disconnect(self) -> None:
        for handle in self._acks + (self._unsynced or []):
            id = handle[: wire.ID_SIZE]
            self.remember(id, ACK, self.unconfirmed.pop(id, None))
        self._acks, self._unsynced = [], None
