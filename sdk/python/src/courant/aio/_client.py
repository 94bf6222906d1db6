"""The asyncio client."""

from __future__ import annotations

import asyncio
import builtins
import contextlib
import os
import signal
import threading
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Literal, TypeVar, overload

from .. import _signals
from .._core import admin, jobs, publishing
from .._core.base import BaseClient
from .._core.calls import Flow
from .._core.consumer import WorkerSpec
from .._core.lifetime import Members
from .._core.live import Live, reply_arguments
from .._core.outputs import tracked, watch_task
from .._core.transaction import Transaction
from .._time import Duration
from ..config import Config
from ..errors import ConfigError
from ..message import Confirm, Message, PublishOptions
from ..options import ClientOptions, PublisherOptions, WorkerOptions, integer
from ..settings import QueueSettings
from ..stats import Binding, ExchangeStats, Finding, JobStatus, QueueStats
from ._link import Link
from ._publisher import Publisher
from ._subscription import Subscription
from ._worker import Worker, confirmed

if TYPE_CHECKING:
    from typing_extensions import Unpack

T = TypeVar("T")
Handler = TypeVar("Handler", bound=Callable[..., Awaitable[object]])


def connect(url: str | None = None, **options: Unpack[ClientOptions]) -> Client:
    """Returns a client for `url`, or else for `$COURANT_URL`, `$COURANT_ADDR` or the local broker.

    Use it with `await` or `async with` to connect and to verify the login.
    """
    return Client(url, **options)


def from_config(path: str | os.PathLike[str], **options: Unpack[ClientOptions]) -> Client:
    """Returns a client like `connect`, with the settings in a JSON file."""
    config = Config.read(path)
    client = Client(config.url, **config.client | options)
    client.config = config
    return client


class Client(BaseClient):
    """A connection that renews itself. It belongs to the event loop that first uses it."""

    _is_async = True

    def __init__(self, url: str | None = None, **options: Unpack[ClientOptions]) -> None:
        super().__init__(url, options)
        self._link = Link(self._session)
        weakref.finalize(self, self._link.abandon).atexit = False
        self._publishers: Members[Publisher] = Members()
        self._workers: set[Worker] = set()
        self._is_running = False
        self._stop_requested = asyncio.Event()

    async def _run(self, flow: Flow[T], timeout: Duration | None = None) -> T:
        return await self._link.run(flow, self._limit(timeout))

    async def connect(self) -> Client:
        """Waits for the login. It fails, and closes the client, if no address is reachable."""
        try:
            await self._run(self._session.connect())
        except BaseException:
            await self.close()
            raise
        return self

    async def close(self) -> None:
        """Stops the workers, flushes and closes the publishers, and disconnects."""
        self.stop()
        async with contextlib.AsyncExitStack() as steps:
            steps.callback(self._requester.close)
            steps.push_async_callback(self._link.close)
            for publisher in self._publishers.list():
                steps.push_async_callback(publisher.close)
            for worker in self._workers:
                worker._begin_stop()
                steps.push_async_callback(worker.stop)

    def __await__(self) -> Generator[Any, None, Client]:
        return self.connect().__await__()

    async def __aenter__(self) -> Client:
        return await self.connect()

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    # Publishing

    async def publish(
        self,
        to: str,
        value: object,
        *,
        timeout: Duration | None = None,
        **options: Unpack[PublishOptions],
    ) -> Confirm:
        """Publishes a message and waits for its confirm.

        The message is resent after a lost connection, which can store it twice unless it has a
        `dedup` key. After `timeout`, a `TimedOutError` tells whether the outcome is unknown.
        """
        try:
            item = publishing.encode(self._settings, to, value, options)
            return await self._run(publishing.publish(self._session, item), timeout)
        except Exception:
            watch_task(publishing.handled.get())
            raise

    def publisher(self, **options: Unpack[PublisherOptions]) -> Publisher:
        """Creates a publisher, which does not wait for confirms."""
        self._session.check_open()
        publisher = Publisher(self._new_pool(options), self._publishers.discard)
        publisher._new_pool = lambda: self._new_pool(options)
        self._publishers.add(publisher)
        return publisher

    @contextlib.asynccontextmanager
    async def transaction(self, *, ack: Message | None = None) -> AsyncIterator[Transaction]:
        """Publishes the block's messages atomically, and with them acks a handler's message."""
        transaction = Transaction(self._settings, ack)
        yield transaction
        link = self._link_of(transaction._consumer)
        with tracked(ack or publishing.handled.get(), is_commit=True):
            await confirmed(ack)
            await link.run(transaction._commit(link.session), self._settings.timeout)

    def _link_of(self, consumer: object) -> Link:
        """A delivery can only be acknowledged on the connection that received it."""
        if isinstance(link := getattr(consumer, "inline_link", None), Link):
            return link
        links = (worker._link for worker in self._workers if worker._consumer is consumer)
        return next(links, self._link)

    async def request(
        self,
        to: str,
        value: object,
        *,
        timeout: Duration | None = None,
        **options: Unpack[PublishOptions],
    ) -> Message:
        """Publishes a message and waits for a handler to `reply` to it."""
        options = self._requester.options(options, self._limit(timeout))
        item = publishing.encode(self._settings, to, value, options)
        return await self._run(self._requester.request(item, options), timeout)

    async def reply(
        self, request: Message, value: object, **options: Unpack[PublishOptions]
    ) -> Confirm:
        """Publishes the reply to a request."""
        to, arguments = reply_arguments(request, options)
        return await self.publish(to, value, **arguments)

    # Consuming

    async def subscribe(self, source: str, *, key: str = "", buffer: int = 10_000) -> Subscription:
        """Receives the messages of a topic or exchange live: at most once, and without acks."""
        live = Live(self._session, source, key, integer(buffer, "buffer", 1))
        await self._run(live.start())
        subscription = Subscription(self._link, live)
        subscription._client = self
        return subscription

    def worker(self, source: str, **options: Unpack[WorkerOptions]) -> Callable[[Handler], Handler]:
        """Registers the decorated function as a handler, which `run` starts."""

        def register(handler: Handler) -> Handler:
            self._specs.append(self._spec(source, handler, options))
            return handler

        return register

    async def start_worker(
        self,
        source: str,
        handler: Callable[..., Awaitable[object]],
        **options: Unpack[WorkerOptions],
    ) -> Worker:
        """Starts a worker in the background, and returns once it has subscribed."""
        return await self._start(self._spec(source, handler, options))

    def _spec(self, source: str, handler: Callable[..., Any], options: WorkerOptions) -> WorkerSpec:
        if "processes" in options:
            raise ConfigError("courant.aio does not support processes: use courant.connect()")
        return super()._spec(source, handler, options)

    async def _start(self, spec: WorkerSpec) -> Worker:
        worker = Worker(self._new_consumer(spec), self._on_worker_end)
        self._workers.add(worker)
        await worker._start(self._settings.timeout)
        return worker

    def _on_worker_end(self, worker: Worker) -> None:
        self._workers.discard(worker)
        if self._is_running and (worker._consumer.error or not self._workers):
            self.stop()

    async def run(self, *, signals: bool = True) -> None:
        """Runs the workers until SIGTERM, SIGINT, `stop` or cancellation, and shuts them down.

        A second signal cancels the running handlers. If a worker fails, for example because its
        queue was deleted, the others are stopped and its error is raised. Pass `signals=False` if
        a framework handles the signals.
        """
        if not self._specs and not self._workers:
            raise ConfigError("there is no worker to run: decorate a handler with worker()")
        self._is_running = True
        workers = builtins.list(self._workers)
        with _on_signals(self._on_signal) if signals else contextlib.nullcontext():
            try:
                for spec in self._specs:
                    workers.append(await self._start(spec))
                await self._stop_requested.wait()
            finally:
                self.stop()
                await asyncio.gather(*(worker.stop() for worker in self._workers))
                self._is_running = False
                self._stop_requested.clear()
        for worker in workers:
            await worker.wait()

    def _on_signal(self) -> None:
        if self._stop_requested.is_set():
            for worker in self._workers:
                worker._begin_stop(cancel=True)
        self.stop()

    def stop(self) -> None:
        """Makes `run` shut down."""
        self._stop_requested.set()

    # Jobs

    async def job_status(self, id: str, queue: str | None = None) -> JobStatus:
        """Returns the state and history of a job.

        Here and in `cancel` and `result`, `id` is the ID that `publish` returned, or `key:KEY` for
        the newest job with that `dedup` key.
        """
        return await self._run(jobs.status(self._session, id, queue))

    async def cancel(self, id: str, queue: str | None = None) -> bool:
        """Removes a job and cancels its running handler. Returns False if no queue has the job."""
        return await self._run(jobs.cancel(self._session, id, queue))

    async def result(self, id: str, timeout: Duration | None = None) -> Message:
        """Waits for the result that the job's handler stores with `complete`.

        Raises `NoResultError` if the job has ended without one or is unknown, and `TimedOutError`
        after `timeout`, which does not cancel the job.
        """
        return await self._run(jobs.result(self._session, id, self._limit(timeout)), timeout)

    async def complete(
        self, message: Message, value: object, *, content_type: str | None = None
    ) -> None:
        """Acks a handler's message and stores a result of up to 1 MiB, in one transaction."""
        completion = jobs.encode(self._settings, message, value, content_type)
        link = self._link_of(message._consumer)
        completer = jobs.Completer(link.session, message, completion)
        with tracked(message, is_commit=True):
            await confirmed(message)
            while not completer.is_done:
                await link.run(completer.attempt(), self._settings.timeout)

    # Administration

    async def declare(
        self,
        target: str,
        *,
        subscriber: str | None = None,
        type: admin.ExchangeType | None = None,
        **settings: Unpack[QueueSettings],
    ) -> None:
        """Creates a queue, topic, subscriber or exchange, or verifies that it exists like this."""
        await self._run(admin.declare(self._session, target, subscriber, type, settings))

    async def configure(self, queue: str, **settings: Unpack[QueueSettings]) -> None:
        """Changes the settings of an existing queue. None resets a setting."""
        await self._run(admin.configure(self._session, queue, settings))

    async def bind(self, source: str, to: str, **rule: Unpack[admin.BindingRule]) -> None:
        """Routes messages from a topic or exchange to a queue or exchange."""
        await self._run(admin.bind(self._session, "bind", source, to, rule))

    async def unbind(self, source: str, to: str, **rule: Unpack[admin.BindingRule]) -> None:
        """Removes a binding."""
        await self._run(admin.bind(self._session, "unbind", source, to, rule))

    async def delete(
        self,
        target: str,
        *,
        subscriber: str | None = None,
        if_empty: bool = False,
        if_unused: bool = False,
    ) -> None:
        """Deletes a queue, topic, subscriber or exchange, with its messages."""
        await self._run(admin.delete(self._session, target, subscriber, if_empty, if_unused))

    async def purge(self, queue: str) -> int:
        """Deletes the ready and delayed messages of a queue, and returns their number."""
        return await self._run(admin.purge(self._session, queue))

    async def redrive(self, queue: str, *, cause: str | None = None) -> int:
        """Starts to return the dead letters in a queue to their origin. Returns their number."""
        return await self._run(admin.redrive(self._session, queue, cause))

    async def stats(self, queue: str) -> QueueStats:
        """Returns the counts and settings of a queue."""
        return await self._run(admin.stats(self._session, queue))

    async def explain(
        self, target: str, *, message_id: str | None = None, key: str | None = None
    ) -> builtins.list[Finding]:
        """Reports what a queue or message is waiting for, or where a key would be routed."""
        return await self._run(admin.explain(self._session, target, message_id, key))

    @overload
    async def list(self, what: Literal["queues"] = "queues") -> builtins.list[QueueStats]: ...
    @overload
    async def list(self, what: Literal["exchanges"]) -> builtins.list[ExchangeStats]: ...
    @overload
    async def list(
        self, what: Literal["bindings"], of: str | None = None
    ) -> builtins.list[Binding]: ...
    @overload
    async def list(
        self, what: admin.OtherList, of: str | None = None
    ) -> builtins.list[Mapping[str, Any]]: ...
    async def list(self, what: str = "queues", of: str | None = None) -> builtins.list[Any]:
        """Returns all objects of a kind, or only those that belong to the destination `of`."""
        return await self._run(admin.list_all(self._session, what, of))


@contextlib.contextmanager
def _on_signals(callback: Callable[[], object]) -> Iterator[None]:
    loop = asyncio.get_running_loop()
    with contextlib.ExitStack() as restore:
        # Signal handlers are only available in the main thread, and not on Windows.
        with contextlib.suppress(NotImplementedError, RuntimeError, ValueError):
            is_main = threading.current_thread() is threading.main_thread()
            for number in (signal.SIGTERM, signal.SIGINT) if is_main else ():
                restore.callback(_signals.save(number))
                loop.add_signal_handler(number, callback)
                restore.callback(loop.remove_signal_handler, number)
        yield
