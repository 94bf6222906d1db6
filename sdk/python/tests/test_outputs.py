"""A handler's messages, and which errors cost its job no attempt."""

import asyncio
import builtins
import contextlib
import contextvars
import sys
from pathlib import Path

import pytest
from conftest import DEADLINE, wait_for

import courant.aio
from courant._core.outputs import is_trouble
from courant.testing import Broker


@pytest.mark.skipif(sys.version_info < (3, 11), reason="exception groups need Python 3.11")
def test_an_exception_group_can_contain_trouble() -> None:
    group = vars(builtins)["ExceptionGroup"]
    wrapped = ValueError()
    wrapped.__cause__ = courant.BrokerError(403, "queue-full", "later", "")
    assert is_trouble(group("", [*(KeyError() for _ in range(50)), group("", [wrapped])]))
    wrapped.__cause__ = group("", [wrapped])
    assert not is_trouble(wrapped)


@pytest.mark.parametrize("state", ["healthy", "alarm", "down"])
def test_a_full_publisher_is_trouble_only_if_the_broker_is_to_blame(
    tmp_path: Path, state: str
) -> None:
    def is_excused() -> bool:
        try:
            while True:
                publisher.publish("queue:out", "x")
        except courant.PublisherFullError as error:
            return is_trouble(error)

    config, minimum = tmp_path / "broker.toml", "1000 TiB" if state == "alarm" else "0 B"
    config.write_text(f'[limits]\ndisk_free_min_bytes = "{minimum}"\n')
    with Broker("--config", str(config)) as broker, courant.connect(broker.url) as app:
        app.declare("queue:out")
        publisher = app.publisher(queue_size=1, when_full="fail")
        if state == "down":
            broker.kill()
        try:
            if state == "healthy":
                # The publisher may still be making its first connection.
                assert not is_excused()
                publisher.flush(DEADLINE)
                assert publisher.confirmed
                assert not is_excused()
            else:
                wait_for(is_excused)
        finally:
            with contextlib.suppress(courant.TimedOutError):
                publisher.close(0.1)


def flush_costs_an_attempt(app: courant.Client, queue: str, publisher: courant.Publisher) -> bool:
    """Handles a job whose flush times out, and closes the publisher."""

    def handler(job: str) -> None:
        for _ in range(300):
            publisher.publish("queue:paced", job, durable=False)
        publisher.flush(1)

    app.declare(queue, max_attempts=1)
    job = app.publish(queue, "job").id
    try:
        with app.start_worker(queue, handler):
            wait_for(lambda: app.job_status(job).state in ("dead", "delayed"))
            return app.job_status(job).state == "dead"
    finally:
        with contextlib.suppress(courant.TimedOutError):
            publisher.close(0.1)


@pytest.mark.parametrize("ahead", [0, 300])
def test_a_slow_flush_costs_an_attempt(app: courant.Client, queue: str, ahead: int) -> None:
    def costs_an_attempt(number: int) -> bool:
        publisher = app.publisher(rate=10, on_error=lambda *_: None)
        for _ in range(ahead):
            publisher.publish("queue:paced", "not from the job", durable=False)
        return flush_costs_an_attempt(app, f"{queue}-{number}", publisher)

    app.declare("queue:paced", durable=False)
    # A busy machine can delay a confirm for so long that the publisher counts as stalled.
    assert any(costs_an_attempt(number) for number in range(5))


def test_a_stalled_flush_costs_no_attempt(app: courant.Client, queue: str) -> None:
    app.declare("queue:paced", durable=False)
    publisher = app.publisher(rate=0.001, on_error=lambda *_: None)
    publisher.publish("queue:paced", "the last to be confirmed", durable=False)
    publisher.flush(DEADLINE)
    assert not flush_costs_an_attempt(app, queue + "-stalled", publisher)


def test_a_permanent_error_does_not_hide_a_full_queue(app: courant.Client, queue: str) -> None:
    def handler(job: str) -> None:
        publisher.publish("exchange:missing", job)
        publisher.publish(queue + "-out", job)
        raise courant.Reject

    app.declare(queue + "-out", max_length=1)
    app.publish(queue + "-out", "filler")
    publisher = app.publisher(max_retries=0)
    app.publish(queue, "job")
    app.start_worker(queue, handler)
    wait_for(lambda: app.stats(queue).delayed)


@pytest.mark.parametrize("api", ["threads", "asyncio"])
@pytest.mark.parametrize("ending", ["return", "publish", "raise"])
def test_later_messages_are_not_job_output(
    app: courant.Client, broker: Broker, queue: str, api: str, ending: str
) -> None:
    def handler(job: str) -> None:
        contexts.append(contextvars.copy_context())
        if ending != "return":
            app.publish(queue + "-out", job)
        if ending == "raise":
            raise courant.Reject

    async def async_handler(job: str) -> None:
        handler(job)

    async def work() -> None:
        async with await courant.aio.connect(broker.url) as client:
            await client.start_worker(queue, async_handler)
            await asyncio.to_thread(broker.drain, queue)

    def commit() -> None:
        with app.transaction() as transaction:
            transaction.publish(queue, "late")

    contexts: list[contextvars.Context] = []
    queue += "-short"
    app.declare(queue, max_length=1)
    app.declare(queue + "-out")
    app.publish(queue, "job")
    if api == "asyncio":
        asyncio.run(work())
    else:
        with app.start_worker(queue, handler):
            broker.drain(queue)
    app.publish(queue, "filler")
    # Only the output of a running job can exceed the limit of its queue.
    for late in (lambda: app.publish(queue, "late"), commit):
        with pytest.raises(courant.BrokerError, match="full"):
            contexts[0].run(late)
