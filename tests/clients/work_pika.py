"""Publishes with confirms, and consumes, with pika, whatever happens to the broker."""

from __future__ import annotations

import sys
import time

import pika
from pika.exceptions import AMQPError

COUNT = 2000
QUEUE = "pika"
PERSISTENT = pika.BasicProperties(delivery_mode=2)


def connect(port: int) -> pika.BlockingConnection:
    """Waits for the broker, at most half a minute."""
    for _ in range(300):
        try:
            return pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port))
        except (AMQPError, OSError):
            time.sleep(0.1)
    raise SystemExit("the broker does not come back")


def publish(port: int) -> None:
    """Goes on until every message was confirmed."""
    number = 0
    while number < COUNT:
        try:
            channel = connect(port).channel()
            channel.queue_declare(QUEUE, durable=True)
            channel.confirm_delivery()
            while number < COUNT:
                channel.basic_publish("", QUEUE, str(number).encode(), PERSISTENT)
                number += 1
                if number == COUNT // 2:
                    print("half", flush=True)
        except (AMQPError, OSError):
            continue


def consume(port: int) -> None:
    """Goes on until every message came."""
    seen: set[int] = set()
    while len(seen) < COUNT:
        try:
            channel = connect(port).channel()
            channel.basic_qos(prefetch_count=50)
            for method, _, body in channel.consume(QUEUE, inactivity_timeout=10):
                if method is None or body is None:
                    raise SystemExit(f"{COUNT - len(seen)} messages are lost")
                is_new = int(body) not in seen
                seen.add(int(body))
                channel.basic_ack(method.delivery_tag)
                if is_new and len(seen) == COUNT // 2:
                    print("half", flush=True)
                if len(seen) == COUNT:
                    return
        except (AMQPError, OSError):
            continue


if __name__ == "__main__":
    publish(int(sys.argv[1]))
    consume(int(sys.argv[1]))
