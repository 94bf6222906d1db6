"""The program of a child process, which runs the handler for one job after another."""

from __future__ import annotations

import contextlib
import os
import queue
import resource
import signal
import sys
import threading
from collections.abc import Callable

from ... import _signals
from ..._core.consumer import Consumer
from ..._core.jobs import Completion
from ..._core.outputs import STALLED_AFTER
from ...errors import ConfigError
from ...message import Message, received
from ..link import fork_aware
from ..publisher import Publisher
from ..worker import run_handler
from .channel import CLOSED, Cancel, Channel, Completed, Job, Result, Stalled
from .template import STOP_SIGNALS, flush_streams


class _Completer:
    """Has the parent complete the running job, because the job's connection is there."""

    def __init__(self, channel: Channel) -> None:
        self.responses: queue.SimpleQueue[Completed] = queue.SimpleQueue()
        self._channel = channel
        self._message: Message | None = None
        self._is_waiting = self._is_stalled = False
        # The handler can have threads, and they can outlive it.
        self._lock = threading.Lock()

    def begin(self, message: Message) -> None:
        self._message, message._complete_in_parent = message, self._complete

    def end(self) -> None:
        with self._lock:
            self._message, self._is_stalled = None, False

    def report_stall(self) -> None:
        """The parent enforces the timeout, so it has to know whether the broker is to blame."""
        if self._lock.acquire(blocking=False):
            try:
                job = self._message
                waits = job and (job._is_stalled or (job._outputs and job._outputs.is_stalled()))
                if bool(waits) != self._is_stalled:
                    self._is_stalled = not self._is_stalled
                    self._channel.send(Stalled(self._is_stalled))
            finally:
                self._lock.release()

    def _complete(self, message: Message, completion: Completion) -> None:
        with self._lock:
            if message is not self._message or self._channel.closed:
                raise ConfigError(
                    f"cannot complete job {message.id}: its handler is not running in this process"
                )
            if self._is_waiting:
                # An exception from a signal handler has interrupted the previous call.
                self.responses.get()
            self._is_waiting = False
            self._channel.send(completion)
            self._is_waiting = True
            error = self.responses.get().error
            self._is_waiting = False
        if error:
            raise error


def run_child(channel: Channel, consumer: Consumer, wants_stop: Callable[[], bool]) -> None:
    """Runs jobs until the worker sends None. `consumer` is a copy without a connection."""
    # A service manager signals all processes, but the worker decides when a job ends. Unlike
    # SIG_IGN, a function is not passed on to the handler's subprocesses.
    for number in STOP_SIGNALS:
        _signals.save(number)
        signal.signal(number, lambda *_: None)
    messages: queue.SimpleQueue[Message | None] = queue.SimpleQueue()
    completer = _Completer(channel)
    arguments = channel, consumer, messages, completer
    threading.Thread(target=_receive, args=arguments, name="courant-jobs", daemon=True).start()
    signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
    while message := messages.get():
        completer.begin(message)
        message._started = consumer.session.clock()
        error = run_handler(consumer, message)
        failure = None if error is None else consumer.failure(message, error)
        completer.end()
        _flush_publishers()
        flush_streams()
        channel.send(Result(failure, message._is_void, wants_stop(), _peak_memory_bytes()))
    if flush := getattr(consumer.tracer, "flush", None):
        flush()
    flush_streams()


def _receive(
    channel: Channel,
    consumer: Consumer,
    messages: queue.SimpleQueue[Message | None],
    completer: _Completer,
) -> None:
    message: Message | None = None
    try:
        with contextlib.suppress(*CLOSED):
            while True:
                while not channel.poll(STALLED_AFTER):
                    completer.report_stall()
                match channel.recv():
                    case Job(delivery):
                        message = received(delivery, consumer.session.settings.codecs)
                        message._consumer = consumer
                        messages.put(message)
                    case Cancel(reason) if message:
                        message._cancel(reason)
                    case Completed() as response:
                        completer.responses.put(response)
                    case None:
                        messages.put(None)
    finally:
        # The worker has ended, and the template may have been killed with it.
        os.killpg(0, signal.SIGKILL)


def _flush_publishers() -> None:
    """A later job can kill this process, which must not lose the messages of an acked job."""
    for each in list(fork_aware):
        if isinstance(each, Publisher) and each.pending:
            each.flush()


def _peak_memory_bytes() -> int:
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return peak if sys.platform == "darwin" else peak * 1024
