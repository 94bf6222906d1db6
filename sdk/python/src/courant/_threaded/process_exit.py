"""Closes publishers when a `multiprocessing` child ends.

Such a child skips `atexit`, and a pool ends its children with SIGTERM.
"""

from __future__ import annotations

import importlib
import logging
import os
import signal
import sys
import threading
from collections.abc import Callable

from .. import _signals
from ..errors import CourantError

logger = logging.getLogger("courant")

#: The functions that close the open publishers, by process ID.
_closers: dict[int, set[Callable[[], None]]] = {}


def register(close: Callable[[], None]) -> None:
    """Call this on first use, because a new child discards the finalizers of fork hooks."""
    parent_process = getattr(sys.modules.get("multiprocessing"), "parent_process", None)
    if not parent_process or not parent_process():
        return
    if os.getpid() not in _closers:
        importlib.import_module("multiprocessing.util").Finalize(None, _close_all, exitpriority=20)
    _closers.setdefault(os.getpid(), set()).add(close)
    is_main = threading.current_thread() is threading.main_thread()
    if os.name == "posix" and is_main and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
        _close_on_sigterm()


def unregister(close: Callable[[], None]) -> None:
    _closers.get(os.getpid(), set()).discard(close)


def _close_all() -> None:
    for close in _closers[os.getpid()].copy():
        try:
            close()
        except CourantError as error:
            logger.error("cannot flush a publisher before the process ends: %s", error)


def _close_on_sigterm() -> None:
    """Uses a thread, because the main thread can hold a publisher's lock or be blocked in C."""
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    restore = _signals.save(signal.SIGTERM)

    def on_signal(*_: object) -> None:
        restore()
        os.write(writer, bytes([signal.SIGTERM]))

    def watch() -> None:
        while True:
            is_sigterm = os.read(reader, 1)[0] == signal.SIGTERM
            # The application may have installed a handler of its own in the meantime.
            if is_sigterm and signal.getsignal(signal.SIGTERM) in (on_signal, signal.SIG_DFL):
                _close_all()
                os.kill(os.getpid(), signal.SIGTERM)
                os._exit(128 + signal.SIGTERM)

    threading.Thread(target=watch, name="courant-exit", daemon=True).start()
    if (previous := signal.set_wakeup_fd(writer)) != -1:
        signal.set_wakeup_fd(previous)
    signal.signal(signal.SIGTERM, on_signal)
