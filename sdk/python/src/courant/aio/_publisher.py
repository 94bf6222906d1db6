"""The buffered publisher of the asyncio API."""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING

from .._core.base import BasePublisher
from .._core.publishing import Pool, encode
from .._time import Duration, seconds
from ..message import PublishOptions
from ._link import Link

if TYPE_CHECKING:
    from typing_extensions import Unpack

_YIELD_EVERY = 256


class Publisher(BasePublisher):
    """Publishes in the background from a bounded queue."""

    #: Also keeps the client, which holds the token source, from being garbage-collected.
    _new_pool: Callable[[], Pool]

    def __init__(self, pool: Pool, on_close: Callable[[Publisher], None]) -> None:
        self._on_close = on_close
        self._calls = 0
        self._open(pool)

    def _open(self, pool: Pool) -> None:
        self._pool = pool
        pool.set_owner(self)
        self._links = [Link(session) for session in pool.sessions]
        self._settings = pool.sessions[0].settings
        for link in self._links:
            weakref.finalize(self, link.abandon).atexit = False

    async def publish(self, to: str, value: object, **options: Unpack[PublishOptions]) -> None:
        """Queues a message. With `when_full="block"`, this waits while the queue is full."""
        item, ordering = encode(self._settings, to, value, options), options.get("ordering")
        if self._pool.owner() is None and not self._pool.is_closing:
            # The `__del__` of an object in a reference cycle runs after the finalizers.
            self._open(self._new_pool())
        if not self._pool.offer(item, ordering):
            await self._links[0].run(self._pool.enqueue(item, ordering), None)
        self._calls += 1
        if not self._calls % _YIELD_EVERY:
            # A loop that only publishes has to let the connection send.
            await asyncio.sleep(0)

    async def flush(self, timeout: Duration | None = None) -> None:
        """Waits until every queued message is confirmed or has been passed to `on_error`."""
        limit = None if timeout is None else seconds(timeout, "timeout")
        await self._links[0].run(self._pool.flush(), limit)

    async def close(self, timeout: Duration | None = None) -> None:
        """Flushes and disconnects.

        After `timeout` (by default the client's), it passes the remaining messages to `on_error`
        and raises `TimedOutError`.
        """
        limit = self._settings.timeout if timeout is None else seconds(timeout, "timeout")
        try:
            await self._links[0].run(self._pool.begin_close(), limit)
        finally:
            await asyncio.gather(*(link.close() for link in self._links))
            self._on_close(self)

    async def __aenter__(self) -> Publisher:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
