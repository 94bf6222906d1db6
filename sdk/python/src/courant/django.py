"""Publishes when a Django transaction commits. This module requires Django 4.2 or later."""

from __future__ import annotations

import functools
import logging
import sys
import uuid
from collections import deque
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from django.conf import settings
from django.core.signals import setting_changed
from django.db import transaction

from ._core import publishing
from ._core.calls import Flow
from ._core.outbox import Outgoing
from ._threaded.client import Client
from ._time import Duration
from .errors import ConfigError, CourantError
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
) -> str:
    """Publishes a message after the transaction of the database `using` has committed.

    The message is validated and encoded now, and discarded if the transaction or savepoint rolls
    back. A transaction's messages are sent together, even if another `on_commit` callback raises.
    A failed send is logged, and a crash after the commit loses the message. Outside a transaction,
    this publishes at once and raises the errors of `Client.publish`.

    Returns `key:KEY`, which `job_status`, `cancel` and `result` accept once the message is sent.
    KEY is the `dedup` option, whose default here is a random key. After the queue's `dedup_window`,
    or for a topic, it finds only a job that is still queued or has a stored result.
    """
    if (key := options.get("dedup")) is None:
        key = options["dedup"] = uuid.uuid4().hex
    app = client()
    limit, item = app._limit(timeout), publishing.encode(app._settings, to, value, options)
    connection = transaction.get_connection(using)
    if connection.in_atomic_block:
        connection.run_and_clear_commit_hooks = functools.partial(_run_callbacks, connection)
        connection.on_commit(_Send(app, limit, [(to, item)]))
    else:
        connection.on_commit(lambda: app._run(publishing.publish(app._session, item), limit))
    return "key:" + (key.decode(errors="replace") if isinstance(key, bytes) else str(key))


def _run_callbacks(connection: Any) -> None:
    """Runs the callbacks of a committed transaction, and sends its messages even if one raises.

    Django skips the callbacks after one that raises, and has no public hook that always runs.
    """
    sends = [entry[1] for entry in connection.run_on_commit if isinstance(entry[1], _Send)]
    # The last callback sends all messages, so that an outage costs only one timeout.
    messages = [message for send in sends for message in send.take()]
    if sends:
        sends[-1].messages, sends[-1].limit = messages, max(send.limit for send in sends)
    try:
        type(connection).run_and_clear_commit_hooks(connection)
    finally:
        if sends:
            sends[-1]()


@dataclass
class _Send:
    """An `on_commit` callback that publishes its messages once, and reports each that fails."""

    app: Client
    limit: float
    messages: list[tuple[str, Outgoing]]

    def take(self) -> list[tuple[str, Outgoing]]:
        messages, self.messages = self.messages, []
        return messages

    def __call__(self) -> None:
        pending = deque(self.take())
        failures: list[tuple[str, BaseException]] = []

        def publish() -> Flow[None]:
            try:
                calls = [next(publishing.publish(self.app._session, item)) for _, item in pending]
                for call in calls:
                    try:
                        yield call
                    except CourantError as error:
                        failures.append((pending[0][0], error))
                    pending.popleft()
            finally:
                # After an interruption, later messages must not be sent without the current one.
                for _, item in pending:
                    if item.call:
                        item.call.give_up()

        try:
            if pending:
                self.app._run(publish(), self.limit)
        except BaseException as error:
            failures.extend((to, error) for to, _ in pending)
            # Gunicorn ends a request that exceeds its timeout with SystemExit.
            if not isinstance(error, CourantError):
                raise
        finally:
            for failure in failures:
                _report(*failure)


def _report(to: str, error: BaseException) -> None:
    if isinstance(error, CourantError):
        fate = f"{'may be' if error.outcome_unknown else 'is'} lost: {error}"
    else:
        fate = f"may be lost: {type(error).__name__} interrupted the send"
    text = f"the transaction committed, but its message to {to} {fate}"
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
