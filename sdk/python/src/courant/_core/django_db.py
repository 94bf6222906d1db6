"""Maintains Django's database connections between jobs, as Django does between requests."""

from __future__ import annotations

import logging
import sys

logger = logging.getLogger("courant")
MODULE = "django.db"


def close_connections(*, old: bool, broken: bool) -> None:
    """Closes this thread's connections that exceed `CONN_MAX_AGE`, or that fail a ping.

    Django reopens them on their next use. A failure here is logged and does not fail a job.
    """
    # Another thread can be in the middle of importing Django.
    connections = getattr(sys.modules.get(MODULE), "connections", None)
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    if connections is None or settings is None or not settings.configured:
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
