"""Drives a session with a socket and a background thread."""

from __future__ import annotations

import contextlib
import logging
import os
import selectors
import socket
import threading
import time
import weakref
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, Protocol, TypeVar

from .._core.base import CLEANUP_SECONDS
from .._core.calls import Call, Flow, advance
from .._core.session import Session, State
from ..errors import ClosedError

try:
    from ssl import SSLWantReadError, SSLWantWriteError

    _WOULD_BLOCK: tuple[type[OSError], ...] = (BlockingIOError, SSLWantReadError, SSLWantWriteError)
except ImportError:
    _WOULD_BLOCK = (BlockingIOError,)

logger = logging.getLogger("courant")
T = TypeVar("T")

#: At least the size of a TLS record, so that a read leaves no decrypted data behind.
_READ_SIZE = 64 << 10
_WRITE_SIZE = 256 << 10
_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)


class ForkAware(Protocol):
    def _after_fork(self) -> None:
        """Discards the threads, locks and connections that belong to the parent process."""


fork_aware: weakref.WeakSet[ForkAware] = weakref.WeakSet()


def _reset_after_fork() -> None:
    # The links come first, because their owners create new sessions from the old ones.
    for each in sorted(fork_aware, key=lambda each: not isinstance(each, Link)):
        each._after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reset_after_fork)


class Link:
    """A session and its thread, which starts on first use. `lock` guards the session."""

    def __init__(self, session: Session, lock: threading.RLock | None = None) -> None:
        self.session = session
        self.lock = lock or threading.RLock()
        self._thread: threading.Thread | None = None
        self._socket: socket.socket | None = None
        self._alarm: tuple[socket.socket, socket.socket] | None = None
        self._is_woken = False
        self._is_asleep = False
        self._is_abandoned = False
        session.wake = self._wake
        fork_aware.add(self)

    def run(self, flow: Flow[T], timeout: float | None) -> T:
        """Runs a flow, and blocks for each of its calls. The timeout covers all of them."""
        deadline = None if timeout is None else time.monotonic() + timeout
        call: Call | None = None
        try:
            while True:
                done = threading.Lock()
                done.acquire()
                with self.lock:
                    if call and timeout is not None:
                        call.time_out(timeout, self.session.hint())
                    call = advance(flow, call)
                    call.notify = done.release
                    self._start()
                if isinstance(threading.current_thread(), _IoThread):
                    raise RuntimeError("on_error must not wait for the broker: use another thread")
                if call.restarts and timeout is not None:
                    done.acquire()
                    deadline = time.monotonic() + timeout
                    continue
                done.acquire(
                    timeout=-1 if deadline is None else max(deadline - time.monotonic(), 0)
                )
        except StopIteration as end:
            result: T = end.value
            return result
        except BaseException:
            with self.lock:
                if call:
                    call.give_up()
                flow.close()
            raise

    def close(self) -> None:
        self.run(self.session.quit(), CLEANUP_SECONDS)
        if self._thread and self._thread is not threading.current_thread():
            # A dial cannot be interrupted, but its thread ends as soon as it returns.
            self._thread.join(0.2)

    def abandon(self) -> None:
        """Makes the thread close the session. A finalizer can run anywhere, so it takes no lock."""
        self._is_abandoned = True
        if alarm := self._alarm:
            with contextlib.suppress(OSError):
                alarm[1].send(b"\0")

    def _after_fork(self) -> None:
        # If the child kept the socket open, the broker would not notice the parent's death.
        for each in (self._socket, *(self._alarm or ())):
            if each:
                each.close()
        self.lock, self._thread, self._socket, self._alarm = threading.RLock(), None, None, None
        self._is_asleep = False
        if self.session.state is not State.CLOSED:
            error = ClosedError("the connection belongs to the parent process")
            self.session.state, self.session.error = State.CLOSED, error

    def _start(self) -> None:
        if self._thread is None and self.session.state is not State.CLOSED:
            self._alarm = socket.socketpair()
            self._thread = _IoThread(target=self._serve, name="courant-io", daemon=True)
            self._thread.start()

    def _wake(self) -> None:
        self._is_woken = True
        if self._is_asleep and self._alarm:
            self._is_asleep = False
            self._alarm[1].send(b"\0")
        elif self._thread is None:
            self._start()

    def _serve(self) -> None:
        try:
            while self.session.state is not State.CLOSED:
                self._serve_connection()
        except BaseException as error:
            logger.exception("the connection's thread failed")
            with self.lock:
                self.session.close(ClosedError(f"the connection's thread failed: {error!r}"))
        finally:
            with self.lock:
                alarm, self._alarm = self._alarm, None
            for end in alarm or ():
                end.close()

    def _serve_connection(self) -> None:
        session = self.session
        self._idle(lambda: session.dial_at)
        if session.state is State.CLOSED:
            return
        if (source := session.settings.token_source) and not self._fetch_token(source):
            return
        try:
            self._socket = self._dial()
            with self.lock:
                if session.state is not State.DOWN:
                    return
                session.on_open()
            self._pump(self._socket)
        except (OSError, UnicodeError) as error:
            with self.lock:
                session.on_lost(error)
        finally:
            if self._socket:
                self._socket.close()
                self._socket = None

    def _idle(self, until: Callable[[], float]) -> None:
        """Runs the timers while there is no connection. `until` can change at each `wake`."""
        session = self.session
        while True:
            with self.lock:
                self._is_woken = False
                session.timers.run(session.clock())
                if session.state is not State.DOWN or session.clock() >= (end := until()):
                    return
            self._sleep(end, 0)

    def _fetch_token(self, source: Callable[[], object]) -> bool:
        """Calls the token source on its own thread, so that it cannot hold up the timers."""
        session = self.session
        result: Future[object] = Future()

        def fetch() -> None:
            try:
                result.set_result(source())
            except BaseException as error:
                result.set_exception(error)
            with self.lock:
                self._wake()

        deadline = session.clock() + session.settings.timeout
        threading.Thread(target=fetch, name="courant-token", daemon=True).start()
        self._idle(lambda: 0 if result.done() else deadline)
        with self.lock:
            if not result.done():
                session.on_token_error(None)
            elif (error := result.exception()) is not None:
                session.on_token_error(error)
            else:
                return session.on_token(result.result()) and session.state is State.DOWN
        return False

    def _dial(self) -> socket.socket:
        settings, address = self.session.settings, self.session.address
        connection = socket.create_connection(address, settings.dial_timeout)
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(connection.close)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls := settings.renewed_tls():
                connection = tls.wrap_socket(connection, server_hostname=address.host)
            connection.setblocking(False)
            on_failure.pop_all()
        return connection

    def _pump(self, connection: socket.socket) -> None:
        session, limit = self.session, self.session.settings.write_timeout
        unsent, write_by = memoryview(b""), 0.0
        while True:
            data, has_written = None, False
            with contextlib.suppress(*_WOULD_BLOCK):
                if not (data := connection.recv(_READ_SIZE)):
                    raise ConnectionError("the broker closed the connection")
            with self.lock:
                if data:
                    session.on_data(data)
                session.timers.run(session.clock())
                if session.state in (State.DOWN, State.CLOSED):
                    return
                if not unsent:
                    unsent, write_by = memoryview(session.take_output()), session.clock() + limit
                self._is_woken = False
            if unsent:
                with contextlib.suppress(*_WOULD_BLOCK):
                    unsent = unsent[connection.send(unsent[:_WRITE_SIZE]) :]
                    write_by = session.clock() + limit
                    has_written = True
            if unsent and session.clock() > write_by:
                raise TimeoutError(f"the broker accepted no data for {limit:g} s")
            if unsent:
                self._sleep(write_by, selectors.EVENT_READ | selectors.EVENT_WRITE)
            elif not has_written:
                self._sleep(None, selectors.EVENT_READ)

    def _sleep(self, until: float | None, events: int) -> None:
        """Waits for the socket, a timer or `wake`."""
        with self.lock:
            if self._is_abandoned:
                self.session.close(ClosedError("the client was garbage-collected"))
            if self._is_woken or self.session.state is State.CLOSED:
                return
            assert self._alarm
            self._is_asleep, alarm = True, self._alarm[0]
            times = [each for each in (until, self.session.timers.next_due) if each is not None]
        selector: Any = _Selector()
        selector.register(alarm, selectors.EVENT_READ)
        if events:
            selector.register(self._socket, events)
        timeout = min(times, default=float("inf")) - self.session.clock()
        ready = selector.select(min(timeout, 3600))
        self._is_asleep = False
        # With gevent, this thread is a greenlet. It survives a fork, which closes the alarm.
        if self._alarm and any(key.fileobj is alarm for key, _ in ready):
            alarm.recv(4096)


class _IoThread(threading.Thread):
    """A connection's thread, which would deadlock if it waited for a call."""

    def _delete(self) -> None:
        # `threading` forgets its threads in a fork, but with gevent they still end in the child.
        with contextlib.suppress(KeyError):
            super()._delete()  # type: ignore[misc]
