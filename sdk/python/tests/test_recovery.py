"""Bad deploys, hung handlers, restarts and missing users, against a real broker."""

import asyncio
import os
import signal
import subprocess
import threading
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import pytest
from conftest import DEADLINE, wait_for

import courant.aio
from courant.testing import Broker


@dataclass
class Order:
    id: int
    added_later: str


def test_undecodable_messages_can_be_redriven(broker: Broker, app: courant.Client) -> None:
    def broken(_: Order) -> None: ...

    app.declare("queue:deploy")
    for number in range(10):
        app.publish("queue:deploy", {"id": number})
    with app.start_worker("queue:deploy", broken):
        wait_for(lambda: ("deploy/dead", 10) in [(each.name, each.ready) for each in app.list()])
    handled: list[object] = []
    with app.start_worker("queue:deploy", handled.append):
        app.redrive("queue:deploy/dead")
        wait_for(lambda: len(handled) == 10)


@pytest.mark.parametrize("concurrency", [1, 2])
def test_a_hung_handler_leaves_jobs_to_other_workers(
    broker: Broker, app: courant.Client, concurrency: int
) -> None:
    queue, release = f"queue:hung{concurrency}", threading.Event()
    started: list[str] = []
    others: list[str] = []

    def hang(job: str) -> None:
        started.append(job)
        release.wait()

    app.declare(queue, max_attempts=1, auto_delete=True)
    for job in ["hang"] * concurrency + ["next"]:
        app.publish(queue, job)
    with app.start_worker(queue, hang, timeout=0.2, concurrency=concurrency):
        try:
            wait_for(lambda: len(started) == concurrency and not app.stats(queue).unacked)
            with app.start_worker(queue, others.append):
                wait_for(lambda: others == ["next"])
        finally:
            release.set()
        app.publish(queue, "resumed")
        wait_for(lambda: "resumed" in started)


def test_the_retry_of_a_hung_job_takes_no_second_thread(
    broker: Broker, app: courant.Client, queue: str
) -> None:
    release = threading.Event()
    started: list[str] = []

    def hang(job: str) -> None:
        started.append(job)
        release.wait()

    app.configure(queue, max_attempts=2, retry_delay=0.001)
    app.publish(queue, "job")
    with app.start_worker(queue, hang, timeout=0.1, concurrency=4):
        try:
            broker.drain(queue, DEADLINE)
        finally:
            release.set()
    assert started == ["job"]


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_a_job_commits_once_after_a_restart(number: int) -> None:
    release = threading.Event()
    started: list[str] = []
    with Broker("--drain", "0ms") as broker, courant.connect(broker.url, declare=True) as app:

        def handler(job: str, message: courant.Message) -> None:
            started.append(job)
            release.wait(DEADLINE)
            with app.transaction(ack=message) as transaction:
                transaction.publish("queue:next", job)

        app.declare("queue:next")
        app.publish("queue:jobs", "job", ordering="key")
        app.start_worker("queue:jobs", handler, concurrency=4)
        wait_for(lambda: started)
        assert broker._process
        broker._process.send_signal(number)
        broker._process.communicate()
        broker.start()
        wait_for(lambda: app.stats("queue:jobs").unacked)
        release.set()
        broker.drain("queue:jobs")
        wait_for(lambda: app.stats("queue:next").ready)
        assert (started, app.stats("queue:next").ready) == (["job"], 1)


@pytest.mark.parametrize("api", ["blocking", "asyncio"])
def test_a_client_recovers_when_its_user_returns(tmp_path: Path, api: str) -> None:
    command = [os.environ.get("COURANT_BIN", "courant"), "user", "token"]
    (token, ours), (_, other) = (
        [line.split()[-1] for line in subprocess.check_output(command, text=True).splitlines()]
        for _ in range(2)
    )
    config = tmp_path / "courant.toml"
    template = "[[users]]\nname = '{}'\ntoken_hashes = ['{}']\nroles = ['admin']\n"
    config.write_text(template.format("app", ours))
    handled: list[str] = []

    def exercise(publish: Callable[[], object]) -> None:
        def error() -> int | None:
            try:
                publish()
            except courant.BrokerError as raised:
                return raised.number
            return None

        assert broker._process
        config.write_text(template.format("other", other))
        broker._process.send_signal(signal.SIGHUP)
        wait_for(lambda: error() == 301)
        config.write_text(template.format("app", ours))
        broker._process.send_signal(signal.SIGHUP)
        wait_for(lambda: error() is None)
        handled.clear()
        publish()
        wait_for(lambda: handled)

    async def main() -> None:
        async def handler(job: str) -> None:
            handled.append(job)

        loop = asyncio.get_running_loop()
        async with courant.aio.connect(broker.url, token=token, declare=True) as app:
            await app.start_worker("queue:q", handler)
            await asyncio.to_thread(
                exercise,
                lambda: asyncio.run_coroutine_threadsafe(
                    app.publish("queue:q", "x"), loop
                ).result(),
            )

    with Broker("--config", str(config)) as broker:
        if api == "asyncio":
            asyncio.run(main())
        else:
            with courant.connect(broker.url, token=token, declare=True) as app:
                app.start_worker("queue:q", handled.append)
                exercise(lambda: app.publish("queue:q", "x"))
