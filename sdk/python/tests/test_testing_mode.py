"""The test broker's `advance` and `deliver_twice`."""

import time
from collections.abc import Iterator
from datetime import timedelta

import pytest
from conftest import DEADLINE

import courant
from courant import Message
from courant._core import outcomes
from courant.errors import BrokerError, ConfigError
from courant.testing import Broker

HOUR = 3600


@pytest.fixture
def broker() -> Iterator[Broker]:
    """Replaces the shared broker, whose clock must stay real."""
    with Broker() as started:
        yield started


def states(broker: Broker, queue: str) -> list[tuple[str, int]]:
    return [(job.state, job.attempts) for job in broker.jobs(queue)]


def test_a_delay_starts_at_the_advanced_clock(
    broker: Broker, app: courant.Client, queue: str
) -> None:
    broker.advance(timedelta(days=30))
    app.publish(queue, "a", delay=2 * HOUR)
    broker.advance(HOUR, client=app)
    broker.kill()
    broker.start()
    assert states(broker, queue) == [("delayed", 0)]
    broker.advance(timedelta(hours=1))
    assert states(broker, queue) == [("ready", 0)]


def test_run_all_retries_after_advance(broker: Broker, app: courant.Client) -> None:
    def fail_once(message: Message) -> None:
        if message.attempt == 1:
            raise ValueError("broken")

    app.declare("queue:q", retry_delay=HOUR)
    app.publish("queue:q", "a")
    with pytest.raises(ValueError, match="broken"):
        broker.run_all({"queue:q": fail_once})
    assert broker.run_all({"queue:q": fail_once}) == 0
    broker.advance(HOUR)
    assert broker.run_all({"queue:q": fail_once}) == 1
    assert states(broker, "queue:q") == []


@pytest.mark.parametrize("is_async", [False, True])
def test_run_all_runs_each_job_twice(
    broker: Broker, app: courant.Client, queue: str, is_async: bool
) -> None:
    seen: list[str] = []

    def record(text: str) -> None:
        seen.append(text)

    async def record_async(text: str) -> None:
        seen.append(text)

    handler = record_async if is_async else record
    broker.deliver_twice()
    app.publish(queue, "a")
    app.publish(queue, "b")
    assert broker.run_all({queue: handler}) == 4
    assert broker.call(handler, "c").state == "acked"
    broker.deliver_twice(False, client=app)
    app.publish(queue, "d")
    assert broker.run_all({queue: handler}) == 1
    assert sorted(seen) == ["a", "a", "b", "b", "c", "d"]


def test_a_worker_runs_each_job_twice(broker: Broker, app: courant.Client, queue: str) -> None:
    seen: list[str] = []

    def record(text: str) -> None:
        seen.append(text)

    broker.deliver_twice()
    app.publish(queue, "a")
    with app.start_worker(queue, record):
        broker.drain(queue, DEADLINE)
    assert seen == ["a", "a"]


def test_arguments_replace_test_mode() -> None:
    with Broker("--log", "warn") as ordinary:
        with pytest.raises(BrokerError, match="--test-mode"):
            ordinary.advance(1)
        with pytest.raises(BrokerError, match="--test-mode"):
            ordinary.deliver_twice()
    with Broker("--log", "warn", "--test-mode") as broker:
        broker.advance(1)
        with pytest.raises(ConfigError, match="duration must be 0 or more"):
            broker.advance(-1)


def test_a_second_delivery_does_not_wait_for_a_sync(
    broker: Broker, app: courant.Client, queue: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(outcomes, "SYNC_PAUSE", 0.5)
    broker.deliver_twice()
    for number in range(20):
        app.publish(queue, number)
    start = time.monotonic()
    assert broker.run_all({queue: lambda _: None}) == 40
    assert time.monotonic() - start < 19 * 0.5


def test_the_acks_of_run_all_survive_a_kill(
    broker: Broker, app: courant.Client, queue: str
) -> None:
    for number in range(20):
        app.publish(queue, number)
    broker.run_all({queue: lambda _: None})
    broker.kill()
    broker.start()
    assert states(broker, queue) == []
