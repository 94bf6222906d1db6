"""Starts processes in groups of their own, so that none outlives the runner."""

import asyncio
import contextlib
import os
import signal
from asyncio.subprocess import DEVNULL, PIPE, STDOUT, Process
from collections.abc import Mapping
from pathlib import Path
from typing import Any

#: The number of seconds that a scenario waits for any condition.
DEADLINE = 30.0
COMMAND_DEADLINE = 900.0


class CheckError(Exception):
    """A check or a scenario failed."""


def clean_environment() -> dict[str, str]:
    """Returns the environment without variables that configure a broker or a client."""
    kept = ("COURANT_RUST_DRIVER",)
    return {k: v for k, v in os.environ.items() if k in kept or not k.startswith("COURANT_")}


async def spawn(*command: str | Path, **options: Any) -> Process:
    """Starts a process group. A new session would defeat `nice`, because Linux schedules each
    session as one unit."""
    options["process_group"] = 0
    return await asyncio.create_subprocess_exec(*command, **options)


async def kill(process: Process) -> None:
    """Sends SIGKILL to a process and its children, and waits for it."""
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)
    # `wait` also waits for the pipes, which a detached grandchild can keep open.
    with contextlib.suppress(asyncio.TimeoutError):
        await asyncio.wait_for(process.wait(), 5)


async def shell(command: str, directory: Path, env: Mapping[str, str], nice: int = 0) -> str:
    """Runs a Bash command and returns its output."""
    process = await spawn(
        *("nice", "-n", str(nice), "bash", "-euo", "pipefail", "-c", command),
        cwd=directory,
        env=env,
        stdin=DEVNULL,
        stdout=PIPE,
        stderr=STDOUT,
    )
    try:
        output, _ = await asyncio.wait_for(process.communicate(), COMMAND_DEADLINE)
    except asyncio.TimeoutError:
        raise CheckError(f"`{command}` ran for more than {COMMAND_DEADLINE:.0f} s") from None
    finally:
        await kill(process)
    text = output.decode(errors="replace")
    if process.returncode:
        raise CheckError(f"`{command}` exited with {process.returncode}:\n{text[-8000:]}")
    return text
