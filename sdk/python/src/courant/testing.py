"""Starts a real broker for tests, lists and runs its jobs, and advances its clock."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import os
import re
import shutil
import subprocess
import tempfile
import threading
import time
import uuid
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from importlib import metadata
from pathlib import Path
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar, overload

from . import _inline, aio
from ._core import admin, envelope, publishing
from ._core import jobs as job_calls
from ._core.consumer import snooze_ms
from ._core.inline import NO_SUCH_QUEUE
from ._core.properties import HeaderValue
from ._core.publishing import DirectSender
from ._threaded.client import Client
from ._threaded.link import Link
from ._time import Duration, from_epoch, milliseconds
from .errors import (
    BrokerError,
    ConfigError,
    ConnectionFailedError,
    CourantError,
    DecodeError,
    NoResultError,
    TimedOutError,
)
from .message import Message, PublishOptions, received
from .options import WorkerOptions, integer

if TYPE_CHECKING:
    from typing_extensions import Unpack

_T = TypeVar("_T")
_AnyClient = TypeVar("_AnyClient", Client, aio.Client)
_Handler = Callable[..., object]

_START_SECONDS = 30


@dataclass(frozen=True)
class Job(Generic[_T]):
    """A job that waits in a queue."""

    #: The decoded payload.
    data: _T
    id: str
    headers: Mapping[str, HeaderValue]
    #: The number of failed attempts. A snooze does not count.
    attempts: int
    state: Literal["ready", "delayed"]
    #: When a delayed job becomes ready.
    due: datetime | None
    #: The raw payload and the other properties.
    message: Message = field(repr=False, compare=False)


@dataclass(frozen=True)
class Outcome:
    """How the job of `Broker.call` has ended."""

    state: Literal["acked", "rejected", "snoozed"]
    #: The result that the handler stored with `complete`, as `Client.result` returns it.
    result: Message | None = None
    #: The text of `Reject`.
    reason: str | None = None
    #: The duration of `Snooze`.
    delay: timedelta | None = None


def _default_binary() -> str:
    """Prefers the wheel's binary, which is on the PATH only in an activated environment."""
    for wheel in metadata.distributions(name="courant-server"):
        for file in wheel.files or ():
            if file.name == "courant" and (found := shutil.which(str(file.locate()))):
                return found
    return "courant"


class Broker:
    """A broker on a free loopback port, with a temporary data directory.

    The binary is the first of `binary`, `$COURANT_BIN`, the installed `courant-server` wheel and
    `courant` on the PATH. Use it in a `with` block, or call `close`.

    `arguments` are added to `courant serve`. They replace the default, `--test-mode`, so include
    that flag if you need `advance` or `deliver_twice`.

    The helpers, such as `jobs` and `run_all`, open their own connections. Pass them a `client` to
    use its login, namespace, codecs, tracer and worker defaults.
    """

    def __init__(self, *arguments: str, binary: str | os.PathLike[str] | None = None) -> None:
        name = os.fspath(binary or os.environ.get("COURANT_BIN") or _default_binary())
        if not (found := shutil.which(name)):
            raise ConfigError(f"cannot find {name}: install the broker, or set COURANT_BIN")
        self._binary = str(Path(found).resolve())
        # The caller's arguments can conflict with test mode.
        self._arguments = arguments or ("--test-mode",)
        self._directory = tempfile.TemporaryDirectory(prefix="courant-")
        self._process: subprocess.Popen[str] | None = None
        self._loop = _inline.PrivateLoop()
        #: The broker's native address, as HOST:PORT.
        self.address = "127.0.0.1:0"
        try:
            self.start()
        except BaseException:
            self.close()
            raise

    @property
    def url(self) -> str:
        """The URL to pass to `connect`."""
        return f"courant://{self.address}"

    def start(self) -> None:
        """Starts the broker again after `kill`, with the same port and data, unless it runs."""
        if self._process and self._process.poll() is None:
            return
        self.kill()
        log_path = Path(self._directory.name, "broker.log")
        given = {each.partition("=")[0].removesuffix("-address") for each in self._arguments}
        defaults = {"--data": "data", "--http": "off", "--amqp": "off", "--mqtt": "off"}
        flags = [f"{flag}={value}" for flag, value in defaults.items() if flag not in given]
        with log_path.open("w") as log:
            process = self._process = subprocess.Popen(
                [self._binary, "serve", "--native", self.address, *flags, *self._arguments],
                cwd=self._directory.name,
                env={k: v for k, v in os.environ.items() if not k.startswith("COURANT_")},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )
        watchdog = threading.Timer(_START_SECONDS, process.kill)
        watchdog.start()
        try:
            for line in process.stdout or ():
                if ready := re.match(r"native \w+ ready on (\S+)", line):
                    self.address = ready[1]
                    return
        finally:
            watchdog.cancel()
        self.kill()
        raise ConnectionFailedError(f"the broker did not start: {log_path.read_text().strip()}")

    def drain(self, queue: str, timeout: float = 30) -> None:
        """Waits until a queue is empty, and its dead letters have reached their destination."""
        deadline = time.monotonic() + timeout
        with Client(self.url) as client:
            # Only `bytes` counts a message that is being moved.
            while (it := client.stats(queue)).ready or it.delayed or it.unacked or it.bytes:
                if time.monotonic() > deadline:
                    causes = " ".join(finding.sentence for finding in client.explain(queue))
                    raise TimedOutError(f"{queue} is not empty after {timeout:g} s. {causes}")
                time.sleep(0.02)

    @overload
    def jobs(
        self, queue: str, type: type[_T], *, client: Client | aio.Client | None = None
    ) -> list[Job[_T]]: ...
    @overload
    def jobs(
        self, queue: str, type: Any = Any, *, client: Client | aio.Client | None = None
    ) -> list[Job[Any]]: ...
    def jobs(
        self, queue: str, type: Any = Any, *, client: Client | aio.Client | None = None
    ) -> list[Job[Any]]:
        """Returns the ready and delayed jobs of a queue, oldest first, without consuming them.

        Payloads are decoded as for a handler whose parameter has this `type`, or raise
        `DecodeError`. A queue that does not exist has no jobs.
        """
        own = self._client_like(client, Client)
        with contextlib.closing(Link(own._new_session(DirectSender()))) as link:
            return [_job(queue, item, message, type) for item, message in _waiting(link, queue)]

    def call(
        self,
        handler: _Handler,
        payload: object,
        *,
        publish: PublishOptions | None = None,
        client: Client | aio.Client | None = None,
        **options: Unpack[WorkerOptions],
    ) -> Outcome:
        """Runs a handler once with a real job, on a private queue that is deleted afterward.

        `publish` has the options of the job, whose delay is ignored. If the handler fails, this
        raises its exception. Inside a running event loop, an async handler needs `call_async`.
        """
        work = self._call(self._loop.wait, handler, payload, publish or {}, client, options)
        return _checked(_inline.run_blocking(work))

    async def call_async(
        self,
        handler: _Handler,
        payload: object,
        *,
        publish: PublishOptions | None = None,
        client: Client | aio.Client | None = None,
        **options: Unpack[WorkerOptions],
    ) -> Outcome:
        """Like `call`, but runs an async handler on the running event loop."""
        work = self._call(lambda it: it, handler, payload, publish or {}, client, options)
        return _checked(await work)

    def run_all(
        self,
        handlers: Mapping[str, _Handler],
        *,
        limit: int = 10_000,
        client: Client | aio.Client | None = None,
        **options: Unpack[WorkerOptions],
    ) -> int:
        """Runs the ready jobs of the queues on this thread, and returns their number.

        The queues take turns until none has a ready job, which includes the jobs that the handlers
        publish. At the first failure, this nacks the job as a worker would, and raises the
        handler's exception. It raises `CourantError` if a job is still ready after `limit` jobs.
        Inside a running event loop, async handlers need `run_all_async`.
        """
        work = self._run_all(self._loop.wait, handlers, limit, client, options)
        return _checked(_inline.run_blocking(work))

    async def run_all_async(
        self,
        handlers: Mapping[str, _Handler],
        *,
        limit: int = 10_000,
        client: Client | aio.Client | None = None,
        **options: Unpack[WorkerOptions],
    ) -> int:
        """Like `run_all`, but runs async handlers on the running event loop."""
        return _checked(await self._run_all(lambda it: it, handlers, limit, client, options))

    def advance(self, duration: Duration, *, client: Client | aio.Client | None = None) -> None:
        """Advances the broker's clock by a number of seconds or a `timedelta`.

        It returns after the delays, retry delays, TTLs and schedules that are due have run. It
        expires no lease. It raises `BrokerError` unless the broker is in test mode.
        """
        self._admin(client, "advance_clock", ms=milliseconds(duration, "duration"))

    def deliver_twice(
        self, enabled: bool = True, *, client: Client | aio.Client | None = None
    ) -> None:
        """Sets whether the broker delivers each job again after its first ack, until a restart.

        An ack in a transaction, such as `complete`, is final. This raises `BrokerError` unless the
        broker is in test mode.
        """
        self._admin(client, "deliver_twice", enabled=enabled)

    def _admin(self, model: Client | aio.Client | None, op: str, **fields: object) -> None:
        own = self._client_like(model, Client)
        with contextlib.closing(Link(own._new_session(DirectSender()))) as link:
            session, timeout = link.session, link.session.settings.timeout
            link.run(session.connect(), timeout)
            link.run(admin.call(session, op, **fields), timeout)

    def _client_like(self, model: Client | aio.Client | None, cls: type[_AnyClient]) -> _AnyClient:
        """Returns a client for this broker, with the other settings of `model`."""
        client = cls(self.url)
        if model:
            client.config = model.config
            client._settings = replace(model._settings, addresses=client._settings.addresses)
            source = model._settings.token_source
            if cls is Client and inspect.iscoroutinefunction(source):
                # A blocking connection calls its token source on a thread of its own.
                login = model._settings.login | {"token": lambda: asyncio.run(source())}
                client._settings = replace(client._settings, login=login)
        return client

    @contextlib.asynccontextmanager
    async def _runner(
        self,
        wait: _inline.Wait,
        source: str,
        handler: _Handler,
        model: Client | aio.Client | None,
        options: WorkerOptions,
    ) -> AsyncIterator[_inline.Runner]:
        runner: _inline.Runner
        if _inline.is_async(handler) or isinstance(model, aio.Client):
            aio_client = self._client_like(model, aio.Client)
            spec = aio_client._spec(source, handler, options)
            runner = _inline.AsyncRunner(aio_client, spec, wait)
        else:
            client = self._client_like(model, Client)
            runner = _inline.BlockingRunner(client, client._spec(source, handler, options))
        await runner.open()
        try:
            await runner.run(runner.session.connect())
            try:
                yield runner
            finally:
                await runner.run(runner.consumer.synced())
        finally:
            await runner.close()

    async def _call(
        self,
        wait: _inline.Wait,
        handler: _Handler,
        payload: object,
        publish: PublishOptions,
        client: Client | aio.Client | None,
        options: WorkerOptions,
    ) -> Outcome | BaseException:
        queue = f"queue:call-{uuid.uuid4().hex}"
        async with self._runner(wait, queue, handler, client, options) as runner:
            session = runner.session
            undelayed = {**publish, "delay": None, "deliver_at": None}
            item = publishing.encode(runner.settings, queue, payload, undelayed)
            await runner.run(admin.declare(session, queue, None, None, {}))
            try:
                await runner.run(publishing.publish(session, item))
                if not (message := await runner.run(runner.consumer.fetch())):
                    raise CourantError("the broker did not deliver the job: check its ttl")
                failure = await runner.handle(message)
                return await _outcome(runner, message) if failure is None else failure
            finally:
                # An error here would hide that of the handler.
                with contextlib.suppress(CourantError):
                    for name in (queue, f"{queue}/results", f"{queue}/dead"):
                        with contextlib.suppress(BrokerError):
                            await runner.run(admin.delete(session, name, None, False, False))

    async def _run_all(
        self,
        wait: _inline.Wait,
        handlers: Mapping[str, _Handler],
        limit: int,
        client: Client | aio.Client | None,
        options: WorkerOptions,
    ) -> int | BaseException:
        integer(limit, "limit", 1)
        async with contextlib.AsyncExitStack() as stack:
            runners = {
                queue: await stack.enter_async_context(
                    self._runner(wait, queue, handler, client, options)
                )
                for queue, handler in handlers.items()
            }
            count, count_before = 0, -1
            while count > count_before:
                count_before = count
                for queue, runner in runners.items():
                    if not (message := await runner.run(runner.consumer.fetch())):
                        continue
                    if count == limit:
                        raise CourantError(
                            f"{queue} still has a ready job, but run_all has reached its limit of "
                            f"{limit:,}: check for a handler that always publishes another job "
                            "or snoozes without a delay, or raise limit"
                        )
                    count += 1
                    if (failure := await runner.handle(message)) is not None:
                        return failure
            return count

    def kill(self) -> None:
        """Kills the broker, as in a crash."""
        if self._process:
            with self._process as process:
                process.kill()
            self._process = None

    def close(self) -> None:
        """Kills the broker and deletes its temporary directory."""
        try:
            self._loop.close()
        finally:
            self.kill()
            self._directory.cleanup()

    def __enter__(self) -> Broker:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _checked(result: _T | BaseException) -> _T:
    """Raises a handler's exception outside the coroutines, which would replace a StopIteration."""
    if isinstance(result, BaseException):
        raise result
    return result


async def _outcome(runner: _inline.Runner, message: Message) -> Outcome:
    if message._is_committed:
        with contextlib.suppress(NoResultError):
            poll = job_calls.result(runner.session, message.id or "", runner.settings.timeout)
            return Outcome("acked", result=await runner.run(poll))
    elif (raised := runner.consumer.raised) is not None:
        if (delay := snooze_ms(raised)) is None:
            return Outcome("rejected", reason=str(raised))
        return Outcome("snoozed", delay=timedelta(milliseconds=delay))
    return Outcome("acked")


def _waiting(link: Link, queue: str) -> Iterator[tuple[admin.Answer, Message]]:
    """Lists with `offset`, which returns one message with up to 1 MiB of its payload."""
    admin.queue_name(queue)
    session, settings = link.session, link.session.settings
    link.run(session.connect(), settings.timeout)
    cursor, partial_id, payload = None, None, b""
    while True:
        request = {"what": "messages", "of": queue, "after": cursor, "offset": len(payload)}
        try:
            page = link.run(admin.call(session, "list", **request), settings.timeout)
        except BrokerError as error:
            if error.number == NO_SUCH_QUEUE:
                return
            raise
        item = next(iter(page["items"]), None)
        if payload and (not item or item["id"] != partial_id):
            # The message has left the queue between two of its parts.
            payload = b""
            continue
        if item and item["state"] in ("ready", "delayed"):
            block, part = envelope.from_fields(item["message"])
            partial_id, payload = item["id"], payload + part
            if part and len(payload) < item["bytes"]:
                continue
            yield item, received((0, b"", 1, b"", block, payload), settings.codecs)
        if (cursor := page.get("next")) is None:
            return
        payload = b""


def _job(queue: str, item: admin.Answer, message: Message, type: Any) -> Job[Any]:
    try:
        data = message.data_as(type)
    except DecodeError as error:
        raise DecodeError(f"cannot decode job {item['id']} of {queue}: {error}") from error
    due = from_epoch(item["until"]) if item["state"] == "delayed" else None
    return Job(data, item["id"], message.headers, item["failed"], item["state"], due, message)
