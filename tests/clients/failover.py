"""Runs Celery and Paho through HAProxy while the leader of a cluster is killed twice.

The clients publish and consume all the time, and reconnect by themselves. Each workload also has a
backlog that is consumed only after the last kill, so that lost data cannot go unnoticed.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import tempfile
import threading
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import paho.mqtt.client as mqtt
from paho.mqtt.enums import CallbackAPIVersion

from cluster import Cluster, running, wait_until

KILLS = 2
# The number of new messages that each workload must publish and consume between two kills.
PROGRESS = 20
# The limit on unconfirmed MQTT messages.
WINDOW = 10


class CeleryLoad:
    """Sends every task to two queues, of which only `live` has a worker from the start."""

    def __init__(self, port: int, directory: Path, cleanup: contextlib.ExitStack) -> None:
        os.environ["BROKER"] = f"amqp://guest:guest@127.0.0.1:{port}//"
        self.directory = directory
        self.cleanup = cleanup
        self.published = 0
        self.start_worker("live")

    def start_worker(self, queue: str) -> None:
        """Starts a worker for one queue."""
        command = [sys.executable, "-m", "celery", "--quiet", "-A", "failover_tasks", "worker"]
        command += ["--pool=solo", "--loglevel=ERROR", "--without-gossip", "--without-mingle"]
        worker = subprocess.Popen([*command, f"--queues={queue}", f"--hostname={queue}"])
        self.cleanup.callback(worker.wait)
        self.cleanup.callback(worker.kill)

    def publish(self) -> None:
        """Sends the next task, and waits for the confirms."""
        from failover_tasks import touch

        for queue in ("live", "backlog"):
            touch.apply_async([str(self.directory / f"{queue}-{self.published}")], queue=queue)
        self.published += 1

    def has_consumed(self, count: int, queue: str = "live") -> bool:
        """Returns true if the first `count` tasks of a queue have run."""
        return all((self.directory / f"{queue}-{number}").exists() for number in range(count))

    def finish(self) -> None:
        """Checks that every task runs."""
        self.start_worker("backlog")
        wait_until("all live tasks have run", lambda: self.has_consumed(self.published))
        wait_until("the backlog has run", lambda: self.has_consumed(self.published, "backlog"))


class PahoLoad:
    """Publishes numbers to two sessions: even ones with QoS 1, and odd ones with QoS 2."""

    def __init__(self, port: int, cleanup: contextlib.ExitStack) -> None:
        self.port = port
        self.cleanup = cleanup
        self.received: dict[str, list[int]] = {"live": [], "backlog": []}
        self.published = 0
        self.confirmed: set[int] = set()
        self.may_repeat: set[int] = set()
        self.is_connecting = False
        self.subscribe("live")
        backlog = self.subscribe("backlog")
        backlog.disconnect()
        backlog.loop_stop()
        self.publisher = self.client("publisher")
        self.publisher.on_pre_connect = self.on_pre_connect
        self.publisher.on_connect = self.on_connect
        self.publisher.on_publish = self.on_publish
        self.publisher.loop_start()

    def client(self, name: str) -> mqtt.Client:
        """Returns a client with a persistent session, which connects when its loop starts."""
        client = mqtt.Client(CallbackAPIVersion.VERSION2, name, clean_session=False)
        client.reconnect_delay_set(1, 1)
        client.on_message = lambda _client, _data, message: self.received[name].append(
            int(message.payload)
        )
        client.connect_async("127.0.0.1", self.port)
        self.cleanup.callback(client.disconnect)
        return client

    def subscribe(self, name: str) -> mqtt.Client:
        """Subscribes once. After that, the broker has to remember the subscription."""
        client = self.client(name)
        subscribed = threading.Event()

        def on_connect(*_: object) -> None:
            if not subscribed.is_set():
                client.subscribe("failover", 2)

        client.on_connect = on_connect
        client.on_subscribe = lambda *_: subscribed.set()
        client.loop_start()
        wait_until(f"the {name} session has subscribed", subscribed.is_set)
        return client

    def on_pre_connect(self, *_: object) -> None:
        """After a failed attempt, Paho repeats the PUBLISH of messages that it has released."""
        if self.is_connecting:
            self.may_repeat |= set(range(self.published + 1)) - self.confirmed
        self.is_connecting = True

    def on_connect(self, *_: object) -> None:
        """Notes whether the attempt succeeded."""
        self.is_connecting = not self.publisher.is_connected()

    def on_publish(self, _client: object, _data: object, packet_id: int, *_: object) -> None:
        """Records a confirm. Paho numbers its packets from 1."""
        self.confirmed.add(packet_id - 1)

    def publish(self) -> None:
        """Publishes the next number, unless too many are unconfirmed."""
        if self.published - len(self.confirmed) < WINDOW:
            self.publisher.publish("failover", str(self.published), qos=1 + self.published % 2)
            self.published += 1

    def has_consumed(self, count: int, session: str = "live") -> bool:
        """Returns true if a session has received the first `count` numbers."""
        return set(self.received[session]).issuperset(range(count))

    def finish(self) -> None:
        """Checks that every message arrives, and with QoS 2 only once."""
        wait_until("all messages are confirmed", lambda: len(self.confirmed) == self.published)
        self.client("backlog").loop_start()
        wait_until("all live messages have arrived", lambda: self.has_consumed(self.published))
        wait_until("the backlog has arrived", lambda: self.has_consumed(self.published, "backlog"))
        for session, numbers in self.received.items():
            repeated = {number for number, times in Counter(numbers).items() if times > 1}
            wrong = sorted(number for number in repeated - self.may_repeat if number % 2 == 1)
            if wrong:
                raise SystemExit(f"the {session} session received QoS 2 messages twice: {wrong}")


def repeat(publish: Callable[[], None], pause: float, stop: threading.Event) -> None:
    """Calls `publish` until `stop` is set."""
    while not stop.wait(pause):
        publish()


def wait_for_progress(load: CeleryLoad | PahoLoad, publishing: Future[None]) -> None:
    """Waits until messages that are published from now on have been consumed."""
    count = load.published + PROGRESS

    def has_progressed() -> bool:
        if publishing.done():
            publishing.result()
        return load.has_consumed(count)

    wait_until(f"{type(load).__name__} has consumed {count} messages", has_progressed)


def check(cluster: Cluster, directory: Path, cleanup: contextlib.ExitStack) -> None:
    """Kills the leader under load, and restarts it after the other two nodes have taken over."""
    celery = CeleryLoad(cluster.ports["amqp"], directory, cleanup)
    paho = PahoLoad(cluster.ports["mqtt"], cleanup)
    stop = threading.Event()
    threads = ThreadPoolExecutor()
    cleanup.callback(stop.set)
    loads: dict[CeleryLoad | PahoLoad, Future[None]] = {
        celery: threads.submit(repeat, celery.publish, 0.02, stop),
        paho: threads.submit(repeat, paho.publish, 0.002, stop),
    }
    for load, publishing in loads.items():
        wait_for_progress(load, publishing)
    for _ in range(KILLS):
        killed = cluster.kill_leader()
        for load, publishing in loads.items():
            wait_for_progress(load, publishing)
        cluster.start_node(killed)
        cluster.wait_until_ready()
    stop.set()
    for load, publishing in loads.items():
        publishing.result(30)
        load.finish()
    print(
        f"cluster: none of {2 * celery.published} Celery tasks and {paho.published} Paho messages "
        f"was lost over {KILLS} kills of the leader"
    )


def main(binary: str) -> None:
    """Runs the test in a temporary directory."""
    with contextlib.ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        check(cleanup.enter_context(running(binary, directory)), directory, cleanup)


if __name__ == "__main__":
    main(sys.argv[1])
