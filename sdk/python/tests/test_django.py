"""`courant.django`, with SQLite. Each test is a program, because Django's settings are global."""

from pathlib import Path
from typing import Protocol

import pytest
from conftest import DEADLINE, program, wait_for

import courant
from courant.testing import Broker

SETUP = """
import os, signal, socket, sys, threading, time, urllib.parse, django, courant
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

def use_silent_broker(**options):
    server = socket.create_server((urllib.parse.urlsplit(os.environ["COURANT_URL"]).hostname, 0))
    settings.COURANT = dict(url="courant://%s:%d" % server.getsockname(), **options)
    return server

def exit_after(wait):
    handled = []

    def exit_once(*_):
        if not handled:
            handled.append(True)
            sys.exit(0)

    def interrupt():
        kept_open = wait()
        # Python misses a signal that arrives just before the main thread blocks.
        while not handled:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGALRM)
            time.sleep(0.05)

    signal.signal(signal.SIGALRM, exit_once)
    threading.Thread(target=interrupt).start()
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
    output = run("""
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
    assert not output


def test_a_failed_callback_loses_no_message(run: Run, app: courant.Client, queue: str) -> None:
    output = run("""
import contextlib
with contextlib.suppress(ZeroDivisionError):
    with atomic():
        publish_on_commit(queue, "before")
        transaction.on_commit(lambda: 1 / 0)
        publish_on_commit(queue, "after")
        with atomic():
            publish_on_commit(queue, "savepoint")
            transaction.set_rollback(True)
    print("the callback's exception was swallowed")
with atomic():
    publish_on_commit(queue, "rolled back")
    transaction.set_rollback(True)
""")
    assert (consume(app, queue), output) == (["before", "after"], "")


def test_messages_follow_the_callbacks_before_them(run: Run) -> None:
    output = run("""
with atomic():
    transaction.on_commit(lambda: print(ready()))
    publish_on_commit(queue, 1)
    publish_on_commit(queue, 2)
    transaction.on_commit(lambda: print(ready()))
""")
    assert output.split() == ["0", "2"]


def test_a_test_case_can_capture_the_messages(run: Run) -> None:
    run("""
from django.test import TestCase
with atomic():
    publish_on_commit(queue, "not captured")
    with TestCase.captureOnCommitCallbacks(execute=True) as callbacks:
        publish_on_commit(queue, 1)
        publish_on_commit(queue, 2)
    assert len(callbacks) == ready() == 2
    transaction.set_rollback(True)
""")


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


def test_the_messages_of_a_transaction_share_one_timeout(run: Run) -> None:
    output = run("""
server = use_silent_broker(timeout=0.5)
with atomic():
    for number in range(30):
        publish_on_commit(queue, number)
    started = time.monotonic()
assert 0.5 <= time.monotonic() - started < 10
""")
    assert output.count("is lost: no confirm within 0.5 s") == 30


def test_an_interrupted_send_is_reported(run: Run) -> None:
    """Gunicorn's timeout raises SystemExit from a signal handler."""
    output = run("""
server = use_silent_broker()
exit_after(server.accept)
with atomic():
    publish_on_commit(queue, 1)
    publish_on_commit(queue, 2)
    transaction.on_commit(lambda: print("continued"))
""")
    assert output.count("may be lost: SystemExit interrupted the send") == 2
    assert "continued" not in output


def test_an_interruption_withdraws_all_unsent_messages(run: Run) -> None:
    run("""
import contextlib
server = use_silent_broker()
exit_after(server.accept)
with contextlib.suppress(SystemExit), atomic():
    for number in range(3):
        publish_on_commit(queue, number)
assert not client()._session.outbox.waiting
""")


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


def test_the_returned_key_addresses_the_job(run: Run) -> None:
    run("""
with atomic():
    keys = [publish_on_commit(queue, 1, dedup=key) for key in (None, None, 0, queue.encode())]
assert keys[2:] == ["key:0", f"key:{queue}"] and ready() == 4
assert all(client().cancel(key, queue) for key in keys) and ready() == 0
""")
