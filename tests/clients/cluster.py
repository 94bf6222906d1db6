"""Runs three nodes of a cluster on loopback, with HAProxy in front of them."""

from __future__ import annotations

import contextlib
import json
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

NODES = range(3)
PROTOCOLS = ("amqp", "mqtt", "http")
HAPROXY_DEFAULTS = """\
global
    maxconn 2000
defaults
    mode tcp
    balance roundrobin
    option redispatch 1
    timeout connect 5s
    timeout client 1h
    timeout server 1h
"""


def wait_until(what: str, is_true: Callable[[], bool]) -> None:
    """Polls a condition for at most 30 seconds."""
    deadline = time.monotonic() + 30
    while not is_true():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out waiting until {what}")
        time.sleep(0.05)


def get(port: int, path: str) -> bytes | None:
    """Returns the body of an HTTP resource on loopback, or None if the request fails."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(f"http://127.0.0.1:{port}{path}", timeout=10) as response:
            return bytes(response.read())
    except OSError:
        return None


class Cluster:
    """The nodes and the load balancer. Use `running` to create one."""

    def __init__(self, binary: str, directory: Path, cleanup: contextlib.ExitStack) -> None:
        self._binary = binary
        self._directory = directory
        self._cleanup = cleanup
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._ports = [
            {name: self._reserve_port() for name in (*PROTOCOLS, "cluster")} for _ in NODES
        ]
        self.ports = {protocol: self._reserve_port() for protocol in PROTOCOLS}
        """The load balancer's port for each protocol."""

    def _reserve_port(self) -> int:
        """Returns a port that the system gives to nobody else, even while its node is down."""
        holder = self._cleanup.enter_context(socket.socket())
        # A server that also sets this option can listen here, because the holder does not listen.
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        return int(holder.getsockname()[1])

    def _address(self, node: int, name: str) -> str:
        return f"127.0.0.1:{self._ports[node][name]}"

    def _spawn(self, command: list[str]) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        self._cleanup.callback(process.wait)
        self._cleanup.callback(process.kill)
        return process

    def start(self) -> None:
        """Starts everything, and waits until all nodes are ready behind the load balancer."""
        secret = self._directory / "secret"
        secret.touch(0o600)
        secret.write_bytes(subprocess.check_output([self._binary, "cluster", "secret"]))
        for node in NODES:
            self.start_node(node)
        self.wait_until_ready()
        self._start_haproxy()

    def _start_haproxy(self) -> None:
        text = HAPROXY_DEFAULTS
        for protocol, port in self.ports.items():
            text += f"listen {protocol}\n    bind 127.0.0.1:{port}\n"
            for node in NODES:
                text += f"    server node{node} {self._address(node, protocol)}\n"
        config = self._directory / "haproxy.cfg"
        config.write_text(text)
        self._spawn(["/usr/sbin/haproxy", "-db", "-f", str(config)])
        wait_until("HAProxy listens", lambda: get(self.ports["http"], "/livez") is not None)

    def start_node(self, node: int) -> None:
        """Starts a node with the data directory that it had before."""
        command = [self._binary, "serve", "--log", "error", "--native", "127.0.0.1:0"]
        for protocol in PROTOCOLS:
            command += [f"--{protocol}", self._address(node, protocol)]
        command += ["--data", str(self._directory / f"node{node}")]
        command += ["--cluster-secret-file", str(self._directory / "secret")]
        command += ["--cluster-address", self._address(node, "cluster")]
        command += ["--cluster-peers", ",".join(self._address(peer, "cluster") for peer in NODES)]
        self._processes[node] = self._spawn(command)

    def wait_until_ready(self) -> None:
        """Waits until every node has caught up and reaches the leader."""
        wait_until(
            "all nodes are ready",
            lambda: all(get(ports["http"], "/readyz/cluster") is not None for ports in self._ports),
        )

    def kill_leader(self) -> int:
        """Kills the leader with SIGKILL, and returns its number."""
        leaders: list[int] = []

        def find_leader() -> bool:
            leaders.extend(node for node in NODES if self._leads(node))
            return bool(leaders)

        wait_until("there is a leader", find_leader)
        process = self._processes[leaders[0]]
        process.kill()
        process.wait()
        return leaders[0]

    def _leads(self, node: int) -> bool:
        status = json.loads(get(self._ports[node]["http"], "/v1/cluster") or "{}")
        return bool(status.get("leader") == self._address(node, "cluster"))


@contextlib.contextmanager
def running(binary: str, directory: Path) -> Iterator[Cluster]:
    """Starts a cluster in an empty directory, and kills its processes afterward."""
    with contextlib.ExitStack() as cleanup:
        cluster = Cluster(binary, directory, cleanup)
        cluster.start()
        yield cluster
