"""Publishes and consumes with grpcio while the test kills the broker.

Each line of stdin is `run ADDRESS` or `drain ADDRESS`. A run lasts until the broker dies. The
drain consumes what is left, and reports the confirmed messages that never arrived.
"""

import contextlib
import itertools
import queue
import sys
import threading
from collections.abc import Iterator
from typing import Any

import courant_pb2 as pb
import courant_pb2_grpc as rpc
import grpc

QUEUE = "queue:orders"
BATCH = 20
# The batches that may be unconfirmed.
WINDOW = 10
# The messages that are confirmed before the test kills the broker.
ENOUGH = 1000
LAST = b"last"

numbers = itertools.count()
confirmed: set[bytes] = set()
received: set[bytes] = set()


@contextlib.contextmanager
def until_killed() -> Iterator[None]:
    try:
        yield
    except grpc.RpcError as error:
        assert error.code() == grpc.StatusCode.UNAVAILABLE, error


def publish(broker: Any) -> None:
    requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
    unconfirmed: queue.SimpleQueue[list[bytes]] = queue.SimpleQueue()

    def send() -> None:
        payloads = [b"%d" % next(numbers) for _ in range(BATCH)]
        unconfirmed.put(payloads)
        messages = [pb.NewMessage(payload=payload) for payload in payloads]
        requests.put(pb.PublishStreamRequest(to=QUEUE, messages=messages))

    for _ in range(WINDOW):
        send()
    goal = len(confirmed) + ENOUGH
    for response in broker.PublishStream(iter(requests.get, None)):
        for payload, outcome in zip(unconfirmed.get(), response.outcomes, strict=True):
            assert outcome.confirm == pb.CONFIRM_LEVEL_COMMITTED, outcome
            confirmed.add(payload)
        if len(confirmed) == goal:
            print("busy", flush=True)
        send()


def consume(broker: Any, prefetch: int, limit: int) -> None:
    """Acks at most about `limit` messages, so that a backlog has to survive each kill."""
    requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
    requests.put(pb.ConsumeRequest(start=pb.ConsumeRequest.Start(to=QUEUE, prefetch=prefetch)))
    with until_killed():
        for response in broker.Consume(iter(requests.get, None)):
            assert not response.failures, response
            if limit > 0:
                limit -= len(response.messages)
                received.update(message.payload for message in response.messages)
                ids = [message.id for message in response.messages]
                requests.put(pb.ConsumeRequest(ack=pb.ConsumeRequest.Ack(ids=ids)))
            if LAST in received:
                requests.put(None)


def main() -> None:
    for line in sys.stdin:
        command, address = line.split()
        channel = grpc.insecure_channel(address, options=[("grpc.enable_http_proxy", 0)])
        broker = rpc.BrokerServiceStub(channel)
        if command == "run":
            consumer = threading.Thread(target=consume, args=(broker, 50, ENOUGH // 2))
            consumer.start()
            with until_killed():
                publish(broker)
            consumer.join()
        else:
            broker.Publish(pb.PublishRequest(to=QUEUE, messages=[pb.NewMessage(payload=LAST)]))
            consume(broker, 1000, sys.maxsize)
            print(f"{len(confirmed - received)} lost of {len(confirmed)}", flush=True)
        channel.close()


if __name__ == "__main__":
    main()
