"""The template process, from which a worker's children are forked.

A fork copies the locks that other threads hold, so a running worker must not fork. The template is
forked once, before the worker's threads start. It has one thread and runs no application code.
Unlike a new interpreter, its children have the handler, the codecs, the tracer and a configured
Django without importing or pickling anything.

The template and each child have a session of their own, so only the worker receives Ctrl-C. When
the worker ends for any reason, the template kills the children.
"""

from __future__ import annotations

import contextlib
import gc
import os
import signal
import socket
import sys
import threading
import traceback
from collections.abc import Callable
from multiprocessing.reduction import recv_handle, send_handle

from ..._core import django_db
from ...errors import ClosedError
from .channel import CLOSED, Channel

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
#: The requests to the template. A process ID is the request to reap that child.
_START, _QUIT = "start", "quit"


class Template:
    """The worker's side of the template. Threads can share it."""

    def __init__(self, run_child: Callable[[Channel], None]) -> None:
        self._lock, worker = threading.Lock(), os.getpid()
        django_db.close_before_fork()
        self._pid, self._channel = _fork(lambda channel: _serve(channel, worker, run_child))

    def start_child(self) -> tuple[int, Channel]:
        """Raises `OSError` if the fork fails, and `ClosedError` if the template has ended."""
        with self._lock:
            try:
                self._channel.send(_START)
                reply: int | OSError = self._channel.recv()
                if isinstance(reply, int):
                    descriptor = recv_handle(self._channel)
                    # `socket.setdefaulttimeout` makes the transfer change this mode.
                    os.set_blocking(self._channel.fileno(), True)
                    return reply, Channel(descriptor)
            except (*CLOSED, RuntimeError):
                raise ClosedError(
                    f"cannot start a process for a handler: the template process {self._pid} has "
                    "ended. Restart the worker."
                ) from None
        raise reply

    def end_child(self, pid: int) -> int | None:
        """Kills a child and its subprocesses, and returns its exit code if that is known."""
        with self._lock, contextlib.suppress(*CLOSED):
            if not self._channel.closed:
                _kill(pid)
                self._channel.send(pid)
                code: int = self._channel.recv()
                return code
        return None

    def close(self) -> None:
        """Ends the template and the remaining children."""
        with self._lock, contextlib.suppress(ChildProcessError):
            if not self._channel.closed:
                with self._channel, contextlib.suppress(*CLOSED):
                    self._channel.send(_QUIT)
                os.waitpid(self._pid, 0)


def flush_streams() -> None:
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(AttributeError, OSError, ValueError):
            stream.flush()


def _fork(run: Callable[[Channel], None]) -> tuple[int, Channel]:
    """Runs a function in a new process and session, in which the stop signals are blocked."""
    flush_streams()
    ours, theirs = socket.socketpair()
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
    try:
        if pid := os.fork():
            return pid, Channel(ours.detach())
        # The process must not return, or run the exit handlers and destructors of its parent.
        try:
            gc.freeze()
            os.setsid()
            ours.close()
            run(Channel(theirs.detach()))
            os._exit(0)
        except BaseException:
            traceback.print_exc()
        finally:
            os._exit(1)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        ours.close()
        theirs.close()


def _serve(channel: Channel, worker: int, run_child: Callable[[Channel], None]) -> None:
    """Reaps a child only on request, so that its ID is not reused while the worker needs it."""
    signal.set_wakeup_fd(-1)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    django_db.forget_after_fork()
    children: set[int] = set()
    try:
        # A fork in a C library can keep the worker's end of the channel open.
        while os.getppid() == worker:
            if not channel.poll(1):
                continue
            if (request := channel.recv()) == _QUIT:
                break
            if request != _START:
                children.remove(request)
                channel.send(os.waitstatus_to_exitcode(os.waitpid(request, 0)[1]))
                continue
            try:
                pid, to_child = _fork(run_child)
            except OSError as error:
                channel.send(error)
                continue
            children.add(pid)
            with to_child:
                channel.send(pid)
                send_handle(channel, to_child.fileno(), worker)
            os.set_blocking(channel.fileno(), True)
    except CLOSED:
        pass
    finally:
        for pid in children:
            _kill(pid)
        for pid in children:
            os.waitpid(pid, 0)


def _kill(pid: int) -> None:
    # A new child has no process group yet.
    for kill in (os.kill, os.killpg):
        with contextlib.suppress(ProcessLookupError, PermissionError):
            kill(pid, signal.SIGKILL)
