"""The blocking client."""

from __future__ import annotations

import builtins
import contextlib
import inspect
import os
import queue
import signal
import threading
import weakref
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Literal, TypeVar, overload

from .. import _signals
from .._core import admin, jobs, outputs, publishing
from .._core.base import BaseClient
from .._core.calls import Flow
from .._core.consumer import WorkerSpec
from .._core.lifetime import Members
from .._core.live import Live, reply_arguments
from .._core.transaction import Transaction
from .._time import Duration
from ..config import Config
from ..errors import ConfigError
from ..message import Confirm, Message, PublishOptions
from ..options import ClientOptions, PublisherOptions, WorkerOptions, integer
from ..settings import QueueSettings
from ..stats import Binding, ExchangeStats, Finding, JobStatus, QueueStats
from .link import Link, fork_aware
from .publisher import Publisher
from .subscription import Subscription
from .worker import Worker

if TYPE_CHECKING:
    from typing_extensions import Unpack

T = TypeVar("T")
Handler = TypeVar("Handler", bound=Callable[..., object])


def connect(url: str | None = None, **options: Unpack[ClientOptions]) -> Client:
    """Connects to `url`, or else to `$COURANT_URL`, `$COURANT_ADDR` or the local broker."""
    return Client(url, **options).connect()


def from_config(path: str | os.PathLike[str], **options: Unpack[ClientOptions]) -> Client:
    """Connects with the settings in a JSON file. The options take precedence over it."""
    config = Config.read(path)
    client = Client(config.url, **config.client | options)
    client.config = config
    return client.connect()


class Client(BaseClient):
    """A connection that renews itself. Threads can share it, and it reconnects after `fork`.

    `courant.connect` creates a client and verifies the login. The constructor does no I/O, and
    leaves connecting to the first call.
    """

    def __init__(self, url: str | None = None, **options: Unpack[ClientOptions]) -> None:
        if inspect.iscoroutinefunction(options.get("token_source")):
            raise ConfigError("token_source is async: use a plain function, or courant.aio")
        super().__init__(url, options)
        self._publishers: Members[Publisher] = Members()
        self._is_closed = False
        self._open()
        fork_aware.add(self)

    def _open(self) -> None:
        self._link = Link(self._session)
        weakref.finalize(self, self._link.abandon).atexit = False
        self._workers: set[Worker] = set()
        self._is_running = False
        #: Wakes `run`. Unlike an Event, this kind of queue is safe to use in a signal handler.
        self._events: queue.SimpleQueue[Worker | Literal["stop", "signal"]] = queue.SimpleQueue()

    def _after_fork(self) -> None:
        if not self._is_closed:
            self._new_main_session()
            self._open()

    def _run(self, flow: Flow[T], timeout: Duration | None = None) -> T:
        return self._link.run(flow, self._limit(timeout))

    def connect(self) -> Client:
        """Waits for the login. It fails, and closes the client, if no address is reachable."""
        try:
            self._run(self._session.connect())
        except BaseException:
            self.close()
            raise
        return self

    def close(self) -> None:
        """Stops the workers, flushes and closes the publishers, and disconnects."""
        self.stop()
        with contextlib.ExitStack() as steps:
            steps.callback(self._disconnect)
            for publisher in self._publishers.list():
                steps.callback(publisher.close)
            for worker in builtins.list(self._workers):
                worker._begin_stop()
                steps.callback(worker.stop)

    def _disconnect(self) -> None:
        self._is_closed = True
        self._link.close()
        with self._link.lock:
            self._requester.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # Publishing

    def publish(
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
        item = publishing.encode(self._settings, to, value, options)
        return self._run(publishing.publish(self._session, item), timeout)

    def publisher(self, **options: Unpack[PublisherOptions]) -> Publisher:
        """Creates a publisher, which does not wait for confirms."""
        self._session.check_open()
        publisher = Publisher(lambda: self._new_pool(options), self._publishers.discard)
        self._publishers.add(publisher)
        return publisher

    @contextlib.contextmanager
    def transaction(self, *, ack: Message | None = None) -> Iterator[Transaction]:
        """Publishes the block's messages atomically, and with them acks a handler's message."""
        transaction = Transaction(self._settings, ack)
        yield transaction
        outputs.wait(ack)
        link = self._link_of(transaction._consumer)
        link.run(transaction._commit(link.session), self._settings.timeout)

    def _link_of(self, consumer: object) -> Link:
        """A delivery can only be acknowledged on the connection that received it."""
        if isinstance(link := getattr(consumer, "inline_link", None), Link):
            return link
        links = (worker._link for worker in self._workers.copy() if worker._consumer is consumer)
        return next(links, self._link)

    def request(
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
        return self._run(self._requester.request(item, options), timeout)

    def reply(self, request: Message, value: object, **options: Unpack[PublishOptions]) -> Confirm:
        """Publishes the reply to a request."""
        to, arguments = reply_arguments(request, options)
        return self.publish(to, value, **arguments)

    # Consuming

    def subscribe(self, source: str, *, key: str = "", buffer: int = 10_000) -> Subscription:
        """Receives the messages of a topic or exchange live: at most once, and without acks."""
        live = Live(self._session, source, key, integer(buffer, "buffer", 1))
        self._run(live.start())
        subscription = Subscription(self._link, live)
        subscription._client = self
        return subscription

    def worker(self, source: str, **options: Unpack[WorkerOptions]) -> Callable[[Handler], Handler]:
        """Registers the decorated function as a handler, which `run` starts."""

        def register(handler: Handler) -> Handler:
            self._specs.append(self._spec(source, _blocking(handler), options))
            return handler

        return register

    def start_worker(
        self, source: str, handler: Callable[..., object], **options: Unpack[WorkerOptions]
    ) -> Worker:
        """Starts a worker in the background, and returns once it has subscribed."""
        return self._start(self._new_worker(self._spec(source, _blocking(handler), options)))

    def _new_worker(self, spec: WorkerSpec) -> Worker:
        consumer = self._new_consumer(spec)
        if not spec.processes:
            return Worker(consumer, self._on_worker_end)
        from .processes.worker import ProcessWorker  # noqa: PLC0415 - It requires POSIX.

        return ProcessWorker(
            consumer, self._on_worker_end, lambda: not self._events.empty(), self.stop
        )

    def _start_registered(self) -> builtins.list[Worker]:
        """Creates all workers first, so that none forks while the handlers of another run."""
        unstarted: builtins.list[Worker] = []
        started = []
        try:
            unstarted.extend(map(self._new_worker, self._specs))
            while unstarted:
                started.append(self._start(unstarted.pop(0)))
        finally:
            for worker in unstarted:
                worker._release()
        return started

    def _start(self, worker: Worker) -> Worker:
        self._workers.add(worker)
        worker._start(self._settings.timeout)
        return worker

    def _on_worker_end(self, worker: Worker) -> None:
        self._workers.discard(worker)
        if self._is_running:
            self._events.put(worker)

    def run(self) -> None:
        """Runs the workers until SIGTERM, SIGINT or `stop`, and then shuts them down.

        A second signal cancels the running handlers. If a worker fails, for example because its
        queue was deleted, the others are stopped and its error is raised.
        """
        if not self._specs and not self._workers:
            raise ConfigError("there is no worker to run: decorate a handler with worker()")
        events, self._is_running = self._events, True
        workers = builtins.list(self._workers)
        with _on_signals(lambda: events.put("signal")):
            try:
                workers += self._start_registered()
                while self._workers:
                    event = _next_event(events)
                    if not isinstance(event, Worker) or event._consumer.error:
                        break
            finally:
                cancel = False
                while remaining := self._workers.copy():
                    for worker in remaining:
                        worker._begin_stop(cancel=cancel)
                    cancel = _next_event(events) == "signal"
                self._events, self._is_running = queue.SimpleQueue(), False
        for worker in workers:
            worker.wait()

    def stop(self) -> None:
        """Makes `run` shut down. Any thread, handler or signal handler can call this."""
        self._events.put("stop")

    # Jobs

    def job_status(self, id: str, queue: str | None = None) -> JobStatus:
        """Returns the state and history of a job.

        Here and in `cancel` and `result`, `id` is the ID that `publish` returned, or `key:KEY` for
        the newest job with that `dedup` key.
        """
        return self._run(jobs.status(self._session, id, queue))

    def cancel(self, id: str, queue: str | None = None) -> bool:
        """Removes a job and cancels its running handler. Returns False if no queue has the job."""
        return self._run(jobs.cancel(self._session, id, queue))

    def result(self, id: str, timeout: Duration | None = None) -> Message:
        """Waits for the result that the job's handler stores with `complete`.

        Raises `NoResultError` if the job has ended without one or is unknown, and `TimedOutError`
        after `timeout`, which does not cancel the job.
        """
        return self._run(jobs.result(self._session, id, self._limit(timeout)), timeout)

    def complete(self, message: Message, value: object, *, content_type: str | None = None) -> None:
        """Acks a handler's message and stores a result of up to 1 MiB, in one transaction."""
        completion = jobs.encode(self._settings, message, value, content_type)
        outputs.wait(message)
        if message._complete_in_parent:
            message._complete_in_parent(message, completion)
            return
        link = self._link_of(message._consumer)
        completer = jobs.Completer(link.session, message, completion)
        while not completer.is_done:
            link.run(completer.attempt(), self._settings.timeout)

    # Administration

    def declare(
        self,
        target: str,
        *,
        subscriber: str | None = None,
        type: admin.ExchangeType | None = None,
        **settings: Unpack[QueueSettings],
    ) -> None:
        """Creates a queue, topic, subscriber or exchange, or verifies that it exists like this."""
        self._run(admin.declare(self._session, target, subscriber, type, settings))

    def configure(self, queue: str, **settings: Unpack[QueueSettings]) -> None:
        """Changes the settings of an existing queue. None resets a setting."""
        self._run(admin.configure(self._session, queue, settings))

    def bind(self, source: str, to: str, **rule: Unpack[admin.BindingRule]) -> None:
        """Routes messages from a topic or exchange to a queue or exchange."""
        self._run(admin.bind(self._session, "bind", source, to, rule))

    def unbind(self, source: str, to: str, **rule: Unpack[admin.BindingRule]) -> None:
        """Removes a binding."""
        self._run(admin.bind(self._session, "unbind", source, to, rule))

    def delete(
        self,
        target: str,
        *,
        subscriber: str | None = None,
        if_empty: bool = False,
        if_unused: bool = False,
    ) -> None:
        """Deletes a queue, topic, subscriber or exchange, with its messages."""
        self._run(admin.delete(self._session, target, subscriber, if_empty, if_unused))

    def purge(self, queue: str) -> int:
        """Deletes the ready and delayed messages of a queue, and returns their number."""
        return self._run(admin.purge(self._session, queue))

    def redrive(self, queue: str, *, cause: str | None = None) -> int:
        """Starts to return the dead letters in a queue to their origin. Returns their number."""
        return self._run(admin.redrive(self._session, queue, cause))

    def stats(self, queue: str) -> QueueStats:
        """Returns the counts and settings of a queue."""
        return self._run(admin.stats(self._session, queue))

    def explain(
        self, target: str, *, message_id: str | None = None, key: str | None = None
    ) -> builtins.list[Finding]:
        """Reports what a queue or message is waiting for, or where a key would be routed."""
        return self._run(admin.explain(self._session, target, message_id, key))

    @overload
    def list(self, what: Literal["queues"] = "queues") -> builtins.list[QueueStats]: ...
    @overload
    def list(self, what: Literal["exchanges"]) -> builtins.list[ExchangeStats]: ...
    @overload
    def list(self, what: Literal["bindings"], of: str | None = None) -> builtins.list[Binding]: ...
    @overload
    def list(
        self, what: admin.OtherList, of: str | None = None
    ) -> builtins.list[Mapping[str, Any]]: ...
    def list(self, what: str = "queues", of: str | None = None) -> builtins.list[Any]:
        """Returns all objects of a kind, or only those that belong to the destination `of`."""
        return self._run(admin.list_all(self._session, what, of))


def _blocking(handler: Handler) -> Handler:
    if inspect.iscoroutinefunction(handler):
        raise ConfigError(f"the handler {handler.__name__} is async: use courant.aio.connect()")
    return handler


def _next_event(events: queue.SimpleQueue[T]) -> T:
    # Python runs signal handlers only in the main thread, and does not wake it for a signal that
    # another thread receives or that arrives just before the wait.
    while True:
        with contextlib.suppress(queue.Empty):
            return events.get(timeout=0.2)


@contextlib.contextmanager
def _on_signals(callback: Callable[[], object]) -> Iterator[None]:
    with contextlib.ExitStack() as restore:
        if threading.current_thread() is threading.main_thread():
            for number in (signal.SIGTERM, signal.SIGINT):
                restore.callback(_signals.save(number))
                signal.signal(number, lambda *_: callback())
        yield
