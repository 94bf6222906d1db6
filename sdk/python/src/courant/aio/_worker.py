"""Runs a worker's handlers as tasks."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import importlib
import sys
import time
from collections.abc import Callable

from .._core import django_db, outputs
from .._core.base import CLEANUP_SECONDS
from .._core.consumer import Consumer
from .._core.handlers import check_result
from .._core.publishing import handled
from .._core.session import LINGER
from ..errors import HandlerCancelledError, Reject
from ..message import Message
from ._link import Link, spawn


async def confirmed(job: Message | None, *, is_final: bool = False) -> None:
    """Waits until the broker has confirmed the messages of a job's handler."""
    while job and job._outputs:
        idle = asyncio.Event()
        wake = functools.partial(_wake, asyncio.get_running_loop(), idle)
        if not job._outputs.must_wait(wake, is_final=is_final):
            return
        if job.cancelled:
            raise HandlerCancelledError(job._cancellation)
        await idle.wait()


async def _before_reject(job: Message, reject: Reject) -> BaseException:
    """Waits for the messages of a rejected job, and returns the error that decides its outcome."""
    try:
        # A publish in a new task has to begin before the job can wait for it.
        on_cancel, job._on_cancel = job._on_cancel, ()
        await asyncio.sleep(0)
        job._on_cancel = on_cancel
        await confirmed(job, is_final=True)
    except (Exception, asyncio.CancelledError) as error:
        return outputs.instead_of_reject(job, reject, error)
    return reject


def _wake(loop: asyncio.AbstractEventLoop, event: asyncio.Event) -> None:
    # The confirm of a blocking client can arrive after the loop has closed.
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(event.set)


class Worker:
    """A running worker, with its own connection and up to `concurrency` tasks."""

    def __init__(self, consumer: Consumer, on_end: Callable[[Worker], object]) -> None:
        self._consumer, self._on_end = consumer, on_end
        self._link = Link(consumer.session)
        self._tasks: set[asyncio.Task[None]] = set()
        self._django_check: asyncio.Task[None] | None = None
        self._supervisor = spawn(self._supervise())
        consumer.on_change = self._dispatch

    async def _start(self, timeout: float) -> None:
        try:
            await self._link.run(self._consumer.started(), timeout)
        except BaseException:
            self._begin_stop()
            raise

    async def stop(self) -> None:
        """Shuts the worker down within its `grace`, and returns when it has stopped.

        A handler can call this too, in which case it returns at once.
        """
        self._begin_stop()
        message = handled.get()
        if not message or message._consumer is not self._consumer:
            await asyncio.wait([self._supervisor])

    async def wait(self) -> None:
        """Waits until the worker has stopped, and raises the error that stopped it, if any."""
        await asyncio.wait([self._supervisor])
        if self._consumer.error:
            raise self._consumer.error

    async def __aenter__(self) -> Worker:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    def _begin_stop(self, *, cancel: bool = False) -> None:
        self._consumer.stop()
        if cancel:
            self._consumer.cancel_running()

    async def _supervise(self) -> None:
        consumer, link = self._consumer, self._link
        try:
            await link.run(consumer.stopping(), None)
            await link.run(consumer.grace_period(), consumer.spec.grace)
            await link.run(consumer.cleanup_period(), CLEANUP_SECONDS)
            await link.close()
        finally:
            self._on_end(self)

    def _dispatch(self) -> None:
        consumer = self._consumer
        while len(consumer.running) < consumer.spec.concurrency and (message := consumer.take()):
            task = spawn(self._handle(message))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _handle(self, first: Message) -> None:
        """Handles messages until none is waiting. A task that was cancelled is not reused."""
        consumer, task = self._consumer, asyncio.current_task()
        assert task
        invoke = consumer.spec.invoke if consumer.tracer is None else self._invoke_in_span
        on_cancel, pause_at = (task.cancel,), time.monotonic() + LINGER
        message: Message | None = first
        # This shows whether a handler may have created a task. Other loops do not reveal that.
        scheduled = getattr(task.get_loop(), "_ready", None)
        while message is not None:
            error: BaseException | None = None
            try:
                message._on_cancel = on_cancel
                if message._started > pause_at:
                    # Handlers that never suspend would keep the loop from sending acks.
                    await asyncio.sleep(0)
                    pause_at = time.monotonic() + LINGER
                if django_db.MODULE in sys.modules:
                    await self._check_django()
                if message._cancellation:
                    message._is_void = True
                    raise asyncio.CancelledError
                handled.set(message)
                last = scheduled[-1] if scheduled else None
                if hasattr(result := invoke(message), "__await__"):
                    result = await result
                if result is not None:
                    check_result(result)
                if scheduled is None or (scheduled and scheduled[-1] is not last):
                    # A publish in a new task has to begin before the job can wait for it.
                    message._on_cancel = ()
                    await asyncio.sleep(0)
                    message._on_cancel = on_cancel
                if message._outputs:
                    await confirmed(message, is_final=True)
            except Reject as reject:
                error = await _before_reject(message, reject)
            except (KeyboardInterrupt, GeneratorExit):
                # These come from the interpreter, and are not failures of the handler.
                raise
            except BaseException as raised:
                error = raised
            outputs.close(message)
            if error is not None:
                consumer.log_failure(message, error)
            message._on_cancel = ()
            consumer.finish(message, error)
            if message._cancellation or isinstance(error, asyncio.CancelledError):
                self._dispatch()
                return
            message = consumer.take()

    async def _check_django(self) -> None:
        """Queues a check on the ORM's thread, ahead of the handler's queries.

        All handlers share that thread and its connections. A handler therefore does not wait for
        the check, and a connection that works stays open.
        """
        if not self._django_check or self._django_check.done():
            close = importlib.import_module("asgiref.sync").sync_to_async(
                django_db.close_connections
            )
            self._django_check = spawn(close(old=False, broken=True))
        await asyncio.sleep(0)

    async def _invoke_in_span(self, message: Message) -> None:
        consumer = self._consumer
        assert consumer.tracer
        with consumer.tracer.handling(consumer.spec.source, message):
            if hasattr(result := consumer.spec.invoke(message), "__await__"):
                result = await result
            if result is not None:
                check_result(result)
