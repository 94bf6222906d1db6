"""Keeps this package's signal handlers out of forked children.

A child that inherited them would ignore the SIGTERM with which `multiprocessing` ends it. Through
an inherited wakeup descriptor, it would also pass that signal on to its parent.
"""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable
from typing import Any

_replaced: list[tuple[int, Any]] = []
_forking = threading.local()


def save(number: int) -> Callable[[], None]:
    """Saves a signal's handler for forked children, and returns a function that restores it."""
    entry = number, signal.getsignal(number) or signal.SIG_DFL
    _replaced.append(entry)

    def restore() -> None:
        if entry in _replaced:
            signal.signal(*entry)
            _replaced.remove(entry)

    return restore


def _block() -> None:
    # A signal can reach the child before it has restored the handlers.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, [number for number, _ in _replaced])


def _unblock() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _restore_in_child() -> None:
    try:
        if _replaced:
            signal.set_wakeup_fd(-1)
        while _replaced:
            signal.signal(*_replaced.pop())
    finally:
        _unblock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_restore_in_child)
