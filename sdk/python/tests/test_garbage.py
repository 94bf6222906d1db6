"""Clients and publishers that the application drops without closing them."""

import asyncio
import gc
import os
import threading
import weakref
from collections.abc import Callable
from typing import Any

import pytest
from conftest import DEADLINE, program, wait_for

import courant.aio
from courant.testing import Broker


class Resources:
    """Finds the threads and descriptors that were opened after its creation."""

    def __init__(self) -> None:
        gc.collect()
        self._threads, self._descriptors = set(threading.enumerate()), len(os.listdir("/dev/fd"))

    def are_released(self) -> bool:
        gc.collect()
        threads = set(threading.enumerate()) - self._threads
        has_threads = any(thread.name.startswith("courant") for thread in threads)
        return not has_threads and len(os.listdir("/dev/fd")) <= self._descriptors


async def until(condition: Callable[[], object]) -> None:
    await asyncio.to_thread(wait_for, condition)


class Service:
    """An application object that owns a publisher, whose callbacks refer back to the object."""

    def __init__(self, client: Callable[..., Any], url: str, errors: list[str]) -> None:
        self.errors = errors
        self.app = client(url, token_source=self.token)
        self.publisher = self.app.publisher(on_error=self.on_error)

    def token(self) -> str:
        return "token"

    def on_error(self, error: courant.CourantError, to: str, message: courant.Message) -> None:
        self.errors.append(str(error.name))


def test_dropped_clients_send_their_messages_and_disconnect(
    broker: Broker, app: courant.Client, queue: str
) -> None:
    resources = Resources()
    for _ in range(30):
        publisher = courant.connect(broker.url).publisher(connections=2, rate=50)
        for number in range(10):
            publisher.publish(queue, number)
        del publisher
    wait_for(resources.are_released)
    assert app.stats(queue).ready == 300


def test_dropped_asyncio_clients_send_their_messages_and_disconnect(
    broker: Broker, app: courant.Client, queue: str
) -> None:
    async def main() -> None:
        resources = Resources()
        for _ in range(30):
            publisher = (await courant.aio.connect(broker.url)).publisher(connections=2, rate=50)
            for number in range(10):
                await publisher.publish(queue, number)
            del publisher
        await until(resources.are_released)

    asyncio.run(main())
    assert app.stats(queue).ready == 300


def test_an_open_client_releases_a_dropped_publisher(app: courant.Client, queue: str) -> None:
    resources = Resources()
    app.publisher().publish(queue, "job")
    wait_for(resources.are_released)
    assert app.stats(queue).ready == 1
    assert not app._publishers._references


def test_close_flushes_a_dropped_publisher(broker: Broker, app: courant.Client, queue: str) -> None:
    with courant.connect(broker.url) as client:
        publisher = client.publisher(rate=20)
        for number in range(10):
            publisher.publish(queue, number)
        del publisher
        gc.collect()
    assert app.stats(queue).ready == 10


def test_a_dropped_publisher_waits_for_the_broker() -> None:
    with Broker() as broker:
        with courant.connect(broker.url) as app:
            app.declare("queue:q")
        resources = Resources()
        publisher = courant.connect(broker.url).publisher()
        broker.kill()
        publisher.publish("queue:q", "job")
        del publisher
        gc.collect()
        broker.start()
        wait_for(resources.are_released)
        with courant.connect(broker.url) as app:
            assert app.stats("queue:q").ready == 1


def test_a_publisher_and_a_worker_outlive_their_dropped_clients(broker: Broker, queue: str) -> None:
    resources, handled = Resources(), threading.Event()
    worker = weakref.ref(courant.connect(broker.url).start_worker(queue, lambda _: handled.set()))
    publisher = courant.connect(broker.url).publisher()
    for _ in range(2):
        gc.collect()
        handled.clear()
        publisher.publish(queue, "job")
        publisher.flush(DEADLINE)
        assert handled.wait(DEADLINE)
    running = worker()
    assert running
    running.stop()
    del running, publisher
    wait_for(resources.are_released)


def test_an_asyncio_publisher_and_call_outlive_their_dropped_clients(
    broker: Broker, queue: str
) -> None:
    async def main() -> None:
        resources = Resources()
        publisher = (await courant.aio.connect(broker.url)).publisher()
        call = asyncio.create_task((await courant.aio.connect(broker.url)).publish(queue, "job"))
        for _ in range(2):
            gc.collect()
            await publisher.publish(queue, "job")
            await publisher.flush(DEADLINE)
        assert (publisher.confirmed, (await call).queues) == (2, 1)
        del publisher
        await until(resources.are_released)

    asyncio.run(main())


def test_callbacks_do_not_keep_their_owner_alive(broker: Broker) -> None:
    resources, errors = Resources(), list[str]()
    service = Service(courant.Client, broker.url, errors)
    service.publisher.publish("queue:q", "job")
    owner = weakref.ref(service)
    del service
    wait_for(lambda: resources.are_released() and not owner())
    # The broker has no users, so this error shows that the token has reached it.
    assert errors == ["bad-credentials"]


def test_callbacks_do_not_keep_their_asyncio_owner_alive(broker: Broker) -> None:
    async def main() -> None:
        resources, errors = Resources(), list[str]()
        service = Service(courant.aio.Client, broker.url, errors)
        await service.publisher.publish("queue:q", "job")
        owner = weakref.ref(service)
        del service
        await until(lambda: resources.are_released() and not owner())
        assert errors == ["bad-credentials"]

    asyncio.run(main())


class Cycle:
    """Garbage whose `__del__` runs after the finalizers of its publisher."""

    def __init__(self, publisher: object, on_del: Callable[[Any], object]) -> None:
        self.itself, self.publisher, self.on_del = self, publisher, on_del

    def __del__(self) -> None:
        self.on_del(self.publisher)


def test_a_destructor_can_publish(app: courant.Client, queue: str) -> None:
    resources = Resources()
    cycle = Cycle(publisher := app.publisher(), lambda it: it.publish(queue, "last"))
    publisher.publish(queue, "first")
    publisher.flush(DEADLINE)
    del cycle, publisher
    wait_for(resources.are_released)
    assert app.stats(queue).ready == 2


def test_a_destructor_can_publish_in_a_task(broker: Broker, queue: str) -> None:
    async def main() -> None:
        async with courant.aio.connect(broker.url) as app:
            resources, tasks = Resources(), list[asyncio.Task[None]]()
            cycle = Cycle(
                publisher := app.publisher(),
                lambda it: tasks.append(asyncio.create_task(it.publish(queue, "last"))),
            )
            await publisher.publish(queue, "first")
            await publisher.flush(DEADLINE)
            del cycle, publisher
            gc.collect()
            await tasks.pop()
            await until(resources.are_released)
            assert (await app.stats(queue)).ready == 2

    asyncio.run(main())


DROPS_AND_EXITS = """
import gc, multiprocessing, sys, courant

def publish(_=None):
    publisher = courant.connect().publisher(rate=100)
    for number in range(50):
        publisher.publish(sys.argv[1], number)
    del publisher
    gc.collect()

if sys.argv[2] == "main":
    publish()
elif sys.argv[2] == "pool":
    with multiprocessing.get_context("fork").Pool(1) as pool:
        pool.apply(publish)
else:
    app = courant.connect()
    app.declare(jobs := sys.argv[1] + "-jobs")
    app.publish(jobs, "job")
    app.worker(jobs, processes=1)(lambda _: (publish(), app.stop()) and None)
    app.run()
"""


@pytest.mark.parametrize("where", ["main", "pool", "handler"])
def test_an_exit_flushes_a_dropped_publisher(
    broker: Broker, app: courant.Client, queue: str, where: str
) -> None:
    with program(DROPS_AND_EXITS, broker.url, queue, where) as process:
        assert process.wait(DEADLINE) == 0
    assert app.stats(queue).ready == 50


DROPS_AFTER_FORK = """
import gc, os, sys, threading, time, courant
publisher = courant.connect().publisher(rate=20)
for number in range(10):
    publisher.publish(sys.argv[1], number)
if os.fork() == 0:
    publisher.publish(sys.argv[1], "child")
    del publisher
    while threading.active_count() > 1:
        gc.collect()
        time.sleep(0.01)
    os._exit(0)
os.wait()
"""


def test_a_child_releases_an_inherited_publisher(
    broker: Broker, app: courant.Client, queue: str
) -> None:
    with program(DROPS_AFTER_FORK, broker.url, queue) as process:
        assert process.wait(DEADLINE) == 0
    assert app.stats(queue).ready == 11
