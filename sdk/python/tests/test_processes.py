"""Workers and publishers in programs that start and end processes."""

import asyncio
import gc

import pytest
from conftest import DEADLINE, program, wait_for

import courant.aio
from courant.testing import Broker

POOL_IN_HANDLER = """
import asyncio, multiprocessing, sys, time, courant
fork = multiprocessing.get_context("fork")

def job(_):
    with fork.Pool(2) as pool:
        assert pool.map(abs, [-1, -2]) == [1, 2]
    child = fork.Process(target=time.sleep, args=[60])
    child.start()
    child.terminate()
    child.join()
    print(child.exitcode)

async def main():
    async with courant.aio.connect() as app:
        app.worker(sys.argv[1])(lambda data: asyncio.to_thread(job, data))
        await app.run()

if sys.argv[2] == "asyncio":
    asyncio.run(main())
else:
    app = courant.connect()
    app.worker(sys.argv[1])(job)
    app.run()
"""

PUBLISHER_IN_CHILD = """
import multiprocessing, sys, courant
fork = multiprocessing.get_context("fork")
publisher = courant.connect().publisher(rate=2000)

def publish():
    for number in range(500):
        publisher.publish(sys.argv[1], number)

if sys.argv[2] == "pool":
    with fork.Pool(2) as pool:
        pool.apply(publish)
else:
    fork.Process(target=publish).start()
"""

GEVENT_PRELOAD = """
from gevent import monkey
monkey.patch_all()
import gc, os, sys, gevent, courant
sys.stderr = sys.stdout
app = courant.connect(read_timeout=6)
inherited = [each for each in gc.get_objects() if isinstance(each, gevent.Greenlet)]
if os.fork() == 0:
    app.publish(sys.argv[1], "child")
    gevent.joinall(inherited)
    os._exit(0)
os.wait()
app.publish(sys.argv[1], "parent")
"""


@pytest.mark.parametrize("api", ["blocking", "asyncio"])
def test_a_handler_can_end_its_children(
    broker: Broker, app: courant.Client, queue: str, api: str
) -> None:
    for number in range(5):
        app.publish(queue, number)
    with program(POOL_IN_HANDLER, broker.url, queue, api) as worker:
        broker.drain(queue, DEADLINE)
        worker.terminate()
        assert worker.communicate(timeout=DEADLINE)[0].split() == ["-15"] * 5
        assert worker.returncode == 0


@pytest.mark.parametrize("how", ["process", "pool"])
def test_a_child_flushes_its_publisher(
    broker: Broker, app: courant.Client, queue: str, how: str
) -> None:
    with program(PUBLISHER_IN_CHILD, broker.url, queue, how) as process:
        assert process.wait(DEADLINE) == 0
    assert app.stats(queue).ready == 500


def test_the_end_of_the_loop_reports_unsent_messages(
    broker: Broker, queue: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        await courant.aio.Client(broker.url).publisher().publish(queue, "unsent")

    asyncio.run(main())
    assert "could not publish" in caplog.text


def test_inherited_greenlets_end_silently(broker: Broker, app: courant.Client, queue: str) -> None:
    with program(GEVENT_PRELOAD, broker.url, queue) as process:
        assert process.communicate(timeout=DEADLINE)[0] == ""
    assert app.stats(queue).ready == 2


def test_a_dropped_client_disconnects_after_its_subscription(
    broker: Broker, app: courant.Client
) -> None:
    app.declare("topic:dropped")
    subscription = courant.connect(broker.url, name="dropped").subscribe("topic:dropped")
    thread = subscription._link._thread
    gc.collect()
    app.publish("topic:dropped", "news")
    assert subscription.get(DEADLINE).data == "news"
    del subscription
    gc.collect()
    wait_for(lambda: thread and not thread.is_alive())


def test_a_dropped_asyncio_client_disconnects(broker: Broker) -> None:
    async def main() -> None:
        task = (await courant.aio.connect(broker.url))._link._task
        assert task
        gc.collect()
        await asyncio.wait([task], timeout=DEADLINE)
        assert task.done()

    asyncio.run(main())


SIGNALED_THREAD = """
import signal, sys, threading, time, courant

app = courant.connect()

@app.worker(sys.argv[1])
def handle(_):
    time.sleep(0.2)  # lets the main thread begin to wait
    signal.pthread_kill(threading.get_ident(), signal.SIGTERM)

app.run()
"""


def test_run_ends_if_another_thread_receives_the_signal(
    app: courant.Client, broker: Broker, queue: str
) -> None:
    app.publish(queue, "go")
    with program(SIGNALED_THREAD, broker.url, queue) as worker:
        assert worker.wait(DEADLINE) == 0
