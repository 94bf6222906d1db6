"""Converts between Python's times and the protocol's milliseconds."""

from __future__ import annotations

import math
from datetime import datetime, timedelta, timezone

from .errors import ConfigError

#: A number of seconds, or a `timedelta`.
Duration = float | timedelta

EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MILLISECOND = timedelta(milliseconds=1)
_LATEST = (datetime.max.replace(tzinfo=timezone.utc) - EPOCH) // _MILLISECOND


def seconds(duration: Duration, name: str) -> float:
    value = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not isinstance(value, int | float) or not 0 <= value < 1e10:
        raise ConfigError(f"{name} must be 0 or more seconds, or a timedelta, not {duration!r}")
    return value


def milliseconds(duration: Duration, name: str) -> int:
    return math.ceil(round(seconds(duration, name) * 1000, 6))


def to_epoch(moment: datetime) -> int:
    """Returns milliseconds since 1970. A naive time is local, as in `datetime.timestamp`."""
    return (moment.astimezone(timezone.utc) - EPOCH) // _MILLISECOND


def from_epoch(count: int) -> datetime:
    """Returns a UTC time. The protocol has later times than Python, which become the latest."""
    return EPOCH + min(count, _LATEST) * _MILLISECOND
