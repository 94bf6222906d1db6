"""Publishes and consumes 1 MiB with AMQPStorm, whose frames exceed frame_max by 8 bytes."""

import os
import signal
import sys

from amqpstorm.connection import Connection

QUEUE = "amqpstorm"


def main(port: int) -> None:
    signal.alarm(60)
    body = os.urandom(1 << 20)
    with Connection("127.0.0.1", "guest", "guest", port=port) as connection:
        channel = connection.channel()
        channel.queue.declare(QUEUE, durable=True)
        channel.confirm_deliveries()
        assert channel.basic.publish(body, QUEUE, properties={"delivery_mode": 2})
        channel.basic.consume(queue=QUEUE)
        message = next(channel.build_inbound_messages(auto_decode=False))
        assert message.body == body, "the body has changed"
        message.ack()


if __name__ == "__main__":
    main(int(sys.argv[1]))
