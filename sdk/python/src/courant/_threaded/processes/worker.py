"""A worker that keeps the connection and the leases, and passes each job to a child process.

Each of its threads has at most one child, which it starts when it has a job. A message is acked
only if the child reports that the handler returned.
"""

from __future__ import annotations

import contextlib
import logging
import math
import os
import signal
import threading
import time
from collections.abc import Callable

from ..._core import jobs, outcomes
from ..._core.base import CLEANUP_SECONDS
from ..._core.consumer import SHUT_DOWN, Consumer
from ..._core.outcomes import Outcome
from ...errors import ClosedError, CourantError
from ...message import Message
from ..worker import Worker
from .channel import CLOSED, Cancel, Completed, Job, Result, Stalled
from .child import run_child
from .template import Template

logger = logging.getLogger("courant")

#: How long a handler can clean up before it is killed. The first retry takes longer.
PATIENCE_SECONDS = 0.5
_POLL_SECONDS = 0.05
#: A job of this size fits in a socket's buffer, so sending it cannot block.
_SMALL_JOB_BYTES = 4096


class _Child:
    """The worker's side of a child process."""

    def __init__(self, template: Template) -> None:
        self._template = template
        self.pid, self.channel = template.start_child()
        self.jobs = self.memory_bytes = 0

    def send(self, message: Message, timeout: float) -> None:
        """Sends a job, and kills a process that is too stuck to read it within `timeout`."""
        fields = message._flags, message._handle, message.attempt, message._key, message._block
        job = Job((*fields, message.payload))
        if len(message._block) + len(message.payload) <= _SMALL_JOB_BYTES:
            self.channel.send(job)
            return
        limit = min(timeout, threading.TIMEOUT_MAX)
        watchdog = threading.Timer(limit, os.kill, (self.pid, signal.SIGKILL))
        watchdog.start()
        try:
            self.channel.send(job)
        finally:
            watchdog.cancel()

    def kill(self) -> str:
        """Ends the process if it is still running, and describes how it ended."""
        code = self._template.end_child(self.pid)
        self.channel.close()
        if code is None:
            return "ended unexpectedly"
        if code >= 0:
            return f"exited with status {code}"
        return f"was killed by signal {-code} ({signal.strsignal(-code)})"

    def retire(self) -> None:
        """Gives an idle process time to export its spans, and ends it."""
        with contextlib.suppress(*CLOSED):
            self.channel.send(None)
            self.channel.poll(CLEANUP_SECONDS)
        self.kill()


class ProcessWorker(Worker):
    """A worker with the option `processes`. The constructor forks the template."""

    def __init__(
        self,
        consumer: Consumer,
        on_end: Callable[[Worker], object],
        wants_stop: Callable[[], bool],
        on_stop: Callable[[], object],
    ) -> None:
        """If `wants_stop` returns True in a child after a job, the parent calls `on_stop`."""
        super().__init__(consumer, on_end)
        self._on_stop = on_stop
        self._threads: list[threading.Thread] = []
        self._template = Template(lambda channel: run_child(channel, consumer, wants_stop))

    def _release(self) -> None:
        deadline = time.monotonic() + CLEANUP_SECONDS
        for thread in self._threads:
            thread.join(max(deadline - time.monotonic(), 0))
        self._template.close()

    def _handle(self) -> None:
        self._threads.append(threading.current_thread())
        child: _Child | None = None
        while message := self._take():
            try:
                child = self._ready(child)
                failure = self._run(child, message)
            except ClosedError as error:
                child, failure = None, outcomes.snooze()
                with self._link.lock:
                    self._consumer.stop(error)
            except OSError as error:
                child = None
                failure = self._fail(message, f"cannot start a process for the handler: {error}")
            with self._link.lock:
                self._consumer.finish(message, failure)
            if child and not child.channel.closed and self._is_spent(child):
                child.retire()
        if child and not child.channel.closed:
            child.retire()

    def _take(self) -> Message | None:
        with self._link.lock:
            while (message := self._consumer.take()) is None and not self._consumer.is_stopping:
                self._changed.wait()
            return message

    def _ready(self, child: _Child | None) -> _Child:
        """Returns a running child. One that ended between two jobs fails no attempt."""
        if child and not child.channel.closed:
            if not child.channel.poll():
                return child
            source = self._consumer.spec.source
            logger.warning("the idle process %d of %s %s", child.pid, source, child.kill())
        return _Child(self._template)

    def _is_spent(self, child: _Child) -> bool:
        spec = self._consumer.spec
        return child.jobs >= spec.max_jobs or child.memory_bytes > spec.max_memory_bytes

    def _run(self, child: _Child, message: Message) -> Outcome | None:
        """Runs a job, and returns None if its handler returned."""
        if result := self._exchange(child, message):
            child.jobs, child.memory_bytes = child.jobs + 1, result.memory_bytes
            if result.is_void:
                message._is_void = True
            if result.wants_stop:
                self._on_stop()
            return result.failure
        ending = child.kill()
        if message._cancellation:
            message._is_void = True
        if message._cancellation == SHUT_DOWN:
            return outcomes.snooze()
        if self._consumer.is_withdrawn(message):
            about = child.pid, self._consumer.spec.source, ending, message._cancellation
            logger.info("the process %d of %s %s: %s", *about)
            return outcomes.snooze()
        return self._fail(message, f"the handler's process {child.pid} {ending}")

    def _exchange(self, child: _Child, message: Message) -> Result | None:
        """Returns None if the child has ended, or has to be killed."""
        is_told, kill_at = False, math.inf
        with contextlib.suppress(*CLOSED):
            child.send(message, self._consumer.spec.timeout + PATIENCE_SECONDS)
            while True:
                if child.channel.poll(_POLL_SECONDS):
                    sent: Result | Stalled | jobs.Completion = child.channel.recv()
                    if isinstance(sent, Result):
                        return sent
                    if isinstance(sent, Stalled):
                        message._is_stalled = sent.is_stalled
                    else:
                        child.channel.send(self._complete(message, sent))
                if message._cancellation and not is_told:
                    is_told = True
                    child.channel.send(Cancel(message._cancellation))
                if self._consumer.is_out_of_time(message):
                    kill_at = min(kill_at, time.monotonic() + PATIENCE_SECONDS)
                if time.monotonic() >= kill_at:
                    break
        return None

    def _complete(self, message: Message, completion: jobs.Completion) -> Completed:
        session = self._link.session
        try:
            completer = jobs.Completer(session, message, completion)
            while not completer.is_done:
                self._link.run(completer.attempt(), session.settings.timeout)
        except CourantError as error:
            return Completed(error)
        return Completed(None)

    def _fail(self, message: Message, reason: str) -> Outcome:
        about = message.attempt, message.id, self._consumer.spec.source, reason
        logger.error("attempt %d failed for message %s of %s: %s", *about)
        return outcomes.nack(message.attempt, reason, self._consumer.details(message))
