"""How the test broker finds its binary, and when it regards a queue as drained."""

import asyncio
import os
import sys
from pathlib import Path

import pytest
from conftest import DEADLINE, wait_for

import courant
import courant.aio
from courant.errors import BrokerError, ConfigError, ConnectionFailedError, TimedOutError
from courant.testing import Broker


def program(directory: Path) -> Path:
    """Writes a `courant` that prints the name of its directory and exits."""
    directory.mkdir()
    path = directory / "courant"
    path.write_text(f"#!/bin/sh\necho 'ran {directory.name}' >&2\n")
    path.chmod(0o755)
    return path


def test_search_order(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    site = tmp_path / "lib/python3/site-packages"
    monkeypatch.delenv("COURANT_BIN", raising=False)
    monkeypatch.setenv("PATH", str(tmp_path / "path"))
    monkeypatch.setattr(sys, "path", [os.path.dirname(os.__file__)])
    with pytest.raises(ConfigError, match="cannot find courant"):
        Broker()

    program(tmp_path / "path")
    with pytest.raises(ConnectionFailedError, match="ran path"):
        Broker()

    # The wheel is installed in a virtual environment that is not activated.
    program(tmp_path / "bin")
    installed = site / "courant_server-0.5.0.dist-info"
    installed.mkdir(parents=True)
    (installed / "RECORD").write_text("../../../bin/courant-server,,\n../../../bin/courant,,\n")
    sys.path.insert(0, str(site))
    with pytest.raises(ConnectionFailedError, match="ran bin"):
        Broker()

    monkeypatch.setenv("COURANT_BIN", str(program(tmp_path / "variable")))
    with pytest.raises(ConnectionFailedError, match="ran variable"):
        Broker()
    with pytest.raises(ConnectionFailedError, match="ran argument"):
        Broker(binary=program(tmp_path / "argument"))


def test_drain_waits_for_a_dead_letter(broker: Broker, app: courant.Client, queue: str) -> None:
    app.declare(f"{queue}/dead", max_length=1)
    app.publish(f"{queue}/dead", "takes the only place")
    app.publish(queue, "fails")
    rejected: list[object] = []

    def reject(message: courant.Message) -> None:
        rejected.append(message.id)
        raise courant.Reject("invalid")

    with app.start_worker(queue, reject):
        wait_for(lambda: rejected)
    with pytest.raises(TimedOutError, match="is not empty"):
        broker.drain(queue, 0.5)
    app.purge(f"{queue}/dead")
    broker.drain(queue, DEADLINE)
    assert app.stats(f"{queue}/dead").ready == 1


def test_arguments_replace_the_defaults(tmp_path: Path) -> None:
    with Broker("--data", str(tmp_path), "--http-address=127.0.0.1:0") as broker:
        process = broker._process
        broker.start()
        assert broker._process is process
    assert list(tmp_path.iterdir())


def test_async_code_can_use_the_blocking_helpers() -> None:
    async def token() -> str:
        return "wrong"

    async def handler(_: object) -> None:
        pass

    async def close() -> None:
        broker.close()

    with Broker() as broker:
        with pytest.raises(BrokerError, match="bad-credentials"):
            broker.jobs("queue:q", client=courant.aio.Client(broker.url, token_source=token))
        broker.call(handler, b"")
        asyncio.run(close())
