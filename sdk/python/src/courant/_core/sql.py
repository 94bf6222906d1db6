"""Builds the statements of the outbox and the inbox, for the driver of a connection."""

from __future__ import annotations

import functools
import importlib
import json
import logging
import math
import re
import time
from collections.abc import Mapping
from datetime import datetime
from typing import Any, Literal, NamedTuple, TypedDict

from .._time import Duration, from_epoch
from ..codecs import Codec, Codecs
from ..errors import ConfigError
from ..message import Message, to_properties
from ..options import Tracer, check_names
from . import envelope, properties, publishing, wire
from .properties import HeaderValue

Dialect = Literal["sqlite", "postgres", "mysql"]

#: The dialect of each driver's top-level module, and of each database name of an ORM.
_DIALECTS: dict[str, Dialect] = {
    **dict.fromkeys(("sqlite", "sqlite3", "aiosqlite"), "sqlite"),
    **dict.fromkeys(("postgresql", "psycopg", "psycopg2", "asyncpg"), "postgres"),
    **dict.fromkeys(("mysql", "mariadb", "pymysql", "MySQLdb", "aiomysql"), "mysql"),
}
_TABLE = re.compile(r"[A-Za-z_]\w{0,62}(\.[A-Za-z_]\w{0,62})?", re.ASCII)


class OutboxOptions(TypedDict, total=False):
    """The keyword arguments of an outbox's `publish`, which mean the same as for a client."""

    content_type: str | None
    headers: Mapping[str, HeaderValue] | None
    dedup: object
    ordering: object
    priority: int | None
    ttl: Duration | None
    #: The delay starts at the call, by this machine's clock.
    delay: Duration | None
    deliver_at: datetime | None
    key: str


class Statement(NamedTuple):
    sql: str
    values: tuple[object, ...]

    def for_sqlalchemy(self) -> tuple[object, dict[str, object]]:
        values = {f"p{number}": value for number, value in enumerate(self.values, 1)}
        return importlib.import_module("sqlalchemy").text(self.sql), values


def _orm_database(tx: Any, is_sqlalchemy: bool) -> str:
    """Returns the name that SQLAlchemy or Django has for the database, or an empty string."""
    if not is_sqlalchemy:
        return str(getattr(tx, "vendor", "") or getattr(getattr(tx, "db", None), "vendor", ""))
    if hasattr(tx, "pool"):
        raise ConfigError("an engine is outside your transaction: pass its session or connection")
    return str((tx.get_bind() if hasattr(tx, "get_bind") else tx).dialect.name)


def _has_committed(tx: Any) -> bool:
    """Returns True if the driver reveals that no transaction is open after a statement."""
    django = getattr(tx, "db", tx)
    if hasattr(django, "in_atomic_block"):
        return bool(django.get_autocommit())
    connection = getattr(tx, "connection", tx)
    is_idle = getattr(getattr(connection, "info", None), "transaction_status", None) == 0
    # The lowest bit of MySQL's status is set inside a transaction.
    status = getattr(connection, "server_status", None)
    return (
        is_idle
        or getattr(connection, "in_transaction", None) is False
        or (isinstance(status, int) and not status & 1)
    )


@functools.cache
def _warn_of_autocommit() -> None:
    logging.getLogger("courant").warning(
        "the inbox was called outside a transaction, so a message whose handler fails will be "
        "skipped as a duplicate: call it inside the transaction that does the work"
    )


class Table:
    """A table, with the dialect and the placeholders of a connection or cursor."""

    def __init__(self, tx: object, name: str, dialect: Dialect | None) -> None:
        if not _TABLE.fullmatch(name):
            raise ConfigError(
                f"invalid table name {name!r}: use NAME or SCHEMA.NAME, each with 1 to 63 letters, "
                "digits and underscores, and not starting with a digit"
            )
        modules = [each.__module__.partition(".")[0] for each in type(tx).__mro__]
        # SQLAlchemy also has wrappers of DB-API connections and cursors, which lack `begin`.
        self.is_sqlalchemy = "sqlalchemy" in modules and hasattr(type(tx), "begin")
        vendor = _orm_database(tx, self.is_sqlalchemy)
        self.dialect = dialect or next(filter(None, map(_DIALECTS.get, [*modules, vendor])), None)
        if self.dialect not in ("sqlite", "postgres", "mysql"):
            raise ConfigError(
                f"cannot determine the database of a {modules[0]} {type(tx).__name__}: pass a "
                "connection or a session, or set dialect to sqlite, postgres or mysql"
            )
        self.is_asyncpg = "asyncpg" in modules
        self._mark = "?" if self.dialect == "sqlite" and not vendor else "%s"
        if self.is_asyncpg or self.is_sqlalchemy:
            self._mark = "${}" if self.is_asyncpg else ":p{}"
        quote = "`" if self.dialect == "mysql" else '"'
        self._name = ".".join(quote + part + quote for part in name.split("."))

    def insert(self, verb: str, columns: Mapping[str, object], suffix: str = "") -> Statement:
        """Omits the columns that are None or empty."""
        row = {name: value for name, value in columns.items() if value or value == 0}
        marks = []
        for number, name in enumerate(row, 1):
            mark = self._mark.format(number)
            is_cast = name == "deliver_at" and self.dialect == "postgres"
            marks.append(f"CAST({mark} AS text)::timestamptz" if is_cast else mark)
        sql = f"{verb} INTO {self._name} ({', '.join(row)}) VALUES ({', '.join(marks)}){suffix}"
        return Statement(sql, tuple(row.values()))


class BaseOutbox:
    """The encoding that the blocking and the asyncio outbox share."""

    def __init__(
        self, table: Table, codecs: Mapping[str, Codec] | None, tracer: Tracer | None
    ) -> None:
        self._table, self._codecs, self._tracer = table, Codecs(codecs), tracer

    def _statement(self, to: str, value: object, options: Mapping[str, Any]) -> Statement:
        check_names(options, OutboxOptions)
        key = options.get("key", "")
        wire.destination(to, key)
        if key and not to.startswith("exchange:"):
            raise ConfigError(f"{to} cannot have a routing key: publish to an exchange to use one")
        fields = to_properties({name: each for name, each in options.items() if name != "key"})
        publishing.check(fields)
        payload, content_type = self._codecs.encode(value, fields.get("content_type"))
        publishing.add_trace(self._tracer, to, fields)
        block = properties.encode(fields)
        if len(payload) > wire.PAYLOAD_MAX or len(block) > 0xFFFF:
            raise ConfigError("the message exceeds 16 MiB of payload or 64 KiB of properties")
        fields = properties.decode(block)
        headers = {name: _json(each) for name, each in fields.get("headers", {}).items()}
        columns = {
            "destination": to,
            "routing_key": _text(key.encode(), "key"),
            "payload_bytes": payload,
            "content_type": content_type,
            "headers": headers and json.dumps(headers, separators=(",", ":")),
            "ordering_key": _text(fields.get("ordering_key", b""), "ordering"),
            "priority": fields.get("priority"),
            "deliver_at": self._deliver_at(fields),
            "ttl_ms": fields.get("ttl"),
            "dedup_key": _text(fields.get("dedup_key", b""), "dedup"),
        }
        return self._table.insert("INSERT", columns)

    def _deliver_at(self, fields: properties.Properties) -> str | None:
        at = fields.get("deliver_at")
        if "delay" in fields:
            if at is not None:
                raise ConfigError("specify delay or deliver_at, but not both")
            at = math.ceil(time.time() * 1000) + fields["delay"]
        if at is None:
            return None
        text = from_epoch(at).replace(tzinfo=None).isoformat(" ", "milliseconds")
        return f"{text}+00" if self._table.dialect == "postgres" else text


def _json(header: object) -> object:
    if isinstance(header, float) and not math.isfinite(header):
        return {"float": "NaN" if math.isnan(header) else str(header)}
    return envelope.wrap(header, is_json=True)


def _text(key: bytes, name: str) -> str:
    text = key.decode(errors="replace")
    if text.encode() != key or "\0" in text:
        raise ConfigError(f"in an outbox, {name} must be UTF-8 without NUL, not {key!r}")
    return text


def record(table: Table, message: Message | str, queue: str | None) -> Statement:
    """Returns the statement that inserts one row into the inbox if the message is new."""
    id = message if isinstance(message, str) else message.id
    queue = queue or (None if isinstance(message, str) else message.queue)
    # INSERT IGNORE would truncate a longer value.
    if not id or not queue or max(len(id.encode()), len(queue.encode())) > 255:
        raise ConfigError(
            "the inbox needs a message from a queue or a durable subscriber, or else an ID and "
            "the argument queue, of 1 to 255 bytes each"
        )
    row = {"queue": queue, "message_id": id}
    if table.dialect == "mysql":
        return table.insert("INSERT IGNORE", row)
    return table.insert("INSERT", row, " ON CONFLICT DO NOTHING")


def is_new(tx: object, table: Table, rowcount: int) -> bool:
    """Interprets the result of the statement that `record` returned."""
    if rowcount not in (0, 1):
        raise ConfigError(
            "the driver does not report whether the inbox row was inserted, as in pipeline mode. "
            "Roll back, and use an ordinary connection"
        )
    if rowcount and not table.is_sqlalchemy and _has_committed(tx):
        _warn_of_autocommit()
    return rowcount == 1
