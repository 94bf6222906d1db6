"""The clients of the ordinary workloads. Arguments: WORKLOAD PUBLISHER_PORT CONSUMER_PORT.

For each duration in seconds on standard input, the program repeats its operation for that long.
It then prints one line with the latency of each operation, in microseconds.
"""

import itertools
import select
import socket
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

import pika
from paho.mqtt.client import Client
from paho.mqtt.enums import CallbackAPIVersion

HOST, PORTS = "127.0.0.1", (int(sys.argv[2]), int(sys.argv[3]))
TIMEOUT_S = 30
PROPERTIES = pika.BasicProperties(
    delivery_mode=2, headers={f"header-{n}": f"value-{n}" for n in range(15)}
)


def bodies(size: int) -> Iterator[bytes]:
    return (b"%0*d" % (size, n) for n in itertools.count())


def channel(port: int) -> Any:
    opened = pika.BlockingConnection(pika.ConnectionParameters(HOST, port, heartbeat=0)).channel()
    opened.queue_declare("bench", durable=True)
    opened.basic_qos(prefetch_count=1)
    return opened


def subscribe(consumer: Any, queue: str, auto_ack: bool = False) -> Callable[[bytes], int]:
    """Returns a function that waits for a body, and returns its delivery tag."""
    received: list[tuple[int, bytes]] = []
    consumer.basic_consume(
        queue, lambda _, method, __, body: received.append((method.delivery_tag, body)), auto_ack
    )

    def receive(expected: bytes) -> int:
        consumer.connection.process_data_events(TIMEOUT_S)
        tag, body = received.pop()
        assert body == expected and not received
        return tag

    return receive


def confirm() -> Iterator[None]:
    publisher, consumer = map(channel, PORTS)
    publisher.confirm_delivery()
    receive = subscribe(consumer, "bench")
    for body in bodies(500):
        publisher.basic_publish("", "bench", body, PROPERTIES)
        consumer.basic_ack(receive(body))
        yield


def rpc() -> Iterator[None]:
    caller, server = map(channel, PORTS)
    caller.queue_declare("replies", exclusive=True)
    request, reply = subscribe(server, "bench"), subscribe(caller, "replies", auto_ack=True)
    for body in bodies(8):
        call = body.decode()
        properties = pika.BasicProperties(delivery_mode=2, correlation_id=call, reply_to="replies")
        caller.basic_publish("", "bench", body, properties)
        tag = request(body)
        server.basic_publish("", "replies", body, pika.BasicProperties(correlation_id=call))
        server.basic_ack(tag)
        reply(body)
        yield


def transactions() -> Iterator[None]:
    client = channel(PORTS[0])
    client.tx_select()
    for body in bodies(500):
        client.basic_publish("", "bench", body, PROPERTIES)
        client.tx_commit()
        method, _, received = client.basic_get("bench")
        assert received == body
        client.basic_ack(method.delivery_tag)
        client.tx_commit()
        yield


def mqtt(qos: int, *, retain: bool = False, count: int = 1) -> Iterator[None]:
    """Sends `count` messages in each write. Above QoS 0, the sessions are persistent."""
    events: Counter[str | bytes] = Counter()
    clients: dict[Any, Client] = {}
    for name, port in zip(("publisher", "subscriber"), PORTS, strict=True):
        client = Client(CallbackAPIVersion.VERSION2, name, clean_session=qos == 0)
        client.username_pw_set("guest", "guest")
        client.on_connect = lambda *_: events.update(["connected"])
        client.on_subscribe = lambda *_: events.update(["subscribed"])
        client.on_publish = lambda *_: events.update(["published"])
        client.on_message = lambda _, __, it: events.update([] if it.retain else [it.payload])
        client.connect(HOST, port, keepalive=0)
        connection: Any = client.socket()
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        clients[connection] = client

    def expect(*expected: str | bytes) -> None:
        while events.total() < len(expected):
            ready, _, _ = select.select(list(clients), [], [], TIMEOUT_S)
            assert ready and not any(clients[it].loop_read() for it in ready)
        assert events == Counter(expected), events
        events.clear()

    publisher, subscriber = clients.values()
    expect("connected", "connected")
    subscriber.subscribe("sensors/#", qos)
    expect("subscribed")
    connection, numbered = publisher.socket(), enumerate(bodies(100))
    while batch := list(itertools.islice(numbered, count)):
        if count > 1:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        for number, body in batch:
            publisher.publish(f"sensors/{number % 100}", body, qos, retain)
        if count > 1:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 0)
        expect(*["published"] * count, *(body for _, body in batch))
        yield


class Nats:
    """A connection to nats-server with one subscription."""

    def __init__(self, port: int, subject: bytes) -> None:
        self.socket = socket.create_connection((HOST, port), TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        self.socket.sendall(b'CONNECT {"verbose":false}\r\nSUB %s 1\r\nPING\r\n' % subject)
        while not self.input.readline().startswith(b"PONG"):
            pass
        # The other servers learn of a subscription a little later.
        time.sleep(0.1)

    def publish(self, subjects: bytes, body: bytes) -> None:
        self.socket.sendall(b"PUB %s %d\r\n%s\r\n" % (subjects, len(body), body))

    def receive(self) -> tuple[bytes, bytes]:
        """Returns the reply subject and the body of the next message."""
        while not (line := self.input.readline()).startswith(b"MSG"):
            assert line.startswith((b"PING", b"INFO")), line
            self.socket.sendall(b"PONG\r\n")
        *_, reply, size = line.split()
        return reply, self.input.read(int(size) + 2)[:-2]


def nats() -> Iterator[None]:
    publisher, subscriber = Nats(PORTS[0], b"inbox"), Nats(PORTS[1], b"sensors.>")
    for number, body in enumerate(bodies(100)):
        publisher.publish(b"sensors.%d" % (number % 100), body)
        assert subscriber.receive()[1] == body
        yield


def jetstream() -> Iterator[None]:
    publisher, consumer = Nats(PORTS[0], b"inbox"), Nats(PORTS[1], b"d")
    for body in bodies(500):
        publisher.publish(b"bench inbox", body)
        assert publisher.receive()[1].startswith(b'{"stream":')
        reply, received = consumer.receive()
        assert received == body
        consumer.publish(reply, b"")
        yield


def main() -> None:
    operations, interval_s = {
        "confirm": (confirm(), 0.0),
        "confirm-100": (confirm(), 0.01),
        "rpc": (rpc(), 0.0),
        "transactions": (transactions(), 0.0),
        "confirm-50": (confirm(), 0.02),
        "retained": (mqtt(0, retain=True), 0.0),
        "retained-30": (mqtt(0, retain=True, count=30), 0.0),
        "nats": (nats(), 0.0),
        "jetstream": (jetstream(), 0.0),
        "jetstream-50": (jetstream(), 0.02),
        "qos0": (mqtt(0), 0.0),
        "qos1": (mqtt(1), 0.0),
        "qos2": (mqtt(2), 0.0),
    }[sys.argv[1]]
    next(operations)
    for seconds in sys.stdin:
        latencies: list[int] = []
        first = time.perf_counter()
        while (start := time.perf_counter()) < first + float(seconds):
            next(operations)
            latencies.append(round((time.perf_counter() - start) * 1e6))
            if interval_s:
                time.sleep(max(0, first + len(latencies) * interval_s - time.perf_counter()))
        print(*latencies, flush=True)


main()
