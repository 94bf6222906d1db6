"""The results of the administration calls."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime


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
