import contextlib
import itertools
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import courant
from courant.testing import Broker

DEADLINE = 30
_numbers = itertools.count()


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.01)


@contextlib.contextmanager
def program(source: str, url: str, *arguments: str) -> Iterator["subprocess.Popen[str]"]:
    """Runs Python code, and ends it and its children afterward."""
    env = os.environ | {"COURANT_URL": url, "PYTHONPATH": str(Path(courant.__file__).parents[1])}
    command = [sys.executable, "-uc", source, *arguments]
    with subprocess.Popen(
        command, env=env, stdout=subprocess.PIPE, text=True, start_new_session=True
    ) as process:
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@pytest.fixture(scope="session")
def broker() -> Iterator[Broker]:
    with Broker() as started:
        yield started


@pytest.fixture
def app(broker: Broker) -> Iterator[courant.Client]:
    with courant.connect(broker.url) as client:
        yield client


@pytest.fixture
def queue(app: courant.Client) -> str:
    name = f"queue:q{next(_numbers)}"
    app.declare(name, max_attempts=3)
    return name
