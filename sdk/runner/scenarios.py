"""Provides each scenario with its broker, proxy and drivers, and cleans up after it."""

import asyncio
import contextlib
import functools
import itertools
import shutil
import socket
import time
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Awaitable, Callable
from pathlib import Path
from urllib.parse import quote

from .broker import PASSWORD, Broker, find_leader, prepare_cluster, secure_broker
from .driver import Driver
from .patterns import substitute
from .process import DEADLINE, CheckError, kill, spawn
from .provider import Provider, control
from .proxy import Proxy
from .sdks import DriverSpec
from .steps import Run, Step, expect, poll

TRACE_LINES = 40


class Stage:
    """The resources that all scenarios share."""

    def __init__(self, binary: Path, directory: Path, verbose: bool, alarm_ms: int) -> None:
        #: Waits until the drivers are built, and returns those that were built successfully.
        self.ready_drivers: Callable[[], Awaitable[list[DriverSpec]]]
        self._binary = binary
        self._directory = directory
        self._verbose = verbose
        self._numbers = itertools.count()
        self._cleanup = contextlib.AsyncExitStack()
        self._provider = Provider()
        self._shared: dict[str, Broker] = {}
        self._variables: dict[str, str | int] = {"password": quote(PASSWORD, safe="")}
        self._variables["alarm_ms"] = alarm_ms
        self._senders: dict[str, Driver] = {}
        self._senders_lock = asyncio.Lock()

    async def start(self, needs_provider: bool) -> None:
        if needs_provider:
            self._cleanup.push_async_callback(self._provider.close)
            await self._provider.start()
        secure, token, hashed = await secure_broker(self._binary, self._directory / "secure")
        plain = Broker(self._binary, self._directory / "shared", {})
        self._shared = {"shared": plain, "secure": secure}
        for broker in self._shared.values():
            self._cleanup.push_async_callback(broker.kill)
            await broker.start()
        # A bound socket that does not listen rejects connections, and keeps its port reserved.
        closed = self._cleanup.enter_context(socket.socket())
        closed.bind(("127.0.0.1", 0))
        self._variables.update(
            token=token,
            token_hash=hashed,
            certificates=str(secure.directory),
            closed=f"127.0.0.1:{closed.getsockname()[1]}",
        )

    async def close(self) -> None:
        await self._cleanup.aclose()

    async def start_service(self, spec: DriverSpec) -> None:
        process = await spawn(
            *("bash", "-c", spec.service),
            cwd=spec.sdk.directory,
            env=spec.env,
            stdin=PIPE,
            stdout=PIPE,
            stderr=None if self._verbose else DEVNULL,
        )

        async def stop() -> None:
            with contextlib.suppress(ProcessLookupError, asyncio.TimeoutError):
                process.terminate()
                await asyncio.wait_for(process.wait(), 3)
            await kill(process)

        self._cleanup.push_async_callback(stop)
        assert process.stdout
        line = await asyncio.wait_for(process.stdout.readline(), 4 * DEADLINE)
        if not line:
            raise CheckError(f"`{spec.service}` exited; run with -v to see why")
        spec.env["SERVICE"] = line.decode().strip()

    async def run(self, scenario: Step, spec: DriverSpec) -> None:
        """Runs a scenario. The error of a failure ends with the last lines of its trace."""
        lines: list[str] = []
        started = time.monotonic()

        def trace(line: str) -> None:
            lines.append(f"  {time.monotonic() - started:6.2f} {line[:600]}")
            if self._verbose:
                print(f"{spec.name} {scenario['name']}{lines[-1]}", flush=True)

        async with contextlib.AsyncExitStack() as cleanup:
            try:
                run = await self._prepare(scenario, spec, cleanup, trace)
                for step in scenario["steps"]:
                    await run.execute(step)
            except (CheckError, OSError, asyncio.TimeoutError) as error:
                shown = [str(error) or repr(error), *lines[-TRACE_LINES:]]
                raise CheckError("\n".join(shown)) from None

    async def _prepare(
        self,
        scenario: Step,
        spec: DriverSpec,
        cleanup: contextlib.AsyncExitStack,
        trace: Callable[[str], None],
    ) -> Run:
        name = f"{spec.name}-{next(self._numbers)}"
        directory = self._directory / name
        directory.mkdir()
        # Each broker preallocates about 100 MB.
        cleanup.callback(shutil.rmtree, directory, ignore_errors=True)
        issuer = f"{self._provider.url}/{name}"
        for action in scenario.get("provider", ()):
            await control(issuer, action)
        wanted = substitute(scenario.get("broker", "shared"), {**self._variables, "issuer": issuer})
        nodes = await self._brokers(wanted, directory, cleanup)
        proxies = [Proxy(functools.partial(_port, node, spec.listener)) for node in nodes]
        for proxy in proxies:
            cleanup.push_async_callback(proxy.close)
            await proxy.set_mode("up")
        address = ",".join(f"127.0.0.1:{proxy.port}" for proxy in proxies)
        variables: dict[str, str | int] = {
            **self._variables,
            "name": name,
            "issuer": issuer,
            "queue": f"queue:{name}",
            "topic": f"topic:{name}",
            "directory": str(directory),
            "twice_free_disk": f"{shutil.disk_usage(directory).free >> 19} MiB",
            "scheme": spec.schemes[0],
            "tls_scheme": spec.schemes[1],
            "address": address,
            "direct": f"127.0.0.1:{nodes[0].ports[spec.listener]}",
            "port": proxies[0].port,
            "port_text": str(proxies[0].port),
            "url": f"{spec.schemes[0]}://{address}",
        }
        ask_everyone = functools.partial(self._ask_everyone, scenario["name"], trace)
        run = Run(spec, directory, nodes, proxies[0], variables, trace, ask_everyone)

        async def close_drivers() -> None:
            await asyncio.gather(*(driver.close() for driver in run.drivers.values()))

        cleanup.push_async_callback(close_drivers)
        declare = f"DECLARE queue:{name} {scenario.get('settings', '')}"
        if len(nodes) == 1:
            await run.text(declare)
        else:
            # A cluster on a busy machine can hold another election at any time.
            await poll(lambda: run.text(declare), {"$length": 1})
        return run

    async def _brokers(
        self, wanted: str | Step, directory: Path, cleanup: contextlib.AsyncExitStack
    ) -> list[Broker]:
        if isinstance(wanted, dict):
            nodes = [Broker(self._binary, directory / "broker", wanted)]
            if "users" in wanted:
                nodes[0].login = {"token": self._variables["token"]}
        elif wanted == "cluster":
            nodes = await prepare_cluster(self._binary, directory)
        else:
            return [self._shared[wanted]]
        for node in nodes:
            cleanup.push_async_callback(node.kill)
            await node.start()
        if len(nodes) > 1:
            leader = await find_leader(nodes)
            nodes.sort(key=lambda node: node is not leader)
        return nodes

    async def _ask_everyone(
        self, scenario: str, trace: Callable[[str], None], command: Step
    ) -> list[str]:
        specs = [spec for spec in await self.ready_drivers() if not spec.skip_reason(scenario)]
        async with self._senders_lock:
            for spec in specs:
                trace(f"sender: {spec.name}")
                sender = self._senders.get(spec.name) or await self._start_sender(spec)
                sender.send(substitute(command, {"sender": spec.name}))
                expect(await sender.result(), {"ok": {"$not": None}})
        return [spec.name for spec in specs]

    async def _start_sender(self, spec: DriverSpec) -> Driver:
        sender = self._senders[spec.name] = await Driver.start(spec, {}, lambda _: None)
        self._cleanup.push_async_callback(sender.close)
        port = self._shared["shared"].ports[spec.listener]
        sender.send({"op": "connect", "url": f"{spec.schemes[0]}://127.0.0.1:{port}"})
        expect(await sender.result(), {"ok": {"$not": None}})
        return sender


def _port(broker: Broker, listener: str) -> int:
    """Returns a listener's port. A dead broker's port may belong to another process by now."""
    if not broker.is_running or not broker.ports:
        raise ConnectionRefusedError
    return broker.ports[listener]
