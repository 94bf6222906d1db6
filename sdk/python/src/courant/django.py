"""Publishes when a Django transaction commits. This module requires Django 4.2 or later."""

from __future__ import annotations

import logging
import sys
from typing import TYPE_CHECKING

from django.conf import settings
from django.core.signals import setting_changed
from django.db import transaction

from ._core import publishing
from ._threaded.client import Client
from ._time import Duration
from .errors import ConfigError
from .message import PublishOptions

if TYPE_CHECKING:
    from typing_extensions import Unpack

_logger = logging.getLogger("courant")
_SETTING = "COURANT"
#: Holds at most one client. `setdefault` needs no lock, which a fork could leave locked.
_clients: dict[str, Client] = {}


def client() -> Client:
    """Returns the process's client, which connects on first use, and again after a fork.

    The setting `COURANT` is a dictionary with `url` and the options of `connect`. Without a `url`,
    the client reads `$COURANT_URL`.
    """
    if existing := _clients.get(_SETTING):
        return existing
    options = getattr(settings, _SETTING, {})
    if not isinstance(options, dict):
        raise ConfigError(
            f"the setting COURANT must be a dictionary, not a {type(options).__name__}: "
            'use COURANT = {"url": "courant://host"}'
        )
    return _clients.setdefault(_SETTING, Client(**options))


def publish_on_commit(
    to: str,
    value: object,
    *,
    using: str | None = None,
    timeout: Duration | None = None,
    **options: Unpack[PublishOptions],
) -> None:
    """Publishes a message after the transaction of the database `using` has committed.

    The message is validated and encoded now, and discarded if the transaction or savepoint rolls
    back. A failure after the commit is logged, and a crash there loses the message. Outside a
    transaction, this publishes at once and raises the errors of `Client.publish`.
    """
    app = client()
    limit, item = app._limit(timeout), publishing.encode(app._settings, to, value, options)
    is_deferred = transaction.get_connection(using).in_atomic_block

    def send() -> None:
        try:
            app._run(publishing.publish(app._session, item), limit)
        except Exception as error:
            # An exception would make Django skip the transaction's other messages and callbacks.
            if not is_deferred:
                raise
            _report(to, error)
        except BaseException as error:
            # Gunicorn ends a request that exceeds its timeout with SystemExit.
            if is_deferred:
                _report(to, error)
            raise

    transaction.on_commit(send, using)


def _report(to: str, error: BaseException) -> None:
    if isinstance(error, Exception):
        fate = "may be lost" if getattr(error, "outcome_unknown", False) else "is lost"
        text = f"the transaction committed, but its message to {to} {fate}: {error}"
    else:
        text = (
            f"the transaction committed, but its message to {to} may be lost, and any later ones "
            f"are lost: {type(error).__name__} interrupted the send"
        )
    if _logger.isEnabledFor(logging.ERROR):
        _logger.error("%s", text, exc_info=error)
    else:
        # A LOGGING setting disables the existing loggers unless it opts out.
        print(f"courant: {text}", file=sys.stderr)


def _on_setting_changed(setting: str, **_: object) -> None:
    """Lets a test select its broker with `override_settings`."""
    if setting == _SETTING:
        _clients.clear()


setting_changed.connect(_on_setting_changed)
