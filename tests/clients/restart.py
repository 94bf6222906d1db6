"""Lets a client program wait for the restart that it requests."""

from __future__ import annotations

import contextlib
import socket
import time


def restart_broker(port: int) -> None:
    """Asks the test runner to kill the broker, and returns when the new one listens."""
    address = ("127.0.0.1", port)
    with socket.create_connection(address, timeout=30) as witness:
        print("half", flush=True)
        with contextlib.suppress(ConnectionResetError):
            witness.recv(1)
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        # The old process may close its listener slightly later than its connections.
        time.sleep(0.05)
        with contextlib.suppress(OSError), socket.create_connection(address):
            return
    raise SystemExit("the broker did not restart within 30 seconds")
