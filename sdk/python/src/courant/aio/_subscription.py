"""The live subscription of the asyncio API."""

from __future__ import annotations

from .._core.live import Live
from .._time import Duration, seconds
from ..errors import ClosedError
from ..message import Message
from ._link import Link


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

    async def get(self, timeout: Duration | None = None) -> Message:
        """Returns the next message, or raises `TimedOutError`."""
        limit = None if timeout is None else seconds(timeout, "timeout")
        return await self._link.run(self._live.next(), limit)

    async def close(self) -> None:
        """Unsubscribes."""
        self._live.close()

    def __aiter__(self) -> Subscription:
        return self

    async def __anext__(self) -> Message:
        try:
            return await self.get()
        except ClosedError:
            raise StopAsyncIteration from None

    async def __aenter__(self) -> Subscription:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
