"""Runs delayed tasks and retries with Celery on quorum queues, across two broker restarts.

On quorum queues, Celery delays a task by routing it through 28 topic exchanges. Level N has a
queue with a TTL of 2^N seconds, which dead-letters to the next level.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from datetime import datetime, timedelta, timezone

from restart import restart_broker

COUNT = 10


def main(port: int) -> None:
    """Runs the checks with one worker."""
    with tempfile.TemporaryDirectory() as directory:
        os.environ["BROKER"] = f"amqp://guest:guest@127.0.0.1:{port}//"
        os.environ["RESULTS"] = f"file://{directory}"
        command = [sys.executable, "-m", "celery", "--quiet", "-A", "quorum_tasks", "worker"]
        options = ["--pool=solo", "--loglevel=ERROR", "--without-gossip", "--without-mingle"]
        worker = subprocess.Popen([*command, *options])
        try:
            check_delays(port)
            check_retries(port)
        finally:
            worker.kill()
            worker.wait()


def wait_until(what: str, is_true: Callable[[], bool]) -> None:
    """Polls a condition for at most a minute."""
    deadline = time.monotonic() + 60
    while not is_true():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out waiting until {what}")
        time.sleep(0.05)


def check_delays(port: int) -> None:
    """Tasks with a countdown or an ETA survive a restart, and do not run early."""
    from quorum_tasks import app, clock

    # The worker declares the delay levels before it runs its first task.
    wait_until("the worker runs a task", clock.delay().ready)
    sent = time.time()
    # A delay of 3 seconds passes through the queues of levels 1 and 0.
    results = [clock.apply_async(countdown=3) for _ in range(COUNT)]
    # Celery rounds the time until an ETA down to whole seconds.
    eta = datetime.now(timezone.utc) + timedelta(seconds=3.9)
    results.append(clock.apply_async(eta=eta))
    clock.apply_async(countdown=2**27)
    with app.connection_for_write() as connection:
        top = connection.default_channel.queue_declare("celery_delayed_27", passive=True)
    if top.message_count != 1:
        raise SystemExit(f"the highest delay level has {top.message_count} tasks instead of 1")
    restart_broker(port)
    wait_until("the delayed tasks have run", lambda: all(one.ready() for one in results))
    delay = min(one.get() for one in results) - sent
    if delay < 2.9:
        raise SystemExit(f"a task ran after {delay:.2f} seconds instead of 3")


def check_retries(port: int) -> None:
    """Tasks that wait for a retry survive a restart."""
    from quorum_tasks import flaky

    results = [flaky.delay() for _ in range(COUNT)]
    wait_until("each task has failed once", lambda: all(one.state != "PENDING" for one in results))
    restart_broker(port)
    wait_until("the retries have run", lambda: all(one.ready() for one in results))
    retries = [one.get() for one in results]
    if retries != [2] * COUNT:
        raise SystemExit(f"the tasks were retried {retries} times instead of twice each")


if __name__ == "__main__":
    main(int(sys.argv[1]))
