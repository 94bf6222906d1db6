"""Handlers and callbacks that fail in unusual ways, and the text of errors."""

import asyncio
import sys
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

import pytest
from conftest import DEADLINE, wait_for

import courant
import courant.aio
from courant.testing import Broker


class UnprintableError(Exception):
    def __str__(self) -> str:
        raise RuntimeError("no text")


class UnprintableReject(UnprintableError, courant.Reject):  # noqa: N818
    pass


class SnoozeWithoutDelay(courant.Snooze):
    def __init__(self) -> None:
        pass


def throw(error: BaseException) -> None:
    raise error


def generator(_: object) -> Iterator[None]:
    yield


async def async_generator(_: object) -> AsyncIterator[None]:
    yield


FAILURES: dict[str, Callable[[], object]] = {
    "UnprintableError": lambda: throw(UnprintableError()),
    "text is unavailable": lambda: throw(UnprintableReject()),
    "SystemExit: 3": lambda: sys.exit(3),
    "BaseException": lambda: throw(BaseException()),
    "must not be negative": lambda: throw(courant.Snooze(-1)),
    "SnoozeWithoutDelay": lambda: throw(SnoozeWithoutDelay()),
    "returned a generator": lambda: generator(0),
    "remove its yield": lambda: async_generator(0),
}


@pytest.mark.parametrize("api", ["blocking", "asyncio"])
@pytest.mark.parametrize("reason", FAILURES)
def test_the_attempt_fails_and_the_worker_continues(
    broker: Broker, app: courant.Client, queue: str, api: str, reason: str
) -> None:
    handled = threading.Event()

    def handler(data: str) -> Any:
        if data == "bad":
            return FAILURES[reason]()
        handled.set()
        return None

    async def main() -> None:
        async with courant.aio.connect(broker.url) as client:
            await client.start_worker(queue, handler)
            assert await asyncio.to_thread(handled.wait, DEADLINE)

    app.configure(queue, max_attempts=1)
    app.declare(f"{queue}/dead")
    app.publish(queue, "bad")
    app.publish(queue, "good")
    if api == "asyncio":
        asyncio.run(main())
    else:
        with app.start_worker(queue, handler):
            assert handled.wait(DEADLINE)
    wait_for(lambda: reason in str(app.list("messages", f"{queue}/dead")))


def test_an_async_handler_must_await_its_coroutine(
    broker: Broker, app: courant.Client, queue: str
) -> None:
    async def handler(_: object) -> object:
        return async_callback()

    async def main() -> None:
        async with courant.aio.connect(broker.url) as client:
            await client.start_worker(queue, handler)
            await asyncio.to_thread(broker.drain, queue, DEADLINE)

    app.configure(queue, max_attempts=1)
    app.declare(f"{queue}/dead")
    app.publish(queue, "job")
    asyncio.run(main())
    wait_for(lambda: "returned a coroutine" in str(app.list("messages", f"{queue}/dead")))


@pytest.mark.parametrize("handler", [generator, async_generator])
def test_a_generator_is_not_a_handler(
    app: courant.Client, queue: str, handler: Callable[[object], object]
) -> None:
    with pytest.raises(courant.ConfigError, match="is a generator"):
        app.start_worker(queue, handler)


def test_the_timeout_fails_a_handler_that_ignores_it(app: courant.Client, queue: str) -> None:
    release = threading.Event()
    app.configure(queue, max_attempts=1)
    app.declare(f"{queue}/dead")
    app.publish(queue, "job")
    with app.start_worker(queue, lambda _: release.wait(), timeout=0.1, lease=3600):
        try:
            wait_for(lambda: "timeout" in str(app.list("messages", f"{queue}/dead")))
        finally:
            release.set()


async def async_callback() -> None: ...


@pytest.mark.parametrize(
    "fail", [lambda: 1 / 0, sys.exit, lambda: throw(asyncio.CancelledError()), async_callback]
)
def test_a_failing_error_callback_does_not_stop_the_publisher(
    app: courant.Client, queue: str, fail: Callable[[], object], caplog: pytest.LogCaptureFixture
) -> None:
    with app.publisher(on_error=lambda *_: fail()) as publisher:
        publisher.publish("queue:missing", "lost")
        wait_for(lambda: "on_error failed" in caplog.text)
        publisher.publish(queue, "stored")
    assert (publisher.failed, publisher.confirmed) == (1, 1)


@pytest.mark.parametrize("to", ["queue:missing", "topic:missing", "exchange:missing"])
def test_an_error_suggests_python_syntax(app: courant.Client, to: str) -> None:
    with pytest.raises(courant.BrokerError) as raised:
        app.publish(to, 1)
    assert f"client.declare({to!r})" in str(raised.value)
    assert "DECLARE" not in str(raised.value)
