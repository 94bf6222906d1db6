"""The results of the administration calls."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta


@dataclass(frozen=True, slots=True)
class QueueStats:
    """The state of a queue."""

    name: str
    ready: int
    delayed: int
    unacked: int
    bytes: int
    consumers: int
    #: When the oldest queued message was published, as of the broker's last sample.
    oldest: datetime | None
    #: The number of messages that were removed without an ack, by cause.
    removed: Mapping[str, int]
    #: The queue's own settings, in the broker's units: milliseconds and bytes.
    settings: Mapping[str, object]


@dataclass(frozen=True, slots=True)
class ExchangeStats:
    """The state of an exchange."""

    name: str
    type: str
    bindings: int


@dataclass(frozen=True, slots=True)
class Binding:
    """A route from an exchange to a queue or another exchange."""

    source: str
    to: str
    #: The `key`, `weight`, or `headers` and `match`.
    rule: Mapping[str, object]


@dataclass(frozen=True, slots=True)
class Finding:
    """One result of `explain`, with a shell command if the broker suggests one."""

    sentence: str
    command: str | None


@dataclass(frozen=True, slots=True)
class JobCopy:
    """A job in one queue. A message that was routed to several queues has a copy in each."""

    queue: str
    #: The current ID, which changes when the job is dead-lettered, moved or redriven.
    id: str
    #: The ID that the publisher received.
    first_id: str
    state: str
    #: When a delayed job becomes ready.
    until: datetime | None
    deliveries: int
    #: The number of failed attempts, and the reason for the latest.
    failed: int
    reason: str


@dataclass(frozen=True, slots=True)
class JobEvent:
    """A step in a job's history. `cause`, `consumer` and `reason` can be empty."""

    time: datetime
    queue: str
    #: `failed`, `dead_lettered`, `moved`, `canceled`, `discarded` or `acked`.
    event: str
    cause: str
    consumer: str
    reason: str


@dataclass(frozen=True, slots=True)
class JobFailure:
    """The details of a failed attempt. `stack` and `host` are empty if the worker sent none."""

    time: datetime | None
    queue: str
    reason: str
    #: The error with its stack trace and its causes, shortened to about 4 KB.
    stack: str
    #: The worker's host name.
    host: str
    #: How long the handler ran.
    duration: timedelta | None


@dataclass(frozen=True, slots=True)
class JobStatus:
    """The state and history of a job. A newer broker can add states and events."""

    #: `ready`, `delayed`, `blocked`, `delivered`, `leaving` or `dead` while the job is in a queue,
    #: and otherwise `acked`, `canceled`, `discarded` or `unknown`.
    state: str
    copies: tuple[JobCopy, ...]
    #: Oldest first.
    events: tuple[JobEvent, ...]
    #: The broker remembers outcomes back to this time.
    since: datetime
    #: Oldest first.
    failures: tuple[JobFailure, ...] = ()
