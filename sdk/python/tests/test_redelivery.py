"""Which redeliveries run a handler, with a fake connection and clock."""

import struct

import pytest
from test_session import Fake, frame, refused

import courant
from courant._core.calls import advance
from courant._core.consumer import Consumer, WorkerSpec
from courant._core.wire import Command, Verdict, session_prefetch


class Rig(Fake):
    """A worker whose handler has started the first delivery of a message."""

    def __init__(self) -> None:
        super().__init__()
        options: courant.WorkerOptions = {"lease": 6, "concurrency": 4}
        self.consumer = Consumer(self, WorkerSpec("queue:q", lambda _: None, options))
        self.lease = self.last_req = 0
        self.log_in()
        job = self.deliver()
        assert job
        self.job = job

    def deliver(self, payload: bytes = b"job", flags: int = 2) -> courant.Message | None:
        """Delivers the message with the next lease, and returns it if a handler starts."""
        self.receive(b"id", payload, flags)
        return self.consumer.take()

    def receive(self, id: bytes, payload: bytes = b"job", flags: int = 2) -> None:
        self.lease += 1
        head = struct.pack(">IB10sQHI", 1, flags, id, self.lease, 1, len(payload))
        self.on_data(frame(0x82, head + payload))

    def reject_login(self) -> None:
        self.on_open()
        self.on_data(frame(0x8F, struct.pack(">IIIHBB", 1, 0, 0, 301, 2, 1) + b"\1x"))

    def verdicts(self) -> list[tuple[int, int]]:
        """Returns each verdict that was sent, with its lease."""
        output, found = self.take_output(), []
        while output:
            command, size, req = struct.unpack_from(">BII", output)
            if command == Command.SETTLE and output[9] != Verdict.EXTEND:
                found.append((output[9], output[size + 4]))
                self.last_req = req
            del output[: size + 5]
        return found

    def confirm(self) -> None:
        self.on_data(frame(0x80, struct.pack(">II", self.last_req, 1)))

    def reconnect(self, after: float = 0) -> None:
        self.on_lost("reset")
        self.wait(after)
        self.log_in()


def test_a_redelivery_attaches_to_the_running_handler() -> None:
    rig = Rig()
    for _ in range(3):
        rig.reconnect(after=5)
        assert not rig.deliver()
    assert not rig.job.cancelled
    rig.consumer.finish(rig.job, None)
    assert rig.verdicts() == [(Verdict.ACK, 4)]


@pytest.mark.parametrize(
    ("error", "verdict"),
    [
        (None, Verdict.ACK),
        (ValueError(), Verdict.NACK),
        (courant.Reject(), Verdict.REJECT),
        (courant.Snooze(), Verdict.SNOOZE),
    ],
)
def test_an_unsent_outcome_applies_once(error: Exception | None, verdict: Verdict) -> None:
    rig = Rig()
    rig.on_lost("reset")
    rig.consumer.finish(rig.job, error)
    rig.reconnect(after=600)
    assert not rig.deliver()
    assert rig.verdicts() == [(verdict, 2)]
    rig.confirm()
    assert rig.deliver()


@pytest.mark.parametrize("is_written", [False, True])
def test_an_unconfirmed_ack_is_repeated(is_written: bool) -> None:
    rig = Rig()
    rig.consumer.finish(rig.job, None)
    if is_written:
        rig.verdicts()
    rig.reconnect()
    assert not rig.deliver()
    assert rig.verdicts() == [(Verdict.ACK, 2)]


@pytest.mark.parametrize("is_stale", [False, True])
def test_the_response_to_an_ack_tells_a_rewind_from_an_expired_lease(is_stale: bool) -> None:
    rig = Rig()
    rig.consumer.finish(rig.job, None)
    rig.verdicts()
    assert not rig.deliver()
    if is_stale:
        rig.on_data(refused(502, rig.last_req, 0, 1))
    rig.confirm()
    assert bool(rig.consumer.take()) != is_stale
    assert rig.verdicts() == [(Verdict.ACK, 2)] * is_stale


@pytest.mark.parametrize(
    ("payload", "flags", "wait"), [(b"x", 2, 0), (b"job", 0, 0), (b"job", 2, 7)]
)
def test_another_message_or_a_late_rewind_runs(payload: bytes, flags: int, wait: int) -> None:
    rig = Rig()
    rig.consumer.finish(rig.job, None)
    rig.reconnect()
    rig.wait(wait)
    assert rig.deliver(payload, flags)


@pytest.mark.parametrize("has_noticed", [False, True])
def test_a_cancelled_handler_is_repeated_only_if_it_noticed(has_noticed: bool) -> None:
    rig = Rig()
    rig.reconnect(after=7)
    assert not rig.deliver()
    if has_noticed:
        assert rig.job.cancelled
    rig.consumer.finish(rig.job, None)
    assert bool(rig.consumer.take()) == has_noticed
    assert bool(rig.verdicts()) != has_noticed


def test_acks_in_quick_succession_share_a_later_sync() -> None:
    rig = Rig()
    rig.consumer.finish(rig.job, None)
    rig.verdicts()
    rig.confirm()
    second = rig.deliver()
    assert second
    rig.consumer.finish(second, None)
    assert (rig.verdicts(), rig.last_req) == ([(Verdict.ACK, 2)], 0)
    rig.wait(1)
    assert rig.verdicts() == [(Verdict.ACK, 2)]
    rig.on_data(refused(502, rig.last_req, 0, 1))
    rig.confirm()
    rig.reconnect()
    assert rig.deliver()


def test_an_ack_after_a_blocked_lease_is_repeated_also_in_quick_succession() -> None:
    rig = Rig()
    rig.consumer.finish(rig.job, None)
    rig.verdicts()
    rig.confirm()
    blocking = rig.deliver()
    assert blocking
    rig.now += 7
    rig.consumer.finish(blocking, None)
    rig.verdicts()
    rig.on_data(refused(502, rig.last_req, 0, 1))
    rig.confirm()
    rig.wait(1)
    rig.verdicts()
    rig.confirm()
    assert not rig.deliver()
    assert rig.verdicts() == [(Verdict.ACK, 3)]


def test_a_failed_transaction_does_not_become_a_plain_ack() -> None:
    rig = Rig()
    flow = courant.Transaction(rig.settings, rig.job)._commit(rig)
    call = advance(flow, None)
    rig.reconnect()
    with pytest.raises(courant.ConnectionFailedError):
        advance(flow, call)
    rig.consumer.finish(rig.job, None)
    assert rig.deliver()


def test_a_broker_without_the_keeping_reject_gets_a_nack() -> None:
    rig = Rig()
    with pytest.raises(courant.DecodeError) as raised:
        rig.job.data_as(int)
    rig.consumer.finish(rig.job, raised.value)
    rig.verdicts()
    rig.on_data(refused(117, rig.last_req))
    assert rig.verdicts() == [(Verdict.NACK, 1)]


def test_a_worker_stops_if_its_login_stays_rejected() -> None:
    rig = Rig()
    rig.on_lost("reset")
    for _ in range(16):
        assert not rig.consumer.is_stopping
        rig.wait(rig.dial_at - rig.now + 0.001)
        rig.reject_login()
        rig.reject_login()
    assert "301" in str(rig.consumer.error)


@pytest.mark.parametrize("is_reachable", [False, True])
def test_a_rejected_login_tries_the_other_addresses(is_reachable: bool) -> None:
    rig = Rig()
    rig.on_lost("reset")
    rig.wait(1)
    call = rig.request(Command.PING, b"")
    rig.reject_login()
    assert not call.is_done
    assert rig.dial_at <= rig.now
    if is_reachable:
        rig.log_in()
        assert call.was_sent
    else:
        rig.on_lost("unreachable")
        assert "301" in str(call.error)


def test_an_unconfirmed_ack_does_not_keep_leases_in_a_partition() -> None:
    rig = Rig()
    rig.receive(b"running")
    running = rig.consumer.take()
    assert running
    rig.receive(b"buffered")
    rig.consumer.finish(rig.job, None)
    for _ in range(4):
        rig.wait(2)
    assert not rig.consumer.take()
    assert not running.cancelled
    for _ in range(3):
        rig.wait(2)
    assert running.cancelled


def test_a_stuck_handler_counts_once_against_the_prefetch() -> None:
    rig = Rig()
    rig.reconnect(after=7)
    rig.wait(1)
    assert rig.take_output().endswith(session_prefetch(3))
    assert not rig.deliver()
    assert rig.take_output().endswith(session_prefetch(4))
    rig.reconnect()
    assert frame(Command.CREDIT, bytes(4) + session_prefetch(3)) in rig.take_output()


def test_a_rejected_ack_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    rig = Rig()
    rig.now += 7
    rig.consumer.finish(rig.job, None)
    rig.verdicts()
    rig.on_data(refused(502, rig.last_req, 0, 1))
    rig.confirm()
    assert f"cannot acknowledge message {rig.job.id} of queue:q" in caplog.text


@pytest.mark.parametrize("is_forced", [False, True])
def test_a_shutdown_waits_for_a_handler_that_has_lost_its_lease(is_forced: bool) -> None:
    rig = Rig()
    rig.on_lost("reset")
    for _ in range(4):
        rig.wait(2)
    assert rig.job._cancellation
    rig.consumer.stop()
    grace = rig.consumer.grace_period()
    call = advance(grace, None)
    if is_forced:
        rig.consumer.cancel_running()
    else:
        rig.consumer.finish(rig.job, None)
    with pytest.raises(StopIteration):
        advance(grace, call)
