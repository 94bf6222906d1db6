"""Maintains Django's database connections between jobs, as Django does between requests."""

from __future__ import annotations

import logging
import sys
from typing import Any

logger = logging.getLogger("courant")
MODULE = "django.db"
#: The connections and pools of the parent process, which a destructor would close for it too.
_inherited: list[object] = []


def _connections() -> Any:
    # Another thread can be in the middle of importing Django.
    connections = getattr(sys.modules.get(MODULE), "connections", None)
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    return connections if settings is not None and settings.configured else None


def close_connections(*, old: bool, broken: bool) -> None:
    """Closes this thread's connections that exceed `CONN_MAX_AGE`, or that fail a ping.

    Django reopens them on their next use. A failure here is logged and does not fail a job.
    """
    if (connections := _connections()) is None:
        return
    try:
        for each in connections.all():
            if each.connection is None or each.in_atomic_block:
                continue
            # Without autocommit, the application can have a transaction that spans jobs.
            if old and each.autocommit:
                each.close_if_unusable_or_obsolete()
            if broken and each.connection is not None and not each.is_usable():
                each.close()
    except Exception:
        logger.exception("cannot close Django's old database connections")


def close_before_fork() -> None:
    """Closes this thread's idle database connections and its cache connections.

    SQLite's locks do not survive a fork, and children that shared a Memcached socket would read
    each other's responses.
    """
    if close_caches := getattr(sys.modules.get("django.core.cache"), "close_caches", None):
        close_caches()
    if (connections := _connections()) is not None:
        for each in connections.all():
            if each.connection is not None and each.autocommit and not each.in_atomic_block:
                each.close()


def forget_after_fork() -> None:
    """Makes this process open its own connections, without using or closing the parent's."""
    if (connections := _connections()) is not None:
        for each in connections.all():
            pools = getattr(each, "_connection_pools", {})
            _inherited.append((each, each.connection, pools.copy()))
            pools.clear()
            each.connection = None
            del connections[each.alias]
