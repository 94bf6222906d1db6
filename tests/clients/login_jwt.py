"""Logs in with the JWTs of oauth2-mock-server, and outlives them.

Arguments: the path of the binary, and the path of grpcurl.
"""

from __future__ import annotations

import base64
import contextlib
import json
import os
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pika.exceptions

import single
from single import ADMIN, PASSWORD, Broker

BINARY, GRPCURL = sys.argv[1:]
HERE = Path(__file__).parent
IS_SOAK = "SOAK_SEED" in os.environ
#: A program must start and log in within this time after its token was minted.
LIFETIME = 5 if IS_SOAK else 12
#: How long after its token's expiry a connection may stay open on a busy machine.
LATENESS = 5 if IS_SOAK else 15
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Issuer:
    """A process of provider.mjs."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        assert process.stdout
        self.process = process
        self.url = process.stdout.readline().strip() + "/main"

    def get(self, path: str) -> str:
        with OPENER.open(f"{self.url}/{path}", timeout=30) as response:
            return str(response.read().decode())

    def short_token(self) -> str:
        return self.get(f"mint?seconds={LIFETIME}")


@contextlib.contextmanager
def spawned(*command: object) -> Iterator[subprocess.Popen[str]]:
    arguments = [str(each) for each in command]
    pipe = subprocess.PIPE
    with subprocess.Popen(arguments, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def output_of(process: subprocess.Popen[str]) -> str:
    """Waits for a program without closing its input."""
    process.wait(30)
    assert process.stdout and process.stderr
    return str(process.stdout.read() + process.stderr.read())


def expiry_of(token: str) -> int:
    return int(json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))["exp"])


def assert_ended_at_expiry(token: str) -> None:
    late = time.time() - expiry_of(token)
    assert -0.1 < late < LATENESS, f"the connection ended {late:.1f} s after its token"


def request(broker: Broker, path: str, token: str) -> Any:
    url = f"http://127.0.0.1:{broker.ports['http']}{path}"
    headers = {"Authorization": f"Bearer {token}"}
    return OPENER.open(urllib.request.Request(url, headers=headers), timeout=30)


def status(broker: Broker, token: str) -> int:
    try:
        with request(broker, "/v1/me", token) as response:
            assert json.load(response)["user"] == "alice"
            return 200
    except urllib.error.HTTPError as error:
        return error.code


def mosquitto(program: str, broker: Broker, user: str, password: str) -> list[str]:
    address = ["-h", "127.0.0.1", "-p", str(broker.ports["mqtt"]), "-V", "5"]
    return [program, *address, "-u", user, "-P", password]


def put(broker: Broker, queue: str) -> None:
    with broker.pika(ADMIN, PASSWORD) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(queue, durable=True)
        channel.basic_publish("", queue, b"job")


def assert_requeued(broker: Broker, queue: str) -> None:
    with broker.pika(ADMIN, PASSWORD) as connection:
        method, _, body = next(connection.channel().consume(queue, inactivity_timeout=30))
        assert body == b"job" and method.redelivered, (method, body)


def closing_error(connection: Any) -> str:
    try:
        connection.sleep(30)
    except pika.exceptions.ConnectionClosedByBroker as error:
        return str(error.reply_text)
    raise AssertionError("the connection is still open")


def assert_rejected(broker: Broker, token: str) -> None:
    assert status(broker, token) == 401
    with contextlib.suppress(pika.exceptions.ProbableAuthenticationError):
        broker.pika("any", token)
        raise AssertionError("AMQP accepted the token")


def pika_expires(broker: Broker, issuer: Issuer) -> None:
    put(broker, "pika")
    token = issuer.short_token()
    connection = broker.pika("any", token)
    assert next(connection.channel().consume("pika"))[2] == b"job"
    assert "expired" in (text := closing_error(connection)), text
    assert_ended_at_expiry(token)
    assert_requeued(broker, "pika")
    assert_rejected(broker, token)


def pika_updates_its_secret(broker: Broker, issuer: Issuer) -> None:
    put(broker, "renewed")
    token = issuer.short_token()
    connection = broker.pika("any", token)
    messages = connection.channel().consume("renewed", auto_ack=True, inactivity_timeout=30)
    assert next(messages)[2] == b"job"
    connection.update_secret(issuer.get("mint?bytes=16384"), "renewal")
    connection.sleep(max(expiry_of(token) + 2 - time.time(), 0))
    put(broker, "renewed")
    assert next(messages)[2] == b"job"
    with contextlib.suppress(pika.exceptions.ConnectionClosedByBroker):
        connection.update_secret(issuer.get("mint?audience=other"), "mistake")
        raise AssertionError("the broker accepted a token for another audience")


def amqplib_expires(broker: Broker, issuer: Issuer) -> None:
    put(broker, "amqplib")
    token = issuer.short_token()
    program = HERE / "expiry_amqplib.mjs"
    with spawned("node", program, broker.ports["amqp"], "amqplib", token) as process:
        output = output_of(process)
    assert_ended_at_expiry(token)
    assert "received job" in output and "expired" in output, output
    assert_requeued(broker, "amqplib")


def mosquitto_expires_with_its_will(broker: Broker, issuer: Issuer) -> None:
    publish = mosquitto("mosquitto_pub", broker, ADMIN, PASSWORD)
    subprocess.run([*publish, "-t", "news", "-m", "hello", "-r", "-q", "1"], check=True)
    watch = mosquitto("mosquitto_sub", broker, ADMIN, PASSWORD)
    with spawned(*watch, "-t", "news", "-t", "will", "-C", 2, "-W", 30) as watcher:
        assert watcher.stdout and watcher.stdout.readline() == "hello\n"
        token = issuer.short_token()
        device = mosquitto("mosquitto_sub", broker, "any", token)
        will = ["--will-topic", "will", "--will-payload", "gone"]
        with spawned(*device, "-d", "-t", "news", *will) as process:
            assert output_of(watcher) == "gone\n"
            assert_ended_at_expiry(token)
            output = output_of(process)
    assert "hello" in output and "DISCONNECT (135)" in output, output


def event_stream_expires(broker: Broker, issuer: Issuer) -> None:
    with broker.pika(ADMIN, PASSWORD) as connection:
        channel = connection.channel()
        channel.exchange_declare("events", "fanout")
        token = issuer.short_token()
        with request(broker, "/v1/topics/events/events", token) as stream:
            channel.basic_publish("events", "", b"hello")
            events = stream.read().decode()
    assert_ended_at_expiry(token)
    assert "hello" in events, events


def grpc_expires(broker: Broker, issuer: Issuer) -> None:
    put(broker, "grpc")
    token = issuer.short_token()
    options = ["-plaintext", "-H", f"authorization: Bearer {token}", "-d", "@"]
    address = f"127.0.0.1:{broker.ports['http']}"
    with spawned(GRPCURL, *options, address, "courant.v1.BrokerService/Consume") as process:
        assert process.stdin
        print('{"start": {"to": "queue:grpc"}}', file=process.stdin, flush=True)
        # grpcurl waits for the end of its input, which would also end the call.
        assert_requeued_after(broker, "grpc", process)
        assert_ended_at_expiry(token)
        process.stdin.close()
        output = output_of(process)
    assert "Unauthenticated" in output, output


def assert_requeued_after(broker: Broker, queue: str, consumer: subprocess.Popen[str]) -> None:
    payload = base64.b64encode(b"job").decode()
    assert any(payload in line for line in consumer.stdout or ()), output_of(consumer)
    assert_requeued(broker, queue)


def large_tokens_work(broker: Broker, issuer: Issuer) -> None:
    token = issuer.get("mint?bytes=16384")
    assert len(token) > 16380 and status(broker, token) == 200
    broker.pika("any", token).close()
    publish = mosquitto("mosquitto_pub", broker, "any", token)
    subprocess.run([*publish, "-t", "large", "-n", "-q", "1"], check=True)
    options = ["-plaintext", "-H", f"authorization: Bearer {token}"]
    call = [f"127.0.0.1:{broker.ports['http']}", "courant.v1.BrokerService/Stats"]
    subprocess.run([GRPCURL, *options, *call], check=True, stdout=subprocess.DEVNULL)


def invalid_tokens_are_rejected(broker: Broker, issuer: Issuer) -> None:
    assert_rejected(broker, issuer.get("mint?audience=other"))
    token = issuer.get("mint")
    header, claims, _ = token.split(".")
    unsigned = json.loads(base64.urlsafe_b64decode(header + "==")) | {"alg": "none"}
    header = base64.urlsafe_b64encode(json.dumps(unsigned).encode()).decode().rstrip("=")
    assert_rejected(broker, f"{header}.{claims}.")
    assert status(broker, token) == 200


def keys_rotate(broker: Broker, issuer: Issuer) -> None:
    old = issuer.get("mint")
    connection = broker.pika("any", old)
    issuer.get("control?rotate")
    new = issuer.get("mint")
    assert status(broker, new) == 200
    closing_error(connection)
    assert_rejected(broker, old)


def the_provider_stops(broker: Broker, issuer: Issuer) -> None:
    token = issuer.get("mint")
    connection = broker.pika("any", token)
    issuer.process.kill()
    issuer.process.wait()
    assert status(broker, token) == 200
    connection.close()
    broker.restart()
    assert status(broker, token) == 200
    # Another broker has no saved keys. It starts anyway, and does not blame the credentials.
    with single.running(BINARY, config(issuer)) as other:
        assert status(other, token) == 503
        other.pika(ADMIN, PASSWORD).close()


def wait_for_keys(broker: Broker, issuer: Issuer) -> None:
    """Makes the broker fetch the issuer's keys, so that no short token has to wait for them."""
    token, deadline = issuer.get("mint"), time.monotonic() + 30
    while (code := status(broker, token)) != 200:
        assert code == 503 and time.monotonic() < deadline, code
        time.sleep(0.1)


def config(issuer: Issuer) -> str:
    return (
        f"[[jwt]]\nissuer = '{issuer.url}'\naudience = 'courant'\nroles = {{ '*' = ['admin'] }}\n"
    )


def main() -> None:
    with spawned("node", HERE / "provider.mjs") as process:
        issuer = Issuer(process)
        with single.running(BINARY, config(issuer)) as broker:

            def run(test: Callable[[Broker, Issuer], None]) -> None:
                test(broker, issuer)
                print(f"JWT: {test.__name__.replace('_', ' ')}", file=sys.stderr)

            waiting = [
                pika_expires,
                pika_updates_its_secret,
                amqplib_expires,
                mosquitto_expires_with_its_will,
                event_stream_expires,
                grpc_expires,
            ]
            wait_for_keys(broker, issuer)
            with ThreadPoolExecutor(len(waiting)) as pool:
                list(pool.map(run, waiting))
            for test in large_tokens_work, invalid_tokens_are_rejected, keys_rotate:
                run(test)
            run(the_provider_stops)


if __name__ == "__main__":
    main()
