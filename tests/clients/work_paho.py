"""Publishes with both kinds of answers, and listens, with paho, whatever happens to the broker."""

from __future__ import annotations

import sys
import threading

import paho.mqtt.client as mqtt
from paho.mqtt.enums import CallbackAPIVersion

COUNT = 1000
WITHIN = 60


def client(name: str) -> mqtt.Client:
    """A client whose session outlives its connections, and that connects again by itself."""
    made = mqtt.Client(CallbackAPIVersion.VERSION2, name, clean_session=False)
    # The broker is back by then: after an attempt that fails, Paho publishes messages of quality 2
    # again that it was told to release.
    made.reconnect_delay_set(3, 6)
    made.max_inflight_messages_set(50)
    return made


def subscribe(port: int) -> None:
    """Leaves a session behind, for which messages wait."""
    made = client("paho-sub")
    done = threading.Event()

    def on_connect(*_: object) -> None:
        made.subscribe([("paho/1", 1), ("paho/2", 2)])

    made.on_connect = on_connect
    made.on_subscribe = lambda *_: done.set()
    made.connect_async("127.0.0.1", port)
    made.loop_start()
    if not done.wait(WITHIN):
        raise SystemExit("no answer to SUBSCRIBE")
    made.disconnect()
    made.loop_stop()


def publish(port: int) -> None:
    """Publishes every number with quality 1 and with quality 2."""
    made = client("paho-pub")
    answered: set[int] = set()
    done = threading.Event()

    def on_publish(_client: object, _data: object, mid: int, *_: object) -> None:
        answered.add(mid)
        if len(answered) == COUNT:
            print("half", flush=True)
        if len(answered) == 2 * COUNT:
            done.set()

    made.on_publish = on_publish
    made.connect_async("127.0.0.1", port)
    made.loop_start()
    for number in range(COUNT):
        for qos in (1, 2):
            made.publish(f"paho/{qos}", str(number), qos)
    if not done.wait(WITHIN):
        raise SystemExit(f"{2 * COUNT - len(answered)} messages are not answered")
    made.disconnect()
    made.loop_stop()


def listen(port: int) -> None:
    """Hears every number: with quality 1 at least once, with quality 2 exactly once."""
    made = client("paho-sub")
    heard: dict[str, list[int]] = {"paho/1": [], "paho/2": []}
    done = threading.Event()

    def on_message(_client: object, _data: object, message: mqtt.MQTTMessage) -> None:
        heard[message.topic].append(int(message.payload))
        if len(heard["paho/2"]) == COUNT // 2 and message.topic == "paho/2":
            print("half", flush=True)
        if all(len(set(numbers)) == COUNT for numbers in heard.values()):
            done.set()

    made.on_message = on_message
    made.connect_async("127.0.0.1", port)
    made.loop_start()
    if not done.wait(WITHIN):
        missing = {topic: COUNT - len(set(numbers)) for topic, numbers in heard.items()}
        raise SystemExit(f"these are lost: {missing}")
    made.disconnect()
    made.loop_stop()
    if len(heard["paho/2"]) != COUNT:
        raise SystemExit(f"{len(heard['paho/2']) - COUNT} messages came twice")


if __name__ == "__main__":
    subscribe(int(sys.argv[1]))
    publish(int(sys.argv[1]))
    listen(int(sys.argv[1]))
