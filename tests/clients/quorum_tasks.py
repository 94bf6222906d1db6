"""A Celery application on quorum queues, for which the broker holds the delayed tasks."""

from __future__ import annotations

import os
import time

from celery import Celery, Task

app = Celery("quorum_tasks", broker=os.environ["BROKER"], backend=os.environ["RESULTS"])
app.conf.update(
    task_default_queue_type="quorum",
    # Celery's native delayed delivery does not support direct exchanges.
    task_default_exchange_type="topic",
    task_acks_late=True,
    # The solo pool sends its acks up to two seconds late, so a low prefetch slows the test down.
    worker_prefetch_multiplier=32,
    broker_connection_retry_on_startup=True,
    broker_transport_options={"confirm_publish": True},
    task_publish_retry_policy={"max_retries": 60, "interval_step": 0.1, "interval_max": 0.5},
)


@app.task
def clock() -> float:
    """Returns the time at which it ran."""
    return time.time()


@app.task(bind=True, max_retries=2)
def flaky(self: Task) -> int:
    """Fails twice, and then returns the number of retries."""
    if self.request.retries < 2:
        raise self.retry(countdown=1)
    return int(self.request.retries)
