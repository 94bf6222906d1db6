"""The outbox and the inbox, on a DB-API connection or cursor, or in SQLAlchemy or Django."""

from __future__ import annotations

import contextlib
import inspect
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Protocol

from .._core import sql
from .._core.sql import BaseOutbox, Dialect, OutboxOptions, Statement, Table
from ..codecs import Codec
from ..errors import ConfigError
from ..message import Message
from ..options import Tracer

if TYPE_CHECKING:
    from typing_extensions import Unpack


class Connection(Protocol):
    """A DB-API connection."""

    def cursor(self) -> Any:
        """Returns a new cursor."""


class Cursor(Protocol):
    """A DB-API cursor, or a session or connection of SQLAlchemy."""

    def execute(self, sql: Any, values: Any, /) -> object:
        """Runs a statement."""


class Outbox(BaseOutbox):
    """Inserts messages into an outbox table. `courant.outbox` creates it."""

    _tx: Connection | Cursor

    def publish(self, to: str, value: object, **options: Unpack[OutboxOptions]) -> None:
        """Inserts a message, which the broker publishes if the transaction commits."""
        _execute(self._tx, self._table, self._statement(to, value, options))


def outbox(
    tx: Connection | Cursor,
    *,
    table: str = "courant_outbox",
    dialect: Dialect | None = None,
    codecs: Mapping[str, Codec] | None = None,
    tracer: Tracer | None = None,
) -> Outbox:
    """Publishes through the application's own transaction, without a connection to the broker.

    This never commits. `dialect` is needed only if the driver is not recognized, which must then
    have the placeholder `?` for SQLite, and `%s` otherwise.
    """
    new = Outbox(Table(tx, table, dialect), codecs, tracer)
    new._tx = tx
    return new


def inbox(
    tx: Connection | Cursor,
    message: Message | str,
    *,
    queue: str | None = None,
    table: str = "courant_inbox",
    dialect: Dialect | None = None,
) -> bool:
    """Records a message in the application's own transaction, and returns True if it is new.

    Otherwise, an earlier transaction has handled it. `message` can also be an ID, such as that of
    a webhook, together with `queue`.
    """
    into = Table(tx, table, dialect)
    return sql.is_new(tx, into, _execute(tx, into, sql.record(into, message, queue)))


def _execute(tx: Any, table: Table, statement: Statement) -> int:
    """Returns the number of affected rows."""
    owner = type(tx)
    # An asynchronous driver would return a coroutine and insert nothing.
    if any(inspect.iscoroutinefunction(getattr(owner, it, None)) for it in ("execute", "commit")):
        raise ConfigError(f"the {owner.__name__} is asynchronous: use courant.aio for it")
    if table.is_sqlalchemy:
        return int(tx.execute(*statement.for_sqlalchemy()).rowcount)
    with contextlib.ExitStack() as stack:
        cursor = tx
        if callable(getattr(tx, "cursor", None)):
            cursor = stack.enter_context(contextlib.closing(tx.cursor()))
        cursor.execute(*statement)
        return int(cursor.rowcount)
