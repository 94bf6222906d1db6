"""The live subscription of the blocking API."""

from __future__ import annotations

from .._core.live import Live
from .._time import Duration, seconds
from ..errors import ClosedError
from ..message import Message
from .link import Link


class Subscription:
    """An iterator over live messages, which ends when it or its client is closed."""

    #: Keeps the client, and with it the connection, from being garbage-collected.
    _client: object

    def __init__(self, link: Link, live: Live) -> None:
        self._link, self._live = link, live

    @property
    def dropped(self) -> int:
        """The number of messages that were dropped because the buffer was full."""
        return self._live.dropped

    def get(self, timeout: Duration | None = None) -> Message:
        """Returns the next message, or raises `TimedOutError`."""
        limit = None if timeout is None else seconds(timeout, "timeout")
        return self._link.run(self._live.next(), limit)

    def close(self) -> None:
        """Unsubscribes."""
        with self._link.lock:
            self._live.close()

    def __iter__(self) -> Subscription:
        return self

    def __next__(self) -> Message:
        try:
            return self.get()
        except ClosedError:
            raise StopIteration from None

    def __enter__(self) -> Subscription:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
