"""A chord of tasks that each fail once, with Celery, whatever happens to the broker."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time

COUNT = 200


def main(port: int) -> None:
    """Starts a worker, sends the tasks, and waits for their sum."""
    with tempfile.TemporaryDirectory() as folder:
        os.environ["BROKER"] = f"amqp://guest:guest@127.0.0.1:{port}//"
        os.environ["RESULTS"] = f"file://{folder}"
        command = [sys.executable, "-m", "celery", "-A", "tasks", "worker"]
        options = ["--pool=solo", "--loglevel=ERROR", "--without-gossip", "--without-mingle"]
        worker = subprocess.Popen([*command, *options])
        try:
            run()
        finally:
            worker.terminate()
            worker.wait(30)


def run() -> None:
    """The part that needs a worker."""
    from celery import chord

    from tasks import flaky, total

    result = chord(flaky.s(number) for number in range(COUNT))(total.s())
    print("half", flush=True)
    deadline = time.monotonic() + 90
    while not result.ready():
        if time.monotonic() > deadline:
            raise SystemExit("the chord does not end")
        time.sleep(0.2)
    if result.get() != sum(range(COUNT)):
        raise SystemExit(f"the sum is {result.get()}")
    # It has no second half to be killed in.
    print("half", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]))
