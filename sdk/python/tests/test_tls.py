"""Client certificates that are renewed while a client runs."""

import asyncio
import contextlib
import socket
import ssl
import subprocess
import threading
from pathlib import Path
from typing import Any

import pytest
from conftest import DEADLINE

import courant
from courant import aio


def issue(path: Path, name: str) -> str:
    """Writes a self-signed certificate and its key into one file, and returns its text."""
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", "-"]
    names = ["-subj", f"/CN={name}", "-addext", "subjectAltName=IP:127.0.0.1"]
    made = subprocess.run(
        ["openssl", "req", "-x509", *key, *names], check=True, capture_output=True, text=True
    )
    path.write_text(made.stdout)
    return made.stdout


def connect_blocking(url: str, options: Any) -> None:
    courant.connect(url, **options).close()


def connect_async(url: str, options: Any) -> None:
    async def run() -> None:
        await (await aio.connect(url, **options)).close()

    asyncio.run(run())


@pytest.mark.parametrize("connect", [connect_blocking, connect_async])
def test_a_renewed_certificate_is_used_for_the_next_connection(
    tmp_path: Path, connect: Any
) -> None:
    server, client = tmp_path / "server.pem", tmp_path / "client.pem"
    issue(server, "server")
    renewed = issue(client, "new")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(server)
    context.load_verify_locations(client)
    issue(client, "old")
    context.load_verify_locations(client)
    context.verify_mode = ssl.CERT_REQUIRED
    names: list[str] = []

    def serve() -> None:
        for _ in range(2):
            with context.wrap_socket(listener.accept()[0], server_side=True) as connection:
                certificate: Any = connection.getpeercert()
                names.append(certificate["subject"][0][0][1])
                client.write_text(renewed)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(DEADLINE)
        thread = threading.Thread(target=serve)
        thread.start()
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        options = {"ca_file": server, "cert_file": client, "timeout": DEADLINE}
        with contextlib.suppress(courant.CourantError):
            connect(f"courants://{address},{address}", options)
        thread.join()
    assert names == ["old", "new"]
