"""Runs brokers and clusters, and inspects them over the text protocol."""

import asyncio
import json
import random
import re
import signal
import socket
import time
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from .process import DEADLINE, CheckError, clean_environment, kill, shell, spawn

Fields = dict[str, Any]

BASE_CONFIG = {
    "drain": "0ms",
    "log.level": "warn",
    "native.address": "127.0.0.1:0",
    "http.address": "127.0.0.1:0",
    "http.origins": ["*"],
    "amqp.address": "off",
    "mqtt.address": "off",
}
PASSWORD = "p@ss:w/rd"
CERTIFICATES = """
new() { name=$1; shift; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
    -days 2 -subj "/CN=$name" -keyout "$name-key.pem" -out "$name.pem" "$@" 2>/dev/null; }
leaf=(-CA ca.pem -CAkey ca-key.pem -addext basicConstraints=critical,CA:FALSE)
new ca -addext keyUsage=critical,keyCertSign,cRLSign
new other-ca -addext keyUsage=critical,keyCertSign,cRLSign
new server "${leaf[@]}" -addext subjectAltName=DNS:localhost,IP:127.0.0.1
new app "${leaf[@]}" -addext extendedKeyUsage=clientAuth
"""


class Broker:
    """One broker process, with its configuration and data in a directory."""

    def __init__(self, binary: Path, directory: Path, config: Mapping[str, Any]) -> None:
        self.directory = directory
        #: The port of each listener.
        self.ports: dict[str, int] = {}
        #: The fields of the runner's own CONNECT.
        self.login: Fields = {}
        self._binary = binary
        self._config = {**BASE_CONFIG, "data": str(directory / "data"), **config}
        self._process: Process | None = None
        directory.mkdir(parents=True, exist_ok=True)

    @property
    def is_running(self) -> bool:
        return self._process is not None and self._process.returncode is None

    def log(self) -> str:
        return (self.directory / "broker.log").read_text(errors="replace")[-2000:]

    async def start(self) -> None:
        self._write_config()
        with (self.directory / "broker.log").open("ab") as log:
            self._process = await spawn(
                *(self._binary, "serve", "--config", "courant.toml"),
                cwd=self.directory,
                env=clean_environment(),
                stdin=DEVNULL,
                stdout=PIPE,
                stderr=log,
            )
        assert self._process.stdout
        ports: dict[str, int] = {}
        while len(ports) < 2:
            line = await asyncio.wait_for(self._process.stdout.readline(), DEADLINE)
            if not line:
                raise CheckError(f"the broker did not start:\n{self.log()}")
            if ready := re.match(r"(native|http) \w+ ready on [\d.]+:(\d+)", line.decode()):
                ports[ready[1]] = int(ready[2])
        self.ports = ports

    async def kill(self) -> None:
        if self._process:
            await kill(self._process)
            self._process, self.ports = None, {}

    async def stop(self) -> None:
        assert self._process
        self._process.terminate()
        await asyncio.wait_for(self._process.wait(), DEADLINE)
        await self.kill()

    async def reconfigure(self, changes: Mapping[str, Any]) -> None:
        """Reloads the configuration, and waits until the broker logs that it has done so."""
        assert self._process
        log = self.directory / "broker.log"
        start, deadline = log.stat().st_size, time.monotonic() + DEADLINE
        self._config.update({**changes, "log.level": "info"})
        self._write_config()
        self._process.send_signal(signal.SIGHUP)
        while b"configuration: reloaded" not in log.read_bytes()[start:]:
            if time.monotonic() > deadline:
                raise CheckError(f"the broker did not reload its configuration:\n{self.log()}")
            await asyncio.sleep(0.02)

    def _write_config(self) -> None:
        lines = (f"{key} = {_toml(value)}\n" for key, value in self._config.items())
        (self.directory / "courant.toml").write_text("".join(lines))

    async def command(self, *commands: str) -> list[Fields]:
        """Sends text commands, and returns the fields of their ITEM and OK lines."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.ports["native"])
        try:
            writer.write("\n".join([f"CONNECT {json.dumps(self.login)}", *commands, ""]).encode())
            replies: list[Fields] = []
            remaining = len(commands) + 1
            while remaining:
                line = (await asyncio.wait_for(reader.readline(), DEADLINE)).decode()
                verb, *words = line.split() or ["ERR"]
                if verb == "ERR":
                    raise CheckError(f"`{commands[0]}` failed: {line or 'connection closed'}")
                if verb in ("OK", "ITEM"):
                    replies.append(_fields(words))
                    remaining -= verb == "OK"
            return replies[1:]
        finally:
            writer.close()

    async def get(self, path: str) -> str:
        """Returns the HTTP response to a GET request, including its status line."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.ports["http"])
        try:
            request = f"GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
            writer.write(request.encode())
            return (await asyncio.wait_for(reader.read(), DEADLINE)).decode()
        finally:
            writer.close()


def _fields(words: list[str]) -> Fields:
    """Parses `key:value` words. The text headers, which repeat, become the list `h`."""
    pairs = [word.partition(":")[::2] for word in words]
    fields: Fields = {key: int(text) if text.isdigit() else unquote(text) for key, text in pairs}
    return fields | {"h": [unquote(text) for key, text in pairs if key == "h"]}


def _toml(value: Any) -> str:
    if isinstance(value, dict):
        pairs = (f"{json.dumps(key)} = {_toml(inner)}" for key, inner in value.items())
        return "{" + ", ".join(pairs) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_toml, value)) + "]"
    return json.dumps(value)


async def secure_broker(binary: Path, directory: Path) -> tuple[Broker, str, str]:
    """Prepares a broker with TLS and the user `app`. Also returns a token and its hash."""
    directory.mkdir(parents=True)
    env = {**clean_environment(), "BIN": str(binary), "PASSWORD": PASSWORD}
    await shell(CERTIFICATES, directory, env)
    password_hash = await shell('printf %s "$PASSWORD" | "$BIN" user hash', directory, env)
    printed = await shell('"$BIN" user token 2>/dev/null', directory, env)
    token, token_hash = (line.split()[-1] for line in printed.splitlines())
    user = {
        "name": "app",
        "password_hash": password_hash.strip(),
        "token_hashes": [token_hash],
        "roles": ["admin"],
    }
    tls = {"certificate": "server.pem", "key": "server-key.pem", "client_ca_file": "ca.pem"}
    broker = Broker(binary, directory, {"users": [user], "tls": tls})
    broker.login = {"token": token}
    return broker, token, token_hash


async def prepare_cluster(binary: Path, directory: Path) -> list[Broker]:
    """Prepares the three nodes of a cluster."""
    env = {**clean_environment(), "BIN": str(binary)}
    await shell('umask 077; "$BIN" cluster secret > secret', directory, env)
    peers = [f"127.0.0.1:{_cluster_port()}" for _ in range(3)]
    shared = {"cluster.peers": peers, "cluster.secret_file": str(directory / "secret")}
    return [
        Broker(binary, directory / f"node{index}", {**shared, "cluster.address": address})
        for index, address in enumerate(peers)
    ]


async def find_leader(nodes: list[Broker]) -> Broker:
    """Waits until all running nodes are ready, and returns their leader."""
    running = [node for node in nodes if node.is_running]
    deadline = time.monotonic() + DEADLINE
    while time.monotonic() < deadline:
        statuses = [(await node.get("/readyz/cluster")).split()[1:2] for node in running]
        if all(status == ["200"] for status in statuses):
            for node in running:
                metrics = await node.get("/metrics")
                if re.search(r"^courant_cluster_leader(\{.*\})? 1", metrics, re.MULTILINE):
                    return node
        await asyncio.sleep(0.2)
    raise CheckError("the cluster has no leader:\n" + "\n".join(node.log() for node in nodes))


# Cluster ports must be chosen in advance. These are below the range of ephemeral ports, so that
# another connection does not take one before its node starts.
_CLUSTER_PORTS = iter(random.sample(range(12_000, 30_000), 1000))


def _cluster_port() -> int:
    for port in _CLUSTER_PORTS:
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            return port
    raise CheckError("no free port for a cluster node")
