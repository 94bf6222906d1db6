"""What the threaded and the asyncio client have in common."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from .._time import Duration
from ..config import Config
from ..errors import CourantError
from ..message import Message
from ..options import ClientOptions, PublisherOptions, Settings, WorkerOptions, positive
from .consumer import Consumer, WorkerSpec
from .lifetime import for_session
from .live import Requester
from .outbox import Sender
from .publishing import DirectSender, Pool
from .session import Session

#: How long a shutdown waits for cancelled handlers, and for the broker's response to QUIT.
CLEANUP_SECONDS = 2.0


class BaseClient:
    """The settings, the main session and the registered workers of a client."""

    _is_async = False

    def __init__(self, url: str | None, options: ClientOptions) -> None:
        #: The configuration file, if the client was created with `from_config`.
        self.config: Config | None = None
        self._settings = Settings.resolve(url, options)
        self._specs: list[WorkerSpec] = []
        self._new_main_session()

    def _new_main_session(self) -> None:
        self._session = Session(for_session(self._settings), DirectSender())
        self._requester = Requester(self._session)

    def _limit(self, timeout: Duration | None) -> float:
        return self._settings.timeout if timeout is None else positive(timeout, "timeout")

    def _spec(self, source: str, handler: Callable[..., Any], options: WorkerOptions) -> WorkerSpec:
        defaults: WorkerOptions = self.config.worker if self.config else {}
        if "processes" in options:
            defaults = defaults.copy()
            defaults.pop("concurrency", None)
        has_codecs = self._settings.codecs._has_custom
        return WorkerSpec(source, handler, {**defaults, **options}, has_codecs, self._is_async)

    def _new_session(self, sender: Sender, idle: float = 60.0) -> Session:
        settings = for_session(self._settings)
        return Session(settings, sender, idle=idle, first_address=self._session.address_index)

    def _new_consumer(self, spec: WorkerSpec) -> Consumer:
        self._session.check_open()
        return Consumer(self._new_session(DirectSender(), spec.lease), spec)

    def _new_pool(self, options: PublisherOptions) -> Pool:
        defaults: PublisherOptions = self.config.publisher if self.config else {}
        return Pool({**defaults, **options}, self._new_session)


class BasePublisher:
    """The counters of a publisher.

    Its pool keeps a publisher alive while it has pending messages. A publisher that is garbage
    therefore has nothing to send, and its finalizer only has to end the connections.
    """

    _pool: Pool
    _on_error: Callable[[CourantError, str, Message], object] | None

    @property
    def pending(self) -> int:
        """The number of messages that are queued or unconfirmed."""
        return self._pool.pending

    @property
    def confirmed(self) -> int:
        """The number of messages that the broker has confirmed."""
        return self._pool.confirmed_count

    @property
    def dropped(self) -> int:
        """The number of messages that `drop_new` or `drop_old` has discarded."""
        return self._pool.dropped_count

    @property
    def failed(self) -> int:
        """The number of messages that were passed to `on_error`."""
        return self._pool.failed_count
