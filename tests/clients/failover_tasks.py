"""A Celery application whose tasks each create a file."""

from __future__ import annotations

import os
from pathlib import Path

from celery import Celery

app = Celery("failover_tasks", broker=os.environ["BROKER"])
app.conf.update(
    task_acks_late=True,
    # The solo pool sends its acks up to two seconds late, so a low prefetch slows the test down.
    worker_prefetch_multiplier=256,
    broker_connection_retry_on_startup=True,
    broker_transport_options={"confirm_publish": True},
    # By default, Celery stops retrying after 0.6 seconds, which is less than an election takes.
    task_publish_retry_policy={"max_retries": 60, "interval_step": 0.1, "interval_max": 0.5},
)


@app.task
def touch(path: str) -> None:
    """Creates an empty file."""
    Path(path).touch()
