"""Follows the worker tutorial in a project in which a `package` command has installed an SDK."""

import asyncio
import os
import re
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Mapping
from pathlib import Path

from .process import DEADLINE, CheckError, kill, shell, spawn
from .sdks import ROOT
from .steps import expect, poll

PAGE = ROOT / "docs/getting-started/first-worker.md"
#: The section of each SDK that the page covers.
SECTIONS = {"python": "Python", "typescript": "Node.js", "go": "Go"}


def _section(title: str) -> str:
    return PAGE.read_text().split(f"\n## {title}\n")[1].split("\n## ")[0]


def _blocks(title: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", _section(title), re.DOTALL | re.MULTILINE)


def _words(output: str) -> list[list[str]]:
    """Returns the words of each line, without times, message IDs and the names of error types."""
    output = re.sub(r"\d{4}-\d\d-\d\dT[\d:.]+Z|\b\w+000\w{3}\b", "*", output)
    return [line.split() for line in re.sub(r"\w*Error: ", "", output).splitlines()]


async def follow(sdk: str, project: Path, package_env: Mapping[str, str]) -> None:
    """Runs the page's programs and commands, and compares their output with the page."""
    title, directory, programs = SECTIONS[sdk], project / "tutorial", project / "venv/bin"
    programs.mkdir(parents=True, exist_ok=True)
    (programs / "courant").symlink_to(package_env["COURANT_BIN"])
    path = f"{programs}{os.pathsep}{package_env['PATH']}"
    env = {**package_env, "PATH": path, "COURANT_SRC": str(ROOT), "PYTHONUNBUFFERED": "1"}
    saved = r"^Save the \w+ as `(.+?)`.*?^```\w+\n(.*?)^```"
    for name, source in re.findall(saved, _section(title), re.DOTALL | re.MULTILINE):
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(source)
    *commands, work = "".join(_blocks("Create the queue", "sh") + _blocks(title, "sh")).splitlines()
    await shell("\n".join(commands), directory, env)
    await _run_worker(work, directory, env)
    for block in _blocks("Check the result", "console"):
        command, shown = block.removeprefix("$ ").split("\n", 1)
        expect(_words(await shell(command, directory, env)), _words(shown))


async def _run_worker(command: str, directory: Path, env: Mapping[str, str]) -> None:
    expected = _blocks("Check the result", "text")[0].splitlines(keepends=True)
    worker = await spawn(
        *("bash", "-c", command),
        cwd=directory,
        env={**env, "GOTMPDIR": str(directory)},
        stdout=PIPE,
        stderr=DEVNULL,
    )
    try:
        assert worker.stdout
        lines = [await asyncio.wait_for(worker.stdout.readline(), 2 * DEADLINE) for _ in expected]
        # On a busy machine, a retry can overtake the first attempt of the next job.
        if sorted(line.decode() for line in lines) != sorted(expected):
            raise CheckError(f"`{command}` printed {lines}")
        listed = "courant dlq ls queue:emails"
        await poll(lambda: shell(listed, directory, env), {"$regex": "max-attempts"})
        await shell(re.findall(r"`(courant pub .*?)`", PAGE.read_text())[0], directory, env)
        line = await asyncio.wait_for(worker.stdout.readline(), DEADLINE)
        expect(line.decode(), "eve@example.com: attempt 1\n")
    finally:
        await kill(worker)
