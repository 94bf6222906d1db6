"""Runs a FastStream service with subscribers, a publisher and requests, across two restarts."""

from __future__ import annotations

import asyncio
import sys

from faststream.rabbit import RabbitBroker, RabbitQueue

from restart import restart_broker

COUNT = 100
NUMBERS = RabbitQueue("numbers", durable=True)
SQUARES = RabbitQueue("squares", durable=True)


def new_broker(port: int) -> RabbitBroker:
    """Returns a FastStream client that is not connected yet."""
    return RabbitBroker(f"amqp://guest:guest@127.0.0.1:{port}/", logger=None)


async def publish(port: int) -> None:
    """Fills the queue while the service is not running."""
    async with new_broker(port) as client:
        await client.declare_queue(NUMBERS)
        await client.declare_queue(SQUARES)
        for number in range(COUNT):
            await client.publish(number, NUMBERS, persist=True)


async def transform(port: int) -> None:
    """Consumes the numbers, and publishes their squares to a second queue."""
    service = new_broker(port)
    seen: asyncio.Queue[int] = asyncio.Queue()

    @service.subscriber(NUMBERS)
    @service.publisher(SQUARES, persist=True)
    async def square(number: int) -> int:
        return number * number

    @service.subscriber(SQUARES)
    async def collect(number: int) -> None:
        seen.put_nowait(number)

    async with service:
        await service.start()
        squares = sorted([await seen.get() for _ in range(COUNT)])
    if squares != [number * number for number in range(COUNT)]:
        raise SystemExit(f"received the wrong squares: {squares}")


async def request(port: int) -> None:
    """Sends requests from a second connection. The responses use direct reply-to."""
    service = new_broker(port)

    @service.subscriber("greetings")
    async def greet(name: str) -> str:
        return f"Hello, {name}"

    async with service, new_broker(port) as client:
        await service.start()
        # FastStream starts and cancels a consumer on the same channel for each request.
        for name in ["Ann", "Bob", "Cleo"]:
            response = await (await client.request(name, "greetings", timeout=30)).decode()
            if response != f"Hello, {name}":
                raise SystemExit(f"the response for {name} is {response!r}")


def main(port: int) -> None:
    """Runs the steps, with a restart between them."""
    asyncio.run(asyncio.wait_for(publish(port), 60))
    restart_broker(port)
    asyncio.run(asyncio.wait_for(transform(port), 60))
    restart_broker(port)
    asyncio.run(asyncio.wait_for(request(port), 60))


if __name__ == "__main__":
    main(int(sys.argv[1]))
