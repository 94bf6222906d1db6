"""How a worker treats a canceled job, with a fake connection and clock."""

import logging
import struct

import pytest
from test_redelivery import Rig
from test_session import frame, refused

import courant
from courant._core import properties
from courant._core.calls import advance
from courant._core.wire import Command, Verdict, session_prefetch


def cancel(rig: Rig, id: bytes = b"id") -> None:
    rig.on_data(frame(0x8C, struct.pack(">I10s", 1, id)))


def reject_extension(rig: Rig) -> None:
    """Waits for the next extension, which must be of the first delivery, and rejects it."""
    rig.wait(2)
    output, reqs = rig.take_output(), []
    while output:
        command, size, req = struct.unpack_from(">BII", output)
        if command == Command.SETTLE:
            assert output[9] == Verdict.EXTEND
            assert output[19 : size + 5] == rig.job._handle
            reqs.append(req)
        del output[: size + 5]
    (req,) = reqs
    rig.on_data(refused(502, req, 0, 1) + frame(0x80, struct.pack(">II", req, 0)))


def test_a_buffered_job_is_dropped() -> None:
    rig = Rig()
    rig.receive(b"buffered")
    for id in (b"unknown", b"buffered", b"buffered"):
        cancel(rig, id)
    assert rig.verdicts() == [(Verdict.SNOOZE, 2)]
    assert not rig.consumer.take()
    assert not rig.job.cancelled


@pytest.mark.parametrize("has_frame", [True, False])
@pytest.mark.parametrize("error", [None, ValueError(), courant.Reject()])
def test_the_key_is_held_until_the_handler_ends(
    error: Exception | None, has_frame: bool, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    rig = Rig()
    if has_frame:
        cancel(rig)
        cancel(rig)
        assert rig.job._cancellation == "the job was canceled"
        assert [each.levelname for each in caplog.records] == ["INFO"]
    for _ in range(8):
        reject_extension(rig)
        assert rig.job._cancellation
    rig.consumer.finish(rig.job, error)
    rig.wait(2)
    assert rig.verdicts() == [(Verdict.SNOOZE, 1)]
    assert bool(rig.consumer._outcomes.remembered) != has_frame


def test_a_handler_without_a_delivery_is_canceled() -> None:
    rig = Rig()
    rig.reconnect()
    cancel(rig)
    assert rig.job._cancellation == "the job was canceled"
    rig.consumer.finish(rig.job, None)
    assert rig.verdicts() == []
    assert not rig.consumer._outcomes.remembered


def test_the_timeout_releases_a_canceled_job_once() -> None:
    rig = Rig()
    cancel(rig)
    rig.consumer.spec.timeout = 1
    rig.wait(2)
    rig.consumer._cancel_overdue()
    assert rig.verdicts() == [(Verdict.SNOOZE, 1)]
    rig.consumer.finish(rig.job, None)
    assert rig.verdicts() == []


def test_a_cancel_that_interrupts_a_commit_holds_the_key() -> None:
    rig = Rig()
    flow = courant.Transaction(rig.settings, rig.job)._commit(rig)
    advance(flow, None)
    cancel(rig)
    flow.close()
    reject_extension(rig)
    rig.consumer.finish(rig.job, None)
    assert rig.verdicts() == [(Verdict.SNOOZE, 1)]


@pytest.mark.parametrize(("key", "prefetch"), [("k", 4), (None, 3)])
def test_a_stuck_handler_counts_once_against_the_prefetch(key: str | None, prefetch: int) -> None:
    rig = Rig()
    rig.job._block = properties.encode({"ordering_key": key})
    cancel(rig)
    rig.wait(1)
    assert rig.take_output().endswith(session_prefetch(prefetch))
