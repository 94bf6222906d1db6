"""Talks to one driver process."""

import asyncio
import contextlib
import json
import os
import signal
import time
from asyncio.subprocess import PIPE, Process
from collections import deque
from collections.abc import Callable, Mapping
from typing import Any

from .process import DEADLINE, CheckError, kill, spawn
from .sdks import DriverSpec


class Driver:
    """Sends commands to a driver, and collects its results and events."""

    def __init__(self, process: Process, trace: Callable[[str], None]) -> None:
        self.events: list[dict[str, Any]] = []
        self.results: deque[dict[str, Any]] = deque()
        self._process = process
        self._trace = trace
        self._changed = asyncio.Event()
        self._ending = ""
        self._readers = asyncio.gather(self._read_stdout(), self._read_stderr())

    @classmethod
    async def start(
        cls, spec: DriverSpec, env: Mapping[str, str], trace: Callable[[str], None]
    ) -> "Driver":
        process = await spawn(
            *("bash", "-c", spec.run),
            cwd=spec.sdk.directory,
            env={**spec.env, **env},
            stdin=PIPE,
            stdout=PIPE,
            stderr=PIPE,
            limit=1 << 24,
        )
        return cls(process, trace)

    @property
    def has_exited(self) -> bool:
        return self._process.returncode is not None

    def send(self, command: Mapping[str, Any]) -> None:
        assert self._process.stdin
        line = json.dumps(command, separators=(",", ":"))
        self._trace(f"> {line}")
        self._process.stdin.write(f"{line}\n".encode())

    async def result(self) -> dict[str, Any]:
        await self.wait_until(lambda: bool(self.results), "a result")
        return self.results.popleft()

    async def wait_until(self, condition: Callable[[], bool], what: str) -> None:
        async def wait() -> None:
            while not condition():
                if self._ending:
                    raise CheckError(f"the driver {self._ending}, but {what} was expected")
                self._changed.clear()
                await self._changed.wait()

        try:
            await asyncio.wait_for(wait(), DEADLINE)
        except asyncio.TimeoutError:
            raise CheckError(f"timed out waiting for {what}") from None

    def send_signal(self, name: str) -> None:
        self._trace(name)
        with contextlib.suppress(ProcessLookupError):
            self._process.send_signal(signal.Signals[name])

    async def wait_until_stopped(self) -> None:
        """Waits for SIGSTOP to take effect. Other threads keep running until one receives it."""
        deadline = time.monotonic() + DEADLINE
        while not os.waitpid(self._process.pid, os.WUNTRACED | os.WNOHANG)[0]:
            if time.monotonic() > deadline:
                raise CheckError("timed out waiting for the driver to stop")
            await asyncio.sleep(0.01)

    async def kill(self) -> None:
        await kill(self._process)
        self._readers.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._readers

    async def close(self) -> None:
        """Ends the input, which lets the driver clean up, and then kills what is left."""
        assert self._process.stdin
        self._process.stdin.close()
        try:
            with contextlib.suppress(asyncio.TimeoutError):
                await asyncio.wait_for(self._process.wait(), 2)
        finally:
            await self.kill()

    async def _read_stdout(self) -> None:
        assert self._process.stdout
        async for raw in self._process.stdout:
            line = raw.decode(errors="replace").rstrip()
            self._trace(f"< {line}")
            try:
                parsed = dict(json.loads(line))
            except (ValueError, TypeError):
                self._ending = "wrote a line that is not a JSON object"
            else:
                (self.events if "event" in parsed else self.results).append(parsed)
            self._changed.set()
        self._ending = "exited"
        self._changed.set()

    async def _read_stderr(self) -> None:
        assert self._process.stderr
        async for raw in self._process.stderr:
            self._trace(f"! {raw.decode(errors='replace').rstrip()}")
