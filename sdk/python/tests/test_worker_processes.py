"""Workers with `processes`. Each runs as a program, whose handler evaluates its payload."""

import contextlib
import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from conftest import DEADLINE, program, wait_for

import courant
import courant.aio
from courant.testing import Broker

WORKER = """
import ctypes, os, signal, socket, subprocess, sys, time, courant
socket.setdefaulttimeout(60)
queue, tracer = sys.argv[1], {{}}
{setup}
app = courant.connect(**tracer)
say = lambda *words: os.write(1, " ".join(map(str, words)).encode() + b"\\n")
hold_gil = ctypes.PyDLL(None).sleep

def wait_for_file(path):
    while not os.path.exists(path):
        time.sleep(0.01)

@app.worker(queue, **dict(dict(processes=1), {options}))
def job(code: str, message: courant.Message):
    exec(code, globals() | dict(message=message))

app.run()
"""
PIDS = "say(os.getpid(), os.getppid())"
#: A worker's timeout also applies to the jobs that must succeed, so it has to outlast a stall.
TIMEOUT = "timeout=6"


class Running:
    def __init__(self, broker: Broker, app: courant.Client, queue: str) -> None:
        self.broker, self.app, self.queue = broker, app, queue
        self.stack = contextlib.ExitStack()

    def start(self, options: str = "", setup: str = "") -> None:
        source = WORKER.format(options=options, setup=setup)
        self.process = self.stack.enter_context(program(source, self.broker.url, self.queue))

    def send(self, *jobs: str) -> None:
        for job in jobs:
            self.app.publish(self.queue, job)

    def line(self) -> str:
        """Returns the next line. A silent worker is killed, which ends its children too."""
        assert self.process.stdout
        watchdog = threading.Timer(DEADLINE, self.process.kill)
        watchdog.start()
        try:
            return self.process.stdout.readline().strip()
        finally:
            watchdog.cancel()

    def pids(self) -> list[int]:
        return [int(word) for word in self.line().split()]

    def drain(self) -> None:
        self.broker.drain(self.queue, DEADLINE)

    def dead_letters(self, count: int) -> list[str]:
        """Returns the headers of the dead letters, which contain their reasons."""
        found: list[str] = []

        def keep(message: courant.Message) -> None:
            found.append(str(message.headers))

        self.drain()
        with self.app.start_worker(f"{self.queue}/dead", keep):
            wait_for(lambda: len(found) == count)
        return found


@pytest.fixture
def worker(broker: Broker, app: courant.Client, queue: str) -> Iterator[Running]:
    app.configure(queue, max_attempts=1)
    running = Running(broker, app, queue)
    with running.stack:
        yield running


def has_ended(pid: int) -> bool:
    command = ["ps", "-o", "stat=", "-p", str(pid)]
    state = subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()
    return not state or state.startswith("Z")


def test_a_handler_that_holds_the_gil_keeps_its_lease(worker: Running) -> None:
    worker.app.declare(f"{worker.queue}/dead")
    # The worker can stall for two thirds of its lease.
    worker.start("lease=8")
    worker.send("hold_gil(9); say(message.redelivered)", "say('next')")
    assert [worker.line(), worker.line()] == ["False", "next"]
    worker.drain()
    assert worker.app.stats(f"{worker.queue}/dead").ready == 0


def test_each_failure_has_its_cause(worker: Running) -> None:
    causes = {
        "os._exit(0)": "exited with status 0",
        "os.kill(os.getpid(), 9)": "was killed by signal 9",
        "os.system('sleep 60 &'); os._exit(3)": "exited with status 3",
        "raise KeyError(7)": "KeyError: 7",
        "raise courant.Reject('unwanted')": "unwanted",
        "message.data_as(int)": "not valid",
        "with app.transaction(ack=message): pass": "a worker with processes",
    }
    worker.start()
    worker.send(*causes, "say('replaced')")
    assert worker.line() == "replaced"
    for cause, headers in zip(causes.values(), worker.dead_letters(len(causes)), strict=True):
        assert cause in headers


def test_a_crash_spares_the_other_jobs(worker: Running, tmp_path: Path) -> None:
    worker.start("processes=2")
    worker.send(f"wait_for_file('{tmp_path}/go'); say('spared')", "os._exit(1)")
    worker.send(f"open('{tmp_path}/go', 'w')")
    assert worker.line() == "spared"
    assert "status 1" in worker.dead_letters(1)[0]


def test_a_child_that_is_killed_while_idle_fails_no_attempt(worker: Running) -> None:
    worker.start()
    worker.send(PIDS)
    child, _ = worker.pids()
    worker.drain()
    os.kill(child, signal.SIGKILL)
    wait_for(lambda: has_ended(child))
    worker.send("say('handled')", "say('next')")
    assert worker.line() == "handled"


def test_children_are_recycled(worker: Running) -> None:
    worker.start("max_jobs=3, max_memory_bytes=100 << 20")
    worker.send(PIDS, PIDS, PIDS, f"{PIDS}; b'x' * (100 << 20)", PIDS)
    pids = [worker.pids()[0] for _ in range(5)]
    assert [pids.index(pid) for pid in pids] == [0, 0, 0, 3, 4]
    assert has_ended(pids[0])


def test_a_timeout_kills_the_child_and_its_subprocesses(worker: Running) -> None:
    worker.start(TIMEOUT)
    worker.send("say(os.getpid(), subprocess.Popen(['sleep', '60']).pid); hold_gil(60)")
    pids = worker.pids()
    wait_for(lambda: all(map(has_ended, pids)))
    assert "timeout" in worker.dead_letters(1)[0]
    worker.send("say('replaced')")
    assert worker.line() == "replaced"


def test_a_timeout_kills_a_child_that_does_not_read_its_job(worker: Running) -> None:
    worker.start(TIMEOUT)
    worker.send(PIDS)
    child, _ = worker.pids()
    worker.drain()
    os.kill(child, signal.SIGSTOP)
    worker.send("#" * (2 << 20))
    wait_for(lambda: has_ended(child))
    worker.send("say('replaced')")
    assert worker.line() == "replaced"


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_to_all_processes_lets_jobs_finish(
    worker: Running, tmp_path: Path, number: int
) -> None:
    worker.start()
    worker.send(f"{PIDS}; wait_for_file('{tmp_path}/go'); say('finished')", "say('unstarted')")
    pids = worker.pids()
    for pid in (worker.process.pid, *pids):
        os.killpg(pid, number)
    wait_for(lambda: worker.app.stats(worker.queue).consumers == 0)
    (tmp_path / "go").touch()
    assert (worker.line(), worker.line(), worker.process.wait(DEADLINE)) == ("finished", "", 0)
    assert all(map(has_ended, pids))
    assert worker.app.stats(worker.queue).ready == 1


@pytest.mark.parametrize("job", ["hold_gil(60)", "message.sleep(60)"])
def test_the_end_of_grace_returns_the_message(worker: Running, job: str) -> None:
    worker.start("grace=0")
    worker.send(f"{PIDS}; {job}")
    pids = worker.pids()
    worker.process.terminate()
    assert worker.process.wait(DEADLINE) == 0
    assert all(map(has_ended, pids))
    assert worker.app.stats(worker.queue).ready == 1


@pytest.mark.parametrize("with_template", [False, True])
def test_children_end_with_a_killed_worker(worker: Running, with_template: bool) -> None:
    worker.start()
    worker.send(f"{PIDS}; {'time.sleep' if with_template else 'hold_gil'}(60)")
    pids = worker.pids()
    if with_template:
        os.kill(pids[1], signal.SIGKILL)
    os.killpg(worker.process.pid, signal.SIGKILL)
    wait_for(lambda: all(map(has_ended, pids)))


def test_a_worker_without_its_template_fails_and_keeps_the_message(worker: Running) -> None:
    worker.start("max_jobs=1")
    worker.send("os.kill(os.getppid(), 9)", "say('unstarted')")
    assert worker.process.wait(DEADLINE) == 1
    assert worker.app.stats(worker.queue).ready == 1


def test_a_handler_can_reply_publish_snooze_and_stop(worker: Running) -> None:
    worker.app.declare(output := f"{worker.queue}.output")
    worker.start(setup="publisher = courant.Client().publisher(rate=100)")
    reply = worker.app.request(worker.queue, "app.reply(message, message.queue)")
    assert f"queue:{reply.data}" == worker.queue
    worker.send(f"for n in range(20): publisher.publish('{output}', n)", "os._exit(1)")
    worker.drain()
    assert worker.app.stats(output).ready == 20
    worker.send("app.stop(); raise courant.Snooze(hours=1)")
    assert worker.process.wait(DEADLINE) == 0
    assert worker.app.stats(worker.queue).delayed == 1


def test_a_job_survives_a_restart_of_the_broker(tmp_path: Path) -> None:
    with Broker() as broker, courant.connect(broker.url, declare=True) as app:
        app.declare("queue:jobs")
        worker = Running(broker, app, "queue:jobs")
        with worker.stack:
            worker.start()
            worker.send(f"say('started'); wait_for_file('{tmp_path}/go')")
            assert worker.line() == "started"
            broker.kill()
            broker.start()
            (tmp_path / "go").touch()
            worker.drain()
            worker.send("say('next')")
            assert worker.line() == "next"


def test_a_child_cannot_stop_a_worker_of_its_parent(worker: Running) -> None:
    worker.app.declare(f"{worker.queue}.other")
    worker.start(setup="other = courant.connect().start_worker(f'{queue}.other', lambda _: None)")
    worker.send("other.stop()")
    assert "cannot stop a worker" in worker.dead_letters(1)[0]


def test_a_child_exports_its_spans(worker: Running) -> None:
    setup = """
import courant.otel
from opentelemetry.sdk.trace import TracerProvider, export
exporter = export.ConsoleSpanExporter(formatter=lambda span: span.name + "\\n")
provider = TracerProvider()
provider.add_span_processor(export.BatchSpanProcessor(exporter))
tracer["tracer"] = courant.otel.OpenTelemetry(provider)
"""
    worker.start("max_jobs=1", setup)
    worker.send("pass", "say('next')")
    assert worker.line() == f"process {worker.queue}"


@pytest.mark.parametrize("autocommit", [True, False])
def test_a_child_has_its_own_django_connection(
    worker: Running, tmp_path: Path, autocommit: bool
) -> None:
    setup = f"""
from courant.django import publish_on_commit
from django.conf import settings
from django.db import connection, transaction
settings.configure(DATABASES=dict(default=dict(
    ENGINE="django.db.backends.sqlite3", NAME="{tmp_path}/db", CONN_MAX_AGE=None
)))
connection.cursor().execute("CREATE TEMPORARY TABLE of_the_parent (id)")
transaction.set_autocommit({autocommit})
"""
    worker.start(setup=setup)
    worker.send("""
with transaction.atomic():
    say(connection.cursor().execute("SELECT count(*) FROM sqlite_temp_master").fetchone())
    publish_on_commit(queue, "say('committed')")
""")
    assert worker.line() == "(0,)"
    assert worker.line() == "committed"


def test_a_child_does_not_share_a_django_cache_connection(worker: Running) -> None:
    setup = """
from django.conf import settings
from django.core.cache import cache
from django.core.cache.backends.dummy import DummyCache

class Cache(DummyCache):
    opened_by = None

    def get(self, key):
        self.opened_by = self.opened_by or os.getpid()
        return self.opened_by

    def close(self):
        self.opened_by = None

settings.configure(CACHES=dict(default=dict(BACKEND="__main__.Cache")))
cache.get("key")
"""
    worker.start(setup=setup)
    worker.send("say(cache.get('key') == os.getpid())")
    assert worker.line() == "True"


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"processes": 0}, "processes must be"),
        ({"processes": 2, "concurrency": 2}, "remove concurrency"),
        ({"processes": 1, "max_jobs": 0}, "max_jobs must be"),
        ({"max_memory_bytes": 1}, "requires processes"),
    ],
)
def test_invalid_options(app: courant.Client, options: Any, problem: str) -> None:
    with pytest.raises(courant.ConfigError, match=problem):
        app.worker("queue:jobs", **options)(lambda _: None)


def test_asyncio_rejects_processes(broker: Broker) -> None:
    async def handler(_: object) -> None: ...

    with pytest.raises(courant.ConfigError, match="does not support processes"):
        courant.aio.Client(broker.url).worker("queue:jobs", processes=1)(handler)


def test_a_child_completes_its_own_job_once(worker: Running) -> None:
    worker.start(setup="seen = []")
    again = "try: app.complete(seen[0], 2)\nexcept courant.ConfigError as error: say(error)"
    job = f"seen.append(message); app.complete(message, bytes(1 << 20))\n{again}"
    assert worker.app.result(worker.app.publish(worker.queue, job).id).data == bytes(1 << 20)
    assert "already acked" in worker.line()
    worker.send(again)
    assert "not running in this process" in worker.line()


def test_a_cancel_reaches_the_child(worker: Running) -> None:
    worker.start("lease=3")
    job = "say('started')\ntry: message.sleep(60)\nfinally: say(message.cancelled)"
    id = worker.app.publish(worker.queue, job).id
    assert worker.line() == "started"
    assert worker.app.cancel(id)
    assert worker.line() == "True"
    worker.send("say('next')")
    assert worker.line() == "next"


def test_a_timeout_at_a_blocking_queue_is_not_a_failed_attempt(
    broker: Broker, app: courant.Client
) -> None:
    worker = Running(broker, app, "queue:stalled")
    app.declare(worker.queue, max_attempts=1)
    app.declare("queue:blocking", max_length=1, overflow="block")
    app.publish("queue:blocking", "filler")
    with worker.stack:
        worker.start(TIMEOUT)
        worker.send("app.publish('queue:blocking', 'result')")
        wait_for(lambda: app.stats(worker.queue).delayed == 1)


def test_a_child_that_ignores_a_cancel_is_killed(worker: Running) -> None:
    worker.start()
    id = worker.app.publish(worker.queue, f"{PIDS}; hold_gil(600)", ordering="k").id
    child = worker.pids()[0]
    worker.app.publish(worker.queue, "say('next')", ordering="k")
    assert worker.app.cancel(id)
    assert worker.line() == "next"
    assert has_ended(child)
    assert [each.event for each in worker.app.job_status(id).events] == ["canceled"]


def test_a_child_reports_its_traceback(worker: Running) -> None:
    worker.start()
    id = worker.app.publish(worker.queue, "time.sleep(0.05); raise OSError from KeyError(7)").id
    worker.drain()
    (failure,) = worker.app.job_status(id).failures
    assert (f"queue:{failure.queue}", failure.reason) == (worker.queue, "OSError")
    assert failure.stack.startswith("KeyError: 7")
    assert "in job" in failure.stack
    assert "run_handler" not in failure.stack
    assert failure.duration
    assert 0.05 <= failure.duration.total_seconds() < DEADLINE
