"""The asyncio driver for the shared scenarios. See sdk/runner/README.md."""

import asyncio
import atexit
import json
import sys
import time
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

import courant.aio
from driver_format import (
    Fields,
    action_for,
    confirm,
    connect_options,
    emit,
    end_action,
    failure,
    is_skipped,
    job_status,
    message_arguments,
    numbered,
    publisher_options,
    queue_settings,
    received,
    rejecting,
    timeout,
    totals,
    worker_options,
)

if TYPE_CHECKING:
    from courant.testing import Broker


def middleware(layer: Fields) -> courant.Middleware:
    async def call(message: courant.Message, call_next: courant.CallNext) -> None:
        if not is_skipped(layer, message):
            with rejecting(layer):
                await call_next(message)

    return call


class Driver:
    """Has one method for each `op`."""

    app: courant.aio.Client
    buffered: courant.aio.Publisher
    broker: "Broker"

    async def connect(self, command: Fields) -> None:
        if "config" in command:
            self.app = await courant.aio.from_config(command["config"], **connect_options(command))
        else:
            self.app = await courant.aio.connect(command.get("url"), **connect_options(command))

    async def publish(self, command: Fields) -> Fields:
        to, value, options = message_arguments(command)
        return confirm(await self.app.publish(to, value, timeout=timeout(command), **options))

    async def transaction(self, command: Fields) -> None:
        async with self.app.transaction() as transaction:
            for to, value, options in map(message_arguments, command["messages"]):
                transaction.publish(to, value, **options)

    async def request(self, command: Fields) -> Fields:
        to, value, options = message_arguments(command)
        return received(await self.app.request(to, value, timeout=timeout(command), **options))

    async def subscribe(self, command: Fields) -> Fields:
        async with await self.app.subscribe(command["to"]) as messages:
            emit(event="subscribed")
            return {"messages": [received(await anext(messages)) for _ in range(command["count"])]}

    async def publisher(self, command: Fields) -> None:
        self.buffered = self.app.publisher(**publisher_options(command))

    async def enqueue(self, command: Fields) -> Fields:
        full = 0
        for text, options in numbered(command):
            try:
                await self.buffered.publish(command["to"], text, **options)
            except courant.PublisherFullError:
                full += 1
        return {"full": full}

    async def flush(self, _: Fields) -> Fields:
        await self.buffered.flush()
        return totals(self.buffered)

    def _handler(self, command: Fields) -> Callable[..., Awaitable[None]]:
        tasks: list[asyncio.Task[courant.Confirm]] = []

        async def handle(_: Any, message: courant.Message) -> None:
            action = action_for(command, message)
            if "detach" in action:
                tasks.append(asyncio.create_task(self.app.publish(action["detach"], "detached")))
            try:
                await asyncio.sleep(action.get("sleep_ms", 0) / 1000)
            except asyncio.CancelledError:
                emit(event="cancelled")
                raise
            time.sleep(action.get("block_ms", 0) / 1000)
            if "forward" in action:
                await self.app.publish(action["forward"], "forwarded")
            if "result" in action:
                await self.app.result(action["result"], 2)
            if "enqueue" in action:
                await self.app.publisher().publish(action["enqueue"], "enqueued")
            if "commit" in action:
                ack = None if "ackless" in action else message
                async with self.app.transaction(ack=ack) as transaction:
                    transaction.publish(action["commit"], "committed")
            if "reply" in action:
                await self.app.reply(message, action["reply"])
            if "complete" in action:
                await self.app.complete(message, action["complete"], content_type=courant.JSON)
            end_action(action)

        return handle

    async def work(self, command: Fields) -> None:
        layers = [middleware(layer) for layer in command.get("middleware", [])]
        register = self.app.worker(command["from"], middleware=layers, **worker_options(command))
        register(self._handler(command))
        await self.app.run()

    async def status(self, command: Fields) -> Fields:
        return job_status(await self.app.job_status(command["id"]))

    async def cancel(self, command: Fields) -> Fields:
        return {"canceled": await self.app.cancel(command["id"])}

    async def job_result(self, command: Fields) -> Fields:
        return received(await self.app.result(command["id"], timeout(command)))

    async def declare(self, command: Fields) -> None:
        await self.app.declare(command["to"], **queue_settings(command))

    async def bind(self, command: Fields) -> None:
        await self.app.bind(command["from"], command["to"])

    async def delete(self, command: Fields) -> None:
        await self.app.delete(command["to"])

    async def purge(self, command: Fields) -> Fields:
        return {"count": await self.app.purge(command["to"])}

    async def stats(self, command: Fields) -> Fields:
        stats = await self.app.stats(command["to"])
        return {"ready": stats.ready, "unacked": stats.unacked}

    async def list(self, _: Fields) -> Fields:
        return {"queues": [queue.name for queue in await self.app.list()]}

    async def explain(self, command: Fields) -> Fields:
        findings = await self.app.explain(command["to"])
        return {"sentences": [finding.sentence for finding in findings]}

    async def test_broker(self, _: Fields) -> None:  # noqa: PT019
        from courant.testing import Broker  # noqa: PLC0415 - It would slow down every start.

        self.broker = Broker()
        atexit.register(self.broker.close)
        self.app = await courant.aio.connect(self.broker.url)

    async def test_jobs(self, command: Fields) -> Fields:
        jobs = self.broker.jobs(command["to"])
        return {"jobs": [{"data": job.data, "state": job.state} for job in jobs]}

    async def test_advance(self, command: Fields) -> None:
        self.broker.advance(command["ms"] / 1000)

    async def test_deliver_twice(self, _: Fields) -> None:  # noqa: PT019
        self.broker.deliver_twice()

    async def test_run_all(self, command: Fields) -> Fields:
        handlers = {command["from"]: self._handler(command)}
        try:
            return {"count": await self.broker.run_all_async(handlers)}
        except RuntimeError as error:
            return {"raised": str(error)}

    async def test_call(self, command: Fields) -> Fields:
        try:
            await self.broker.call_async(self._handler(command), command["json"])
        except RuntimeError as error:
            return {"raised": str(error)}
        return {}


async def main() -> None:
    driver = Driver()
    while line := await asyncio.to_thread(sys.stdin.readline):
        command = json.loads(line)
        try:
            emit(ok=await getattr(driver, command["op"])(command) or {})
        except courant.CourantError as error:
            emit(error=failure(error))


if __name__ == "__main__":
    asyncio.run(main())
