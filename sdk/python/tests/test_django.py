"""`courant.django`, with SQLite. Each test is a program, because Django's settings are global."""

from pathlib import Path
from typing import Protocol

import pytest
from conftest import DEADLINE, program, wait_for

import courant
from courant.testing import Broker

SETUP = """
import os, sys, django, courant
from courant.django import client, publish_on_commit
from django.conf import settings
from django.db import connection, transaction
from django.db.transaction import atomic
sys.stderr = sys.stdout
queue, directory = sys.argv[1:]
settings.configure(DATABASES={
    name: {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{directory}/{name}"}
    for name in ("default", "other")
})
django.setup()
ready = lambda: client().stats(queue).ready

def fails(kind, *arguments, **options):
    try:
        publish_on_commit(*arguments, **options)
    except kind:
        return True
"""


class Run(Protocol):
    def __call__(self, source: str) -> str: ...


@pytest.fixture
def run(broker: Broker, queue: str, tmp_path: Path) -> Run:
    def output_of(source: str) -> str:
        with program(SETUP + source, broker.url, queue, str(tmp_path)) as process:
            output = process.communicate(timeout=DEADLINE)[0]
            assert process.returncode == 0, output
            return output

    return output_of


def consume(app: courant.Client, queue: str) -> list[object]:
    count = app.stats(queue).ready
    values: list[object] = []
    with app.start_worker(queue, values.append):
        wait_for(lambda: len(values) == count)
    return values


def test_only_committed_messages_are_sent(run: Run, app: courant.Client, queue: str) -> None:
    run("""
with atomic():
    publish_on_commit(queue, "rolled back")
    transaction.set_rollback(True)
with atomic():
    publish_on_commit(queue, value := ["committed"])
    value.append("changed")
    with atomic():
        publish_on_commit(queue, "savepoint")
        transaction.set_rollback(True)
    assert ready() == 0
with atomic(using="other"):
    publish_on_commit(queue, "other", using="other")
    publish_on_commit(queue, "at once")
    assert ready() == 2
""")
    assert consume(app, queue) == [["committed"], "at once", "other"]


def test_invalid_arguments_fail_at_the_call(run: Run) -> None:
    run("""
with atomic():
    assert fails(courant.ConfigError, "orders", 1)
    assert fails(courant.ConfigError, queue, 1, timeout=0)
    assert fails(TypeError, queue, object())
    assert fails(TypeError, queue, 1, colour="red")
    assert fails(django.utils.connection.ConnectionDoesNotExist, queue, 1, using="none")
assert ready() == 0
""")


@pytest.mark.parametrize("is_logger_disabled", [False, True])
def test_a_failed_send_is_reported(run: Run, is_logger_disabled: bool) -> None:
    output = run(f"""
import logging
logging.getLogger("courant").disabled = {is_logger_disabled}
settings.COURANT = dict(declare=False)
assert fails(courant.BrokerError, "queue:missing", 1)
with atomic():
    publish_on_commit("queue:missing", 1)
    publish_on_commit(queue, 2)
assert ready() == 1
""")
    assert output.count("committed, but its message to queue:missing is lost") == 1


def test_an_interrupted_send_is_reported(run: Run) -> None:
    """Gunicorn's timeout raises SystemExit from a signal handler."""
    output = run("""
import signal, socket
silent = socket.create_server(("127.0.0.1", 0))
settings.COURANT = dict(url=f"courant://127.0.0.1:{silent.getsockname()[1]}")
signal.signal(signal.SIGALRM, lambda *_: sys.exit(0))
with atomic():
    publish_on_commit(queue, 1)
    transaction.on_commit(lambda: print("continued"))
    signal.alarm(2)
""")
    assert "committed, but its message to" in output
    assert "SystemExit interrupted the send" in output
    assert "continued" not in output


def test_the_client_follows_the_settings_and_survives_a_fork(run: Run) -> None:
    run("""
from django.test import override_settings
with override_settings(COURANT="courant://host"):
    assert fails(courant.ConfigError, queue, 1)
with override_settings(COURANT={"url": "invalid"}):
    assert fails(courant.ConfigError, queue, 1)
first = client()
with override_settings(COURANT={"url": os.environ.pop("COURANT_URL"), "timeout": 20}):
    assert client() is client() is not first
    publish_on_commit(queue, "before")
    if os.fork() == 0:
        publish_on_commit(queue, "child")
        os._exit(0)
    os.wait()
    publish_on_commit(queue, "after")
    assert ready() == 3
""")


def test_a_worker_closes_old_connections(run: Run) -> None:
    output = run("""
@client().worker(queue)
def job(is_last):
    print(connection.connection is None)
    connection.cursor().execute("SELECT 1")
    if is_last:
        client().stop()

publish_on_commit(queue, False)
publish_on_commit(queue, True)
client().run()
""")
    assert output.split() == ["True", "True"]


def test_the_package_does_not_import_django(broker: Broker) -> None:
    source = "import sys, courant, courant.aio; assert 'django' not in sys.modules"
    with program(source, broker.url) as process:
        assert process.wait(DEADLINE) == 0
