"""The I/O-free core with a fake clock, for faults that a real broker cannot produce on demand."""

import struct
import threading
import tracemalloc

import pytest

import courant
from courant._core import publishing, wire
from courant._core.calls import advance
from courant._core.consumer import Consumer, WorkerSpec
from courant._core.outbox import Sender
from courant._core.outcomes import retry_delay_ms
from courant._core.publishing import DirectSender, Pool
from courant._core.session import Session, State
from courant.options import Settings

SETTINGS = Settings.resolve("courant://a,b", {})


def frame(number: int, body: bytes) -> bytes:
    return struct.pack(">BI", number, len(body)) + body


def refused(number: int, req: int = 1, start: int = 0, size: int = 0, closes: int = 0) -> bytes:
    return frame(0x8F, struct.pack(">IIIHBB", req, start, size, number, closes, 2) + b"\1x")


def first_req(output: bytearray) -> int:
    return int.from_bytes(output[5:9], "big")


class Fake(Session):
    def __init__(self, sender: Sender | None = None) -> None:
        self.now, self.is_frozen = 0.0, False
        super().__init__(SETTINGS, sender or DirectSender(), clock=lambda: self.now)

    def _probe(self) -> threading.Event:
        has_responded = threading.Event()
        if not self.is_frozen:
            has_responded.set()
        return has_responded

    def log_in(self) -> None:
        self.on_open()
        self.take_output()
        self.on_data(frame(0x80, bytes(8)))

    def wait(self, seconds: float) -> None:
        self.now += seconds
        self.timers.run(self.now)


def test_each_cause_of_a_failed_reconnect_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    session = Fake()
    session.log_in()
    for cause in ("refused", "refused", "expired at 1", "expired at 2"):
        for _ in SETTINGS.addresses:
            session._on_failed_dial(courant.ConnectionFailedError(cause))
    assert [each.getMessage().rpartition(": ")[2] for each in caplog.records] == [
        "refused",
        "expired at 1",
    ]


def test_connect_keeps_trying_only_while_there_is_no_leader() -> None:
    session = Fake()
    flow = session.connect()
    call = advance(flow, None)
    session.on_open()
    session.on_data(refused(704, closes=2))
    session.on_lost("refused")
    assert not call.is_done
    session.on_lost("refused")
    session.on_lost("unreachable")
    with pytest.raises(courant.ConnectionFailedError, match="a:7530: refused; b:7530: unreachable"):
        advance(flow, call)


@pytest.mark.parametrize(
    ("response", "problem"),
    [
        (b"HTTP/1.1 400 Bad Request\r\n", "use the native port"),
        (b"ERR 600 too-many-connections too many\n", "error 600"),
        (b"\x80\xff\xff\xff\xff", "not Courant's binary protocol"),
        (frame(0x8F, b"short"), "invalid response"),
    ],
)
def test_a_foreign_response_is_explained(response: bytes, problem: str) -> None:
    session = Fake()
    session.on_open()
    session.on_data(response)
    assert problem in session.hint()


def test_a_silent_broker_is_dropped_but_a_stalled_client_is_not() -> None:
    session = Fake()
    session.log_in()
    session.wait(1000)
    assert session.take_output()[0] == wire.Command.PING
    session.wait(15)
    assert "silent" in session.hint()
    assert session.address.host == "b"


@pytest.mark.parametrize("is_frozen", [False, True])
def test_a_silent_node_is_left_early_only_if_it_is_frozen(is_frozen: bool) -> None:
    session = Fake()
    session.is_frozen = is_frozen
    session.log_in()
    for _ in range(5):
        session.wait(2)
    assert session.address.host == ("b" if is_frozen else "a")


def test_rejected_and_unconfirmed_messages_are_resent_in_order() -> None:
    pool = Pool({}, Fake)
    [session] = pool.sessions
    assert isinstance(session, Fake)
    session.log_in()
    for payload in (b"A", b"B", b"C"):
        pool.offer(publishing.encode(SETTINGS, "queue:q", payload, {}), None)
    session.on_data(refused(613, first_req(session.take_output()), 0, 1))
    pool.offer(publishing.encode(SETTINGS, "queue:q", b"D", {}), None)
    assert not session.take_output()
    session.on_lost("reset")
    session.log_in()
    assert session.take_output().endswith(b"\0\0\0\1".join([b"", b"A", b"B", b"C", b"D"]))


def test_a_message_fails_with_an_unknown_outcome_after_its_retries() -> None:
    failures = []
    pool = Pool({"max_retries": 1, "on_error": lambda *failure: failures.append(failure)}, Fake)
    [session] = pool.sessions
    assert isinstance(session, Fake)
    pool.offer(publishing.encode(SETTINGS, "exchange:x", [1], {"key": "k"}), None)
    for _ in range(2):
        assert not failures
        session.log_in()
        session.take_output()
        session.on_lost("reset")
    [(error, to, message)] = failures
    assert (error.outcome_unknown, to, message.key, message.data) == (True, "exchange:x", "k", [1])


def test_memory_stays_bounded_while_the_broker_is_down() -> None:
    pool, session = Pool({"when_full": "drop_old", "queue_size": 100}, Fake), Fake()
    tracemalloc.start()
    for _ in range(2000):
        pool.offer(publishing.encode(SETTINGS, "queue:q", bytes(4096), {}), None)
        flow = publishing.publish(session, publishing.encode(SETTINGS, "queue:q", bytes(4096), {}))
        advance(flow, None).time_out(1, "")
        session.on_lost("refused")
    flow.close()
    used, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert used < 1 << 20
    assert (pool.pending, pool.dropped_count) == (100, 1900)


def test_a_lease_that_cannot_be_extended_cancels_the_handler() -> None:
    session = Fake()
    consumer = Consumer(session, WorkerSpec("queue:q", lambda _: None, {"lease": 3}))
    session.log_in()
    session.on_data(frame(0x82, b"\0\0\0\1" + struct.pack(">B18sHI", 0, b"h", 1, 0)))
    message = consumer.take()
    assert message
    for _ in range(4):
        assert not message.cancelled
        session.wait(1)
    assert session.state is State.READY
    with pytest.raises(courant.HandlerCancelledError, match="lease was lost"):
        message.sleep(30)


def test_a_buffered_message_does_not_start_after_its_lease() -> None:
    session = Fake()
    consumer = Consumer(session, WorkerSpec("queue:q", lambda _: None, {"lease": 3, "buffer": 1}))
    session.log_in()
    for handle in (b"old", b"new"):
        session.on_data(frame(0x82, b"\0\0\0\1" + struct.pack(">B18sHI", 0, handle, 1, 0)))
        # The process is paused, so no timer runs.
        session.now += 2
    message = consumer.take()
    assert message
    assert message._handle.startswith(b"new")
    assert consumer.take() is None
    assert wire.settle(wire.Verdict.SNOOZE, [b"old".ljust(18, b"\0")]) in session.take_output()


def test_a_revoked_subscription_names_the_cause_and_the_fix() -> None:
    session = Fake()
    consumer = Consumer(session, WorkerSpec("queue:q", lambda _: None, {}))
    session.log_in()
    session.on_data(frame(0x80, struct.pack(">II", session._req, 0)))
    session.on_data(frame(wire.Reply.CANCEL, b"\0\0\0\1not_allowed"))
    session.log_in()
    for _ in range(16):
        assert not consumer.is_stopping
        [req] = session._requests
        session.on_data(frame(0x8F, struct.pack(">IIIHBB", req, 0, 0, 300, 0, 0) + b"\1x"))
        session.wait(1)
    assert "access was revoked" in str(consumer.error)
    assert "Ask an administrator" in str(consumer.error)


def test_a_worker_subscribes_again_after_a_temporary_error() -> None:
    session = Fake()
    consumer = Consumer(session, WorkerSpec("queue:q", lambda _: None, {}))
    session.log_in()
    session.on_data(refused(700, first_req(session.take_output())))
    session.wait(1)
    assert not consumer.is_stopping
    assert session.take_output()[0] == wire.Command.SUBSCRIBE


@pytest.mark.parametrize(("features", "flags"), [(b"keep,workers", 0x04), (b"keep,worker", 0x14)])
def test_the_worker_flag_needs_its_feature(features: bytes, flags: int) -> None:
    session = Fake()
    Consumer(session, WorkerSpec("queue:q", lambda _: None, {}))
    session.on_open()
    session.take_output()
    session.on_data(frame(0x80, bytes(8) + b"version:0.1.0 features:" + features))
    assert session.take_output()[13] == flags


def test_the_retry_delay_doubles_up_to_five_minutes() -> None:
    for attempt, most in ((1, 1000), (2, 2000), (9, 256_000), (10, 300_000), (65_535, 300_000)):
        assert 0.75 * most <= retry_delay_ms(attempt) <= most
