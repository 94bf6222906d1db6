"""Measures durable 256-byte messages, published and handled, with this SDK and with pika.

Usage: bench.py COURANT [--seconds N]

Each run has one publisher process and one worker process. The publisher keeps up to 1,000 messages
unconfirmed, and the worker prefetches 1,000 and acknowledges each one. pika uses SelectConnection,
because its BlockingConnection waits for each confirm.
"""

import argparse
import asyncio
import multiprocessing
import socket
import time
from collections.abc import Callable
from typing import Any

import pika  # type: ignore[import-untyped,import-not-found,unused-ignore]

import courant.aio
from courant.testing import Broker

WINDOW = 1000
BODY = bytes(256)
QUEUE = "queue:bench"

#: Receives the broker's address and the number of messages, and calls back once it is connected.
Role = Callable[[str, int, Callable[[], object]], None]


def publish(url: str, count: int, ready: Callable[[], object]) -> None:
    with courant.connect(url) as app, app.publisher(queue_size=WINDOW) as publisher:
        ready()
        for _ in range(count):
            publisher.publish(QUEUE, BODY)
    assert publisher.confirmed == count


def handle(url: str, count: int, ready: Callable[[], object]) -> None:
    with courant.connect(url) as app:

        @app.worker(QUEUE, buffer=WINDOW - 1)
        def handler(_: bytes) -> None:
            nonlocal count
            count -= 1
            if not count:
                app.stop()

        ready()
        app.run()


def publish_async(url: str, count: int, ready: Callable[[], object]) -> None:
    async def main() -> None:
        async with courant.aio.connect(url) as app, app.publisher(queue_size=WINDOW) as publisher:
            ready()
            for _ in range(count):
                await publisher.publish(QUEUE, BODY)
        assert publisher.confirmed == count

    asyncio.run(main())


def handle_async(url: str, count: int, ready: Callable[[], object]) -> None:
    async def main() -> None:
        async with courant.aio.connect(url) as app:

            @app.worker(QUEUE, buffer=WINDOW - 1)
            async def handler(_: bytes) -> None:
                nonlocal count
                count -= 1
                if not count:
                    app.stop()

            ready()
            await app.run()

    asyncio.run(main())


def with_channel(url: str, on_channel: Callable[[Any], None]) -> None:
    connection = pika.SelectConnection(
        pika.URLParameters(url),
        on_open_callback=lambda opened: opened.channel(on_open_callback=on_channel),
        on_close_callback=lambda closed, _: closed.ioloop.stop(),
    )
    connection.ioloop.start()


def publish_pika(url: str, count: int, ready: Callable[[], object]) -> None:
    persistent = pika.BasicProperties(delivery_mode=2)

    def on_channel(channel: Any) -> None:
        sent = 0

        def fill(confirmed: int) -> None:
            nonlocal sent
            while sent < min(count, confirmed + WINDOW):
                channel.basic_publish("", "bench", BODY, persistent)
                sent += 1
            if confirmed == count:
                channel.connection.close()

        def on_confirm(frame: Any) -> None:
            assert isinstance(frame.method, pika.spec.Basic.Ack)
            fill(frame.method.delivery_tag)

        channel.confirm_delivery(on_confirm)
        ready()
        fill(0)

    with_channel(url, on_channel)


def handle_pika(url: str, count: int, ready: Callable[[], object]) -> None:
    def on_message(channel: Any, method: Any, *_: object) -> None:
        channel.basic_ack(method.delivery_tag)
        if method.delivery_tag == count:
            channel.connection.close()

    def on_channel(channel: Any) -> None:
        channel.basic_qos(prefetch_count=WINDOW)
        ready()
        channel.basic_consume("bench", on_message)

    with_channel(url, on_channel)


def play(role: Role, url: str, count: int, barrier: Any, cpu_times: Any) -> None:
    started = 0.0

    def ready() -> None:
        nonlocal started
        barrier.wait(30)
        started = time.process_time()

    role(url, count, ready)
    cpu_times.put((role.__name__, time.process_time() - started))


def measure(roles: tuple[Role, Role], url: str, count: int) -> tuple[float, float, float]:
    """Returns the messages per second, and the CPU microseconds per message of both roles."""
    barrier = multiprocessing.Barrier(3)
    cpu_times: multiprocessing.Queue[tuple[str, float]] = multiprocessing.Queue()
    for role in roles:
        arguments = role, url, count, barrier, cpu_times
        multiprocessing.Process(target=play, args=arguments, daemon=True).start()
    barrier.wait(30)
    started = time.monotonic()
    cpu = dict(cpu_times.get(timeout=300) for _ in roles)
    rate = count / (time.monotonic() - started)
    return rate, cpu[roles[0].__name__] / count * 1e6, cpu[roles[1].__name__] / count * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description="Compare the Python SDK with pika.")
    parser.add_argument("broker", help="the courant binary")
    parser.add_argument("--seconds", type=float, default=3, help="the length of each run")
    options = parser.parse_args()
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        amqp = f"127.0.0.1:{probe.getsockname()[1]}"
    with Broker("--amqp", amqp, binary=options.broker) as broker:
        with courant.connect(broker.url) as app:
            app.declare(QUEUE)
        runs: dict[str, tuple[tuple[Role, Role], str]] = {
            f"pika {pika.__version__}": ((publish_pika, handle_pika), f"amqp://{amqp}"),
            "courant": ((publish, handle), broker.url),
            "courant.aio": ((publish_async, handle_async), broker.url),
        }
        baseline = None
        for name, (roles, url) in runs.items():
            count = round(measure(roles, url, 5000)[0] * options.seconds)
            rate, publishing, handling = measure(roles, url, count)
            broker.drain(QUEUE)
            baseline = baseline or rate
            print(
                f"{name:12} {rate:9,.0f} messages/s  {rate / baseline:5.1f}x pika  "
                f"CPU per message: publisher {publishing:.1f} us, worker {handling:.1f} us"
            )


if __name__ == "__main__":
    main()
