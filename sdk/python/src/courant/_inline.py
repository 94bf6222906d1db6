"""Runs handlers for `courant.testing`, one job at a time, with the code of the real workers.

The blocking and the async helpers share these coroutines. A coroutine suspends only in its `Wait`,
so the blocking helpers pass one that blocks, and ordinary handlers run outside any event loop.
"""

from __future__ import annotations

import asyncio
import contextvars
import inspect
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Protocol, TypeVar

from ._core.base import BaseClient
from ._core.calls import Flow
from ._core.consumer import WorkerSpec
from ._core.inline import InlineConsumer
from ._core.publishing import DirectSender
from ._threaded.link import Link
from ._threaded.worker import run_handler
from .aio._worker import Worker
from .errors import ConfigError, HandlerCancelledError
from .message import Message

T = TypeVar("T")


class Wait(Protocol):
    """Runs a coroutine on the event loop of the async handlers."""

    def __call__(self, work: Coroutine[Any, Any, T], /) -> Awaitable[T]: ...


def is_async(handler: Callable[..., object]) -> bool:
    functions = handler, type(handler).__call__, inspect.unwrap(handler)
    return any(map(inspect.iscoroutinefunction, functions))


def run_blocking(work: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine whose `Wait` is that of a `PrivateLoop`."""
    try:
        work.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("a blocking helper was suspended")


class PrivateLoop:
    """The event loop of the blocking helpers. It outlasts them, as an asyncio client needs."""

    def __init__(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None

    async def wait(self, work: Coroutine[Any, Any, T], /) -> T:
        if asyncio._get_running_loop():
            work.close()
            raise ConfigError(
                "cannot block for an async handler while an event loop is running: "
                "await call_async() or run_all_async() instead"
            )
        self._loop = self._loop or asyncio.new_event_loop()
        return self._loop.run_until_complete(work)

    def close(self) -> None:
        loop, self._loop = self._loop, None
        if loop and asyncio._get_running_loop():
            # A thread cannot run two loops.
            with ThreadPoolExecutor(1) as thread:
                thread.submit(_shut_down, loop).result()
        elif loop:
            _shut_down(loop)


def _shut_down(loop: asyncio.AbstractEventLoop) -> None:
    for task in (tasks := asyncio.all_tasks(loop)):
        task.cancel()
    if tasks:
        loop.run_until_complete(asyncio.wait(tasks))
    loop.run_until_complete(loop.shutdown_asyncgens())
    loop.close()


class Runner(ABC):
    """Runs the jobs of one queue, on a connection of its own."""

    def __init__(self, client: BaseClient, spec: WorkerSpec) -> None:
        self.settings = client._settings
        self.session = client._new_session(DirectSender(), spec.lease)
        self.consumer: InlineConsumer
        self._spec = spec

    @abstractmethod
    async def open(self) -> None: ...

    @abstractmethod
    async def close(self) -> None: ...

    @abstractmethod
    async def run(self, flow: Flow[T]) -> T: ...

    @abstractmethod
    async def _run_handler(self) -> None: ...

    async def handle(self, message: Message) -> BaseException | None:
        """Runs the job that the consumer has fetched, and returns its failure, if any."""
        self.consumer.raised = None
        await self._run_handler()
        failure = await self.run(self.consumer.conclude(message))
        if isinstance(failure, asyncio.CancelledError):
            # Raising it would look like a cancellation of the test's own task.
            cause = failure
            failure = HandlerCancelledError(message._cancellation or "the handler was canceled")
            failure.__cause__ = cause
        return failure


class BlockingRunner(Runner):
    """Runs an ordinary handler on the caller's thread."""

    async def open(self) -> None:
        self.consumer = InlineConsumer(self.session, self._spec)
        self._link = self.consumer.inline_link = Link(self.session)

    async def close(self) -> None:
        with self._link.lock:
            self.consumer.stop()
        self._link.close()

    async def run(self, flow: Flow[T]) -> T:
        return self._link.run(flow, self.settings.timeout)

    async def _run_handler(self) -> None:
        with self._link.lock:
            message = self.consumer.take()
        if message:
            # The test's later messages must not continue the job's trace.
            error = contextvars.copy_context().run(run_handler, self.consumer, message)
            with self._link.lock:
                self.consumer.finish(message, error)


class AsyncRunner(Runner):
    """Runs an async handler as a task."""

    def __init__(self, client: BaseClient, spec: WorkerSpec, wait: Wait) -> None:
        super().__init__(client, spec)
        self._wait = wait

    async def open(self) -> None:
        await self._wait(self._open())

    async def _open(self) -> None:
        self.consumer = InlineConsumer(self.session, self._spec)
        self._worker = Worker(self.consumer, lambda _: None)
        self.consumer.inline_link = self._worker._link
        # A job that exceeds the limit of `run_all` is fetched, but must not start.
        self.consumer.on_change = lambda: None

    async def close(self) -> None:
        await self._wait(self._close())

    async def _close(self) -> None:
        self._worker._begin_stop(cancel=True)
        await self._worker.stop()

    async def run(self, flow: Flow[T]) -> T:
        return await self._wait(self._worker._link.run(flow, self.settings.timeout))

    async def _run_handler(self) -> None:
        await self._wait(self._dispatch())

    async def _dispatch(self) -> None:
        self._worker._dispatch()
        await self._worker._link.run(self.consumer.finished(), None)
