"""Runs a standalone broker on loopback, with an administrator and a given configuration."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pika

ADMIN, PASSWORD = "root", "the password of root"
LISTENERS = ("native", "amqp", "mqtt", "http")


class Broker:
    """The process and its ports. Use `running` to create one."""

    def __init__(self, binary: str, directory: Path) -> None:
        self._binary = binary
        self._directory = directory
        self._process: subprocess.Popen[str] | None = None
        self.ports: dict[str, int] = {}

    def restart(self) -> None:
        """Starts the broker with the same data, on new ports."""
        self.kill()
        command = [self._binary, "serve", "--config", "courant.toml", "--data", "data"]
        for name in LISTENERS:
            command += [f"--{name}", "127.0.0.1:0"]
        env = {name: value for name, value in os.environ.items() if not name.startswith("COURANT_")}
        env |= {"COURANT_ADMIN_USER": ADMIN, "COURANT_ADMIN_PASSWORD": PASSWORD}
        self._process = subprocess.Popen(
            [*command, "--log", "error"],
            cwd=self._directory,
            env=env,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.ports = {}
        for line in self._process.stdout or ():
            if ready := re.match(r"(\w+) \w+ ready on [\d.]+:(\d+)", line):
                self.ports[ready[1]] = int(ready[2])
            if self.ports.keys() >= set(LISTENERS):
                return
        raise SystemExit("the broker did not start")

    def kill(self) -> None:
        if self._process:
            self._process.kill()
            self._process.communicate()
            self._process = None

    def pika(self, user: str, password: str, virtual_host: str = "/") -> Any:
        """Returns a connection of pika."""
        credentials = pika.PlainCredentials(user, password)
        return pika.BlockingConnection(
            pika.ConnectionParameters("127.0.0.1", self.ports["amqp"], virtual_host, credentials)
        )


@contextlib.contextmanager
def running(binary: str, config: str = "") -> Iterator[Broker]:
    """Starts a broker in a temporary directory, and kills it afterward."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "courant.toml").write_text(f"audit.file = 'audit.log'\n{config}")
        broker = Broker(binary, Path(directory))
        try:
            broker.restart()
            yield broker
        finally:
            broker.kill()
