"""Keeps a job from being acked before the broker has its messages, and from failing an attempt
because the broker cannot take them."""

from __future__ import annotations

import contextlib
import logging
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from ..errors import CourantError, HandlerCancelledError, Reject

if TYPE_CHECKING:
    import asyncio

    from ..message import Message

logger = logging.getLogger("courant")

#: The errors of a broker that is low on memory or disk space, or has too much to write.
BLOCKED_ERRORS = frozenset({604, 613, 703})
#: The errors of a full queue or namespace.
FULL_ERRORS = frozenset({403, 608, 612})
#: The others come from a broker that is overloaded, is stopping or is changing its leader.
_TROUBLES = BLOCKED_ERRORS | FULL_ERRORS | {614, 700, 701, 704, 705, 709, 710}
#: The delay of a job that the broker has kept from finishing.
TROUBLE_DELAY_MS = 5000
#: A handler that has waited this many seconds for a confirm is not to blame for its timeout.
STALLED_AFTER = 0.5


def is_trouble(error: BaseException | None) -> bool:
    """Returns True if an exception is, wraps or groups a temporary error of the broker."""
    errors, seen = [error], set()
    while errors:
        if (error := errors.pop()) is None or id(error) in seen:
            continue
        seen.add(id(error))
        if isinstance(error, CourantError) and (error._is_trouble or error.number in _TROUBLES):
            return True
        errors.append(error.__cause__)
        # Python 3.10 has this class only as a backport.
        if any(each.__name__ == "BaseExceptionGroup" for each in type(error).__mro__):
            errors += getattr(error, "exceptions", ())
    return False


def instead_of_reject(job: Message, reject: Reject, error: BaseException) -> BaseException:
    """Chooses a job's outcome if the wait for its messages has failed after a `Reject`."""
    if job._cancellation or is_trouble(error) or not isinstance(error, Exception):
        return error
    logger.warning("could not publish a message of the rejected job %s: %s", job.id, error)
    return reject


class Outputs:
    """The unconfirmed messages of one handler. Their confirms can arrive on any thread."""

    def __init__(self) -> None:
        #: The tasks in which a call has failed.
        self.tasks: set[asyncio.Task[object]] = set()
        #: The handler has returned, so later messages do not belong to its job.
        self.has_returned = False
        #: The first error that the handler has not seen. A temporary one takes precedence.
        self.failure: BaseException | None = None
        self._messages = self._commits = 0
        self._since = 0.0
        self._lock = threading.Lock()
        self._waiters: list[Callable[[], object]] = []

    @staticmethod
    def begin(job: Message | None, *, is_commit: bool = False) -> Outputs | None:
        """Counts a message or a commit of a running handler, until `end`."""
        if job is None:
            return None
        outputs = job._outputs = job._outputs or Outputs()
        with outputs._lock:
            if outputs.has_returned:
                return None
            if not outputs._messages:
                outputs._since = time.monotonic()
            outputs._commits += is_commit
            outputs._messages += not is_commit
        return outputs

    def end(self, failure: CourantError | None = None, *, is_commit: bool = False) -> None:
        with self._lock:
            if failure:
                self._fail(failure)
            self._since = time.monotonic()
            self._commits -= is_commit
            self._messages -= not is_commit
            while self._waiters and not self._messages:
                self._waiters.pop()()

    def _fail(self, error: BaseException | None) -> None:
        # A permanent error does not keep a job from being rejected, but a temporary one must.
        if not self.failure or (is_trouble(error) and not is_trouble(self.failure)):
            self.failure = error

    def is_stalled(self) -> bool:
        return self._messages > 0 and time.monotonic() - self._since >= STALLED_AFTER

    def must_wait(self, wake: Callable[[], object], *, is_final: bool) -> bool:
        """Returns True if `wake` will be called. Otherwise, it raises any failure."""
        with self._lock:
            self.has_returned |= is_final
            if self._messages or (is_final and self._commits):
                self._waiters.append(wake)
                return True
        for task in tuple(self.tasks):
            # This is asyncio's only record of an exception that was never retrieved.
            if getattr(task, "_log_traceback", False):
                self._fail(task.exception())
        if self.failure:
            raise self.failure
        return False


#: Shared by the jobs whose handlers have ended without publishing.
_NONE = Outputs()
_NONE.has_returned = True


def close(job: Message) -> None:
    """Makes the tasks that outlive a job's handler ordinary producers."""
    if job._outputs:
        job._outputs.has_returned = True
    else:
        job._outputs = _NONE


def watch_task(job: Message | None) -> None:
    """Makes a job fail if the current task ends with an error that the handler never retrieves."""
    if job and (task := _current_task()):
        job._outputs = job._outputs or Outputs()
        if not job._outputs.has_returned:
            job._outputs.tasks.add(task)


def _current_task() -> asyncio.Task[object] | None:
    module = sys.modules.get("asyncio")
    try:
        return module.current_task() if module else None
    except RuntimeError:
        # A blocking handler has no running loop.
        return None


@contextlib.contextmanager
def tracked(job: Message | None, *, is_commit: bool = False) -> Iterator[Outputs | None]:
    """Covers a call that raises its error, which fails the job unless the handler sees it."""
    outputs, failure = Outputs.begin(job, is_commit=is_commit), None
    try:
        yield outputs
    except CourantError as error:
        failure = error
        if outputs and (task := _current_task()):
            outputs.tasks.add(task)
            # The task may handle the error. A temporary one still postpones the job.
            failure = error if is_trouble(error) else None
        raise
    finally:
        if outputs:
            outputs.end(failure if outputs.has_returned else None, is_commit=is_commit)


def wait(job: Message | None, *, is_final: bool = False) -> None:
    """Blocks until the broker has confirmed the messages of a job's handler."""
    while job and job._outputs:
        idle = threading.Event()
        if not job._outputs.must_wait(idle.set, is_final=is_final):
            return
        while not idle.wait(0.1):
            if job.cancelled:
                raise HandlerCancelledError(job._cancellation)
