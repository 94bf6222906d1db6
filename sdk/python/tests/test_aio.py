"""What the shared scenarios do not cover of the asyncio API, against a real broker."""

import asyncio
import inspect
import time

import pytest
from conftest import wait_for

import courant.aio
from courant.testing import Broker


@pytest.mark.parametrize("name", ["Client", "Publisher", "Subscription", "Worker"])
def test_both_apis_have_the_same_methods(name: str) -> None:
    def methods(module: object) -> dict[str, set[str]]:
        found = inspect.getmembers(getattr(module, name), inspect.isfunction)
        return {
            n: set(inspect.signature(f).parameters) - {"signals"} for n, f in found if n[0] != "_"
        }

    assert methods(courant) == methods(courant.aio)


@pytest.mark.parametrize("state", ["acked", "dead"])
def test_a_failed_task_fails_its_job_unless_it_is_awaited(broker: Broker, state: str) -> None:
    async def main() -> None:
        async with await courant.aio.connect(broker.url) as client:

            async def handler(job: str) -> None:
                task = asyncio.create_task(client.publish("exchange:missing", job))
                await asyncio.wait([task])
                if state == "acked":
                    await asyncio.gather(task, return_exceptions=True)

            await client.declare(f"queue:early-{state}", max_attempts=1)
            await client.start_worker(f"queue:early-{state}", handler)
            with pytest.raises(courant.NoResultError, match=state):
                await client.result((await client.publish(f"queue:early-{state}", "job")).id)

    asyncio.run(main())


@pytest.mark.parametrize("how", ["except", "callback"])
def test_a_task_can_handle_its_error_after_the_handler_returns(broker: Broker, how: str) -> None:
    async def main() -> None:
        async with await courant.aio.connect(broker.url) as client:

            async def publish() -> None:
                try:
                    await client.publish("exchange:missing", "x")
                except courant.BrokerError:
                    if how == "callback":
                        raise

            async def handler(job: str) -> None:
                asyncio.create_task(publish()).add_done_callback(lambda it: it.exception())

            await client.declare(f"queue:late-{how}", max_attempts=1)
            await client.start_worker(f"queue:late-{how}", handler)
            with pytest.raises(courant.NoResultError, match="acked"):
                await client.result((await client.publish(f"queue:late-{how}", "job")).id)

    asyncio.run(main())


def test_output_keeps_the_limit_on_another_broker(app: courant.Client, queue: str) -> None:
    def handler(job: str) -> None:
        with pytest.raises(courant.BrokerError, match="full"):
            remote.publish(queue, job)
        with pytest.raises(courant.BrokerError, match="full"), remote.transaction() as transaction:
            transaction.publish(queue, job)

    with Broker() as other, courant.connect(other.url) as remote:
        remote.declare(queue, max_length=1)
        remote.publish(queue, "first")
        app.start_worker(queue, handler)
        with pytest.raises(courant.NoResultError, match="acked"):
            app.result(app.publish(queue, "job").id)


def test_a_blocked_event_loop_neither_fails_nor_repeats_other_jobs(
    app: courant.Client, broker: Broker
) -> None:
    app.declare("queue:blocked", max_attempts=1)
    for job in ("block", "a", "b", "c"):
        app.publish("queue:blocked", job)
    started: list[str] = []

    async def main() -> None:
        async with await courant.aio.connect(broker.url) as client:

            @client.worker("queue:blocked", lease=2, buffer=1)
            async def handler(job: str) -> None:
                started.append(job)
                time.sleep(7 if job == "block" else 0)

            running = asyncio.create_task(client.run(signals=False))
            while (stats := await client.stats("queue:blocked")).ready or stats.unacked:
                await asyncio.sleep(0.01)
            running.cancel()
            await asyncio.wait([running])

    asyncio.run(asyncio.wait_for(main(), 60))
    assert sorted(started) == ["a", "b", "block", "c"]


def test_cancelling_run_lets_the_handler_finish(broker: Broker, queue: str) -> None:
    async def main() -> None:
        started, release = asyncio.Event(), asyncio.Event()
        async with await courant.aio.connect(broker.url) as app:

            @app.worker(queue)
            async def handler(message: courant.Message) -> None:
                started.set()
                await release.wait()
                async with app.transaction(ack=message) as transaction:
                    transaction.publish(queue, "next")

            first = await app.publish(queue, "first")
            running = asyncio.create_task(app.run(signals=False))
            await started.wait()
            running.cancel()
            while (await app.stats(queue)).consumers:
                await asyncio.sleep(0.01)
            release.set()
            with pytest.raises(asyncio.CancelledError):
                await running
            [message] = await app.list("messages", queue)
            assert message["id"] != first.id
        assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(main())


def test_a_cancelled_publish_is_not_sent_later() -> None:
    async def main(broker: Broker) -> None:
        broker.kill()
        app = courant.aio.Client(broker.url, declare=True)
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(app.publish("queue:a", "withdrawn"), 0.05)
        broker.start()
        await app.publish("queue:a", "sent")
        assert (await app.stats("queue:a")).ready == 1
        await app.close()

    with Broker() as broker:
        asyncio.run(main(broker))


def test_the_end_of_the_loop_returns_the_messages(
    broker: Broker, app: courant.Client, queue: str
) -> None:
    async def main() -> None:
        started = asyncio.Event()

        async def handler(_: str) -> None:
            started.set()
            await asyncio.Event().wait()

        client = await courant.aio.connect(broker.url)
        await client.start_worker(queue, handler, buffer=1)
        await started.wait()

    app.publish(queue, "a")
    app.publish(queue, "b")
    asyncio.run(main())
    wait_for(lambda: (stats := app.stats(queue)).ready + stats.delayed == 2)
