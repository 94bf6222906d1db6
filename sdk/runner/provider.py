"""Runs the identity provider of `tests/clients/provider.mjs`, which describes its paths."""

import asyncio
import json
import shutil
import urllib.request
from asyncio.subprocess import DEVNULL, PIPE, Process
from typing import Any

from .process import DEADLINE, CheckError, clean_environment, kill, shell, spawn
from .sdks import ROOT

PACKAGE = "oauth2-mock-server@9.4.0"


class Provider:
    """One process, in which each scenario has its own issuer."""

    def __init__(self) -> None:
        self.url = ""
        self._process: Process | None = None

    async def start(self) -> None:
        directory, env = ROOT / "target/sdk/provider", clean_environment()
        directory.mkdir(parents=True, exist_ok=True)
        stamp = directory / "installed.txt"
        if not stamp.exists() or stamp.read_text() != PACKAGE:
            (directory / "package.json").write_text('{"private": true}')
            install = f"npm install --silent --ignore-scripts --no-audit {PACKAGE}"
            await shell(install, directory, env)
            stamp.write_text(PACKAGE)
        program = shutil.copy(ROOT / "tests/clients/provider.mjs", directory)
        self._process = await spawn("node", program, env=env, stdin=DEVNULL, stdout=PIPE)
        assert self._process.stdout
        line = await asyncio.wait_for(self._process.stdout.readline(), DEADLINE)
        if not line:
            raise CheckError("the identity provider did not start")
        self.url = line.decode().strip()

    async def close(self) -> None:
        if self._process:
            await kill(self._process)


async def control(issuer: str, action: str = "") -> Any:
    """Applies an action to an issuer, and returns its counters."""

    def request() -> Any:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"{issuer}/control?{action}", timeout=DEADLINE) as response:
            return json.load(response)

    return await asyncio.to_thread(request)
