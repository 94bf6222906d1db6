"""The outbox and the inbox, on the connection or cursor of an asyncio driver."""

from __future__ import annotations

import inspect
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from .._core import sql
from .._core.sql import BaseOutbox, Dialect, OutboxOptions, Statement, Table
from .._threaded.sql import Connection, Cursor
from ..codecs import Codec
from ..errors import ConfigError
from ..message import Message
from ..options import Tracer

if TYPE_CHECKING:
    from typing_extensions import Unpack


class Outbox(BaseOutbox):
    """Inserts messages into an outbox table. `courant.aio.outbox` creates it."""

    _tx: Connection | Cursor

    async def publish(self, to: str, value: object, **options: Unpack[OutboxOptions]) -> None:
        """Inserts a message, which the broker publishes if the transaction commits."""
        await _execute(self._tx, self._table, self._statement(to, value, options))


def outbox(
    tx: Connection | Cursor,
    *,
    table: str = "courant_outbox",
    dialect: Dialect | None = None,
    codecs: Mapping[str, Codec] | None = None,
    tracer: Tracer | None = None,
) -> Outbox:
    """Works as `courant.outbox`, with SQLAlchemy, psycopg, asyncpg, aiosqlite or aiomysql."""
    new = Outbox(Table(tx, table, dialect), codecs, tracer)
    new._tx = tx
    return new


async def inbox(
    tx: Connection | Cursor,
    message: Message | str,
    *,
    queue: str | None = None,
    table: str = "courant_inbox",
    dialect: Dialect | None = None,
) -> bool:
    """Works as `courant.inbox`, and returns True if the message is new."""
    into = Table(tx, table, dialect)
    return sql.is_new(tx, into, await _execute(tx, into, sql.record(into, message, queue)))


async def _execute(tx: Any, table: Table, statement: Statement) -> int:
    """Returns the number of affected rows."""
    if hasattr(tx, "acquire"):
        raise ConfigError("a pool is outside your transaction: pass the connection that runs it")
    if table.is_sqlalchemy:
        return int((await _resolved(tx.execute(*statement.for_sqlalchemy()))).rowcount)
    if table.is_asyncpg:
        if not tx.is_in_transaction():
            raise ConfigError(
                "the asyncpg connection is not in a transaction, so a rollback would not remove "
                "the row: use `async with connection.transaction()`, or with SQLAlchemy pass the "
                "session itself"
            )
        status: str = await tx.execute(statement.sql, *statement.values)
        return int(status.rpartition(" ")[2])
    cursor = await _resolved(tx.cursor()) if hasattr(tx, "cursor") else tx
    try:
        await _resolved(cursor.execute(*statement))
        return int(cursor.rowcount)
    finally:
        if cursor is not tx:
            await _resolved(cursor.close())


async def _resolved(result: Any) -> Any:
    """The drivers differ in which of their methods are asynchronous."""
    return await result if inspect.isawaitable(result) else result
