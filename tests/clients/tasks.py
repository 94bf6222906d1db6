"""Tasks for a worker of Celery."""

from __future__ import annotations

import os

from celery import Celery, Task

app = Celery("tasks", broker=os.environ["BROKER"], backend=os.environ["RESULTS"])
app.conf.update(
    task_acks_late=True,
    broker_connection_retry_on_startup=True,
    broker_connection_max_retries=None,
    task_default_delivery_mode="persistent",
    # Without it Celery does not wait for the broker, and what is on its way at the kill is gone.
    broker_transport_options={"confirm_publish": True},
    # It gives up after 0.6 seconds otherwise, and a chord with it.
    task_publish_retry_policy={"max_retries": 60, "interval_step": 0.1, "interval_max": 0.5},
)


@app.task(bind=True, max_retries=3)
def flaky(self: Task, number: int) -> int:
    """Fails the first time."""
    if self.request.retries == 0:
        raise self.retry(countdown=0.1)
    return number


@app.task
def total(numbers: list[int]) -> int:
    """The sum of what the others gave."""
    return sum(numbers)
