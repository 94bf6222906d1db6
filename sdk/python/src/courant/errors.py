"""The errors that the client raises, and the exceptions that a handler can raise."""

from __future__ import annotations

from datetime import timedelta
from typing import Literal

from .stats import JobStatus

Retry = Literal["never", "changed", "later"]


class CourantError(Exception):
    """The base class of all errors of this package."""

    #: The broker's error number and name. They are None if the error arose in the client.
    number: int | None = None
    name: str | None = None
    #: Whether a retry can succeed: `later`, after the request is `changed`, or `never`.
    retry: Retry = "never"
    #: True if the request was sent, so that it may have taken effect despite this error.
    outcome_unknown: bool = False
    #: The broker was unreachable or did not respond, which costs a job no attempt.
    _is_trouble = False


class ConfigError(CourantError, ValueError):
    """A URL, destination, option or configuration file is invalid."""

    retry: Retry = "changed"


class ConnectionFailedError(CourantError, ConnectionError):
    """No broker is reachable, or the connection was lost during a request that is not repeated."""

    retry: Retry = "later"
    _is_trouble = True


class TimedOutError(CourantError, TimeoutError):
    """No confirm, reply or result arrived in time. See `outcome_unknown`."""

    retry: Retry = "later"


class BrokerError(CourantError):
    """The broker rejected a request. `number` and `name` are stable, but the text is not."""

    number: int
    name: str

    def __init__(self, number: int, name: str, retry: Retry, description: str) -> None:
        super().__init__(number, name, retry, description)
        self.number, self.name, self.retry, self.description = number, name, retry, description

    def __str__(self) -> str:
        return f"{self.description} (error {self.number}, {self.name})"


class PublisherFullError(CourantError):
    """A publisher with `when_full="fail"` has `queue_size` unconfirmed messages."""

    retry: Retry = "later"


class SubscriptionEndedError(CourantError):
    """The broker ended a subscription, for example because its queue was deleted."""


class ClosedError(CourantError):
    """The client, publisher or subscription is closed."""


class DecodeError(CourantError, ValueError):
    """A payload does not match its content type or the requested type."""


class HandlerCancelledError(CourantError):
    """A handler was interrupted by a cancel, a lost lease, the worker's timeout or a shutdown."""


class NoResultError(CourantError):
    """A job has ended without a result, or is unknown. `status` tells what happened to it."""

    def __init__(self, description: str, status: JobStatus) -> None:
        super().__init__(description, status)
        self.status = status

    def __str__(self) -> str:
        return str(self.args[0])


class WebhookError(CourantError):
    """A request is not a valid webhook. Respond to it with the status 401."""

    def __init__(self, reason: Literal["header", "signature", "timestamp"], detail: str) -> None:
        super().__init__(reason, detail)
        self.reason = reason

    def __str__(self) -> str:
        return f"cannot verify the webhook: {self.args[1]}"


class Reject(Exception):  # noqa: N818
    """Raise this in a handler to dead-letter the message without further attempts."""


class Snooze(Exception):  # noqa: N818
    """Raise this in a handler to receive the message again later. It is not a failed attempt.

    A negative duration raises `ConfigError` instead, which fails the attempt.
    """

    def __init__(
        self, seconds: float | timedelta = 0, *, minutes: float = 0, hours: float = 0
    ) -> None:
        delay = seconds if isinstance(seconds, timedelta) else timedelta(seconds=seconds)
        self.delay = delay + timedelta(minutes=minutes, hours=hours)
        if self.delay < timedelta():
            raise ConfigError(
                f"the snooze duration must not be negative, but is {self.delay.total_seconds():g} "
                "s: snooze only until a time in the future"
            )
        super().__init__(self.delay)
