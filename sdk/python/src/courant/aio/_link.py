"""Drives a session with an asyncio transport."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import inspect
import logging
import os
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from .._core.base import CLEANUP_SECONDS
from .._core.calls import Call, Flow, advance
from .._core.session import Session, State
from ..errors import ClosedError

logger = logging.getLogger("courant")
T = TypeVar("T")


def spawn(coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Starts a background task that does not inherit the trace of the handler that caused it."""
    return contextvars.Context().run(asyncio.create_task, coroutine)


def _resolve(future: asyncio.Future[None] | None) -> None:
    if future and not future.done():
        future.set_result(None)


async def _call(source: Callable[[], object]) -> object:
    """Calls a token source. A plain function runs on a thread, because it may block."""
    result = source() if inspect.iscoroutinefunction(source) else await asyncio.to_thread(source)
    return await result if inspect.isawaitable(result) else result


class Link:
    """A session and the task that connects it, which starts on first use."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self._task: asyncio.Task[None] | None = None
        self._connection: _Connection | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due: float | None = None
        self._is_woken = False
        self._pid = 0
        self._stepped: asyncio.Future[None] | None = None
        session.wake = self._wake

    async def run(self, flow: Flow[T], timeout: float | None) -> T:
        """Runs a flow, and awaits each of its calls. The timeout covers all of them."""
        loop = asyncio.get_running_loop()
        deadline = None if timeout is None else loop.time() + timeout
        call: Call | None = None
        timer = None
        try:
            while True:
                call = advance(flow, call)
                done = loop.create_future()
                call.notify = functools.partial(_resolve, done)
                self._start()
                if call.restarts and timeout is not None:
                    await done
                    deadline = loop.time() + timeout
                    continue
                timer = None if deadline is None else loop.call_at(deadline, _resolve, done)
                await done
                if timer and timeout is not None:
                    timer.cancel()
                    call.time_out(timeout, self.session.hint())
        except StopIteration as end:
            result: T = end.value
            return result
        except BaseException:
            if timer:
                timer.cancel()
            if call:
                call.give_up()
            flow.close()
            raise

    async def close(self) -> None:
        await self.run(self.session.quit(), CLEANUP_SECONDS)
        if self._task:
            self._task.cancel()
            await asyncio.wait([self._task])

    def abandon(self) -> None:
        """Ends the task from any thread, unless its loop is closed or is a parent process's."""
        if self._task and self._pid == os.getpid():
            with contextlib.suppress(RuntimeError):
                self._task.get_loop().call_soon_threadsafe(self._task.cancel)

    def _start(self) -> None:
        if self.session.state is State.CLOSED:
            return
        if self._task is None:
            self._task, self._pid = spawn(self._serve()), os.getpid()
        elif self._task.get_loop() is not asyncio.get_running_loop():
            raise RuntimeError("the client belongs to another event loop: create one per loop")

    def _wake(self) -> None:
        if not self._is_woken:
            self._start()
            if self._task and not self._task.done():
                self._is_woken = True
                self._task.get_loop().call_soon(self.step)

    def step(self) -> None:
        """Runs the due timers, writes the output and sets the next timer."""
        session, connection = self.session, self._connection
        self._is_woken = True
        session.timers.run(session.clock())
        if connection:
            connection.flush()
        else:
            _resolve(self._stepped)
        self._is_woken = False
        due = None if session.state is State.CLOSED else session.timers.next_due
        if due != self._timer_due:
            if self._timer:
                self._timer.cancel()
            self._timer, self._timer_due = None, due
            if due is not None:
                loop = asyncio.get_running_loop()
                self._timer = loop.call_later(due - session.clock(), self._on_timer)

    def _on_timer(self) -> None:
        self._timer_due = None
        self.step()

    async def _serve(self) -> None:
        session = self.session
        try:
            while session.state is not State.CLOSED:
                if (delay := session.dial_at - session.clock()) > 0:
                    # A call can bring the next dial forward.
                    self._stepped = asyncio.get_running_loop().create_future()
                    await asyncio.wait([self._stepped], timeout=min(delay, 3600))
                else:
                    await self._serve_connection()
        except Exception:
            logger.exception("the connection's task failed")
        finally:
            session.close(ClosedError("the connection's task has ended"))
            self.step()

    async def _fetch_token(self, source: Callable[[], object]) -> bool:
        session, fetch = self.session, spawn(_call(source))
        try:
            await asyncio.wait([fetch], timeout=session.settings.timeout)
            if not fetch.done():
                session.on_token_error(None)
            elif error := asyncio.CancelledError() if fetch.cancelled() else fetch.exception():
                session.on_token_error(error)
            else:
                return session.on_token(fetch.result())
            return False
        finally:
            fetch.cancel()

    async def _serve_connection(self) -> None:
        session, settings = self.session, self.session.settings
        if settings.token_source and not await self._fetch_token(settings.token_source):
            return
        connection = _Connection(self)
        loop = asyncio.get_running_loop()
        try:
            tls = settings.renewed_tls()
            dial = loop.create_connection(lambda: connection, *session.address, ssl=tls)
            await asyncio.wait_for(dial, settings.dial_timeout)
            if session.state is State.DOWN:
                self._connection = connection
                session.on_open()
                session.on_data(connection.early)
                await connection.ended
                if session.state in (State.LOGGING_IN, State.READY):
                    session.on_lost(connection.error)
        except (OSError, UnicodeError, asyncio.TimeoutError) as error:
            session.on_lost(str(error) or f"timed out after {settings.dial_timeout:g} s")
        finally:
            self._connection = None
            connection.abort()


class _Connection(asyncio.Protocol):
    """One socket of a link."""

    def __init__(self, link: Link) -> None:
        self.ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._link, self._session = link, link.session
        self._transport: Any = None
        self._write_timer: asyncio.TimerHandle | None = None
        self.error: object = None
        self.early = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        if self._link._connection is not self:
            # A broker at its connection limit responds before the client has sent anything.
            self.early += data
        elif not self.ended.done():
            self._session.on_data(data)
            self._link.step()

    def connection_lost(self, exc: Exception | None) -> None:
        self._fail(exc or "the broker closed the connection")

    def _fail(self, error: object) -> None:
        self.error = self.error or error
        _resolve(self.ended)

    def pause_writing(self) -> None:
        self._watch_writes(self._transport.get_write_buffer_size())

    def _watch_writes(self, unsent: int) -> None:
        limit = self._session.settings.write_timeout

        def check() -> None:
            if (remaining := self._transport.get_write_buffer_size()) < unsent:
                self._watch_writes(remaining)
            else:
                self._fail(f"the broker accepted no data for {limit:g} s")

        self._write_timer = asyncio.get_running_loop().call_later(limit, check)

    def resume_writing(self) -> None:
        self._stop_watching()
        self._session.wake()

    def _stop_watching(self) -> None:
        if self._write_timer:
            self._write_timer.cancel()
            self._write_timer = None

    def flush(self) -> None:
        if self._session.state in (State.DOWN, State.CLOSED):
            _resolve(self.ended)
            return
        while not (self._write_timer or self.ended.done() or self._transport.is_closing()):
            if not (output := self._session.take_output()):
                break
            self._transport.write(output)

    def abort(self) -> None:
        self._stop_watching()
        _resolve(self.ended)
        if self._transport:
            self._transport.abort()
