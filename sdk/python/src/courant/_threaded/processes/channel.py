"""The connection between two of a worker's processes, and what they send over it."""

from __future__ import annotations

import os
from multiprocessing.connection import Connection
from typing import NamedTuple

from ..._core.outcomes import Outcome
from ..._core.wire import Delivery
from ...errors import CourantError
from ..link import fork_aware

#: The errors of a channel whose other process has ended.
CLOSED = (EOFError, OSError)


class Job(NamedTuple):
    delivery: Delivery


class Cancel(NamedTuple):
    """Cancels the latest job, which may have ended already."""

    reason: str


class Completed(NamedTuple):
    """The response to a child's `Completion`."""

    error: CourantError | None


class Stalled(NamedTuple):
    """Reports whether the handler is waiting for an overdue confirm."""

    is_stalled: bool


class Result(NamedTuple):
    #: None if the handler returned.
    failure: Outcome | None
    #: The handler noticed its cancellation.
    is_void: bool
    #: The handler called `Client.stop`.
    wants_stop: bool
    memory_bytes: int


class Channel(Connection):
    """A connection that no other process inherits, so that it closes when its process ends."""

    def __init__(self, descriptor: int) -> None:
        super().__init__(descriptor)
        os.set_inheritable(descriptor, False)
        os.set_blocking(descriptor, True)
        fork_aware.add(self)

    def _after_fork(self) -> None:
        self.close()
