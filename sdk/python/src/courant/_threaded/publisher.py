"""The buffered publisher of the blocking API."""

from __future__ import annotations

import atexit
import functools
import threading
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING

from .._core.base import BasePublisher
from .._core.publishing import Pool, encode
from .._time import Duration, seconds
from ..message import PublishOptions
from . import process_exit
from .link import Link, fork_aware

if TYPE_CHECKING:
    from typing_extensions import Unpack


class Publisher(BasePublisher):
    """Publishes in the background from a bounded queue. It is safe to share between threads."""

    def __init__(self, new_pool: Callable[[], Pool], on_close: Callable[[Publisher], None]) -> None:
        self._new_pool, self._on_close = new_pool, on_close
        self._register()

    def _register(self) -> None:
        self._links: list[Link] = []
        self._open()
        fork_aware.add(self)
        self._close_at_exit = functools.partial(_close, weakref.ref(self))
        atexit.register(self._close_at_exit)
        weakref.finalize(self, _release, self._links, self._close_at_exit).atexit = False

    def _open(self) -> None:
        self._pool, self._lock = self._new_pool(), threading.RLock()
        self._pool.set_owner(self)
        # The finalizer shares this list.
        self._links[:] = [Link(session, self._lock) for session in self._pool.sessions]
        self._settings = self._pool.sessions[0].settings
        self._is_used = False

    def _after_fork(self) -> None:
        # The pending messages belong to the parent.
        self._pool.pinned = None
        if not self._pool.is_closing:
            self._open()

    def publish(self, to: str, value: object, **options: Unpack[PublishOptions]) -> None:
        """Queues a message. With `when_full="block"`, this waits while the queue is full."""
        item, ordering = encode(self._settings, to, value, options), options.get("ordering")
        if self._pool.owner() is None and not self._pool.is_closing:
            # The `__del__` of an object in a reference cycle runs after the finalizer.
            self._register()
        if not self._is_used:
            self._is_used = True
            process_exit.register(self._close_at_exit)
        with self._lock:
            if self._pool.offer(item, ordering):
                return
        self._links[0].run(self._pool.enqueue(item, ordering), None)

    def flush(self, timeout: Duration | None = None) -> None:
        """Waits until every queued message is confirmed or has been passed to `on_error`."""
        limit = None if timeout is None else seconds(timeout, "timeout")
        self._links[0].run(self._pool.flush(), limit)

    def close(self, timeout: Duration | None = None) -> None:
        """Flushes and disconnects.

        After `timeout` (by default the client's), it passes the remaining messages to `on_error`
        and raises `TimedOutError`.
        """
        limit = self._settings.timeout if timeout is None else seconds(timeout, "timeout")
        atexit.unregister(self._close_at_exit)
        try:
            self._links[0].run(self._pool.begin_close(), limit)
        finally:
            for link in self._links:
                link.close()
            process_exit.unregister(self._close_at_exit)
            self._on_close(self)

    def __enter__(self) -> Publisher:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _close(reference: weakref.ref[Publisher]) -> None:
    if publisher := reference():
        publisher.close()


def _release(links: list[Link], close_at_exit: Callable[[], None]) -> None:
    """Finalizes a publisher. This can run on any thread, so it takes no lock and does not wait."""
    for link in links:
        link.abandon()
    atexit.unregister(close_at_exit)
    process_exit.unregister(close_at_exit)
