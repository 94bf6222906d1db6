"""Keeps an async middleware that lacks an `await` from acking an unfinished job."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from ..message import Message


class AsyncCalls:
    """The calls that one middleware makes to the rest of its chain for one message."""

    def __init__(self, inner: Callable[[Message], Awaitable[object]]) -> None:
        self._inner = inner
        self._calls: list[Coroutine[Any, Any, object]] = []
        #: The task of each running call, by the future that receives the call's error or None.
        self._running: dict[asyncio.Future[BaseException | None], asyncio.Task[Any]] = {}

    def call_next(self, message: Message) -> object:
        self._calls.append(self._run(message))
        return self._calls[-1]

    async def _run(self, message: Message) -> object:
        task = asyncio.current_task()
        assert task
        ended = task.get_loop().create_future()
        self._running[ended] = task
        try:
            result = await self._inner(message)
        except BaseException as error:
            ended.set_result(error)
            raise
        finally:
            del self._running[ended]
        ended.set_result(None)
        return result

    async def finish(self) -> None:
        """Fails if a call has not started. Waits for running calls, and raises the first error."""
        for call in self._calls:
            if inspect.getcoroutinestate(call) == inspect.CORO_CREATED:
                raise TypeError("the handler did not run: await call_next(message) in middleware")
        while pending := list(self._running):
            await asyncio.wait(pending)
            for ended in pending:
                if (error := ended.result()) is not None:
                    raise error

    async def cancel(self) -> None:
        """Ends the calls that are still running, so that none runs beside the job's retry."""
        for call in self._calls:
            if inspect.getcoroutinestate(call) == inspect.CORO_CREATED:
                call.close()
        for task in self._running.values():
            task.cancel()
        if self._running:
            await asyncio.wait(list(self._running))
