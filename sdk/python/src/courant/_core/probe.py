"""Tells a frozen node from one that is only slow to read a connection."""

from __future__ import annotations

import contextlib
import socket
import threading

from ..options import Address, Settings


def start(settings: Settings, address: Address, request: bytes) -> threading.Event:
    """Sends a request on a new connection. The event is set as soon as the node responds."""
    has_responded = threading.Event()

    def run() -> None:
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            connection = socket.create_connection(address, settings.dial_timeout)
            stack.enter_context(connection)
            if settings.tls:
                connection = settings.tls.wrap_socket(connection, server_hostname=address.host)
                stack.enter_context(connection)
            connection.sendall(request)
            while connection.recv(4096):
                has_responded.set()

    try:
        threading.Thread(target=run, name="courant-probe", daemon=True).start()
    except RuntimeError:
        # A process that cannot start a thread has learned nothing about the node.
        has_responded.set()
    return has_responded
