import asyncio
import contextlib
import os
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pytest
from conftest import wait_for

import courant
from courant.testing import Broker


@pytest.fixture
def db(tmp_path: Path) -> Iterator[sqlite3.Connection]:
    with contextlib.closing(sqlite3.connect(tmp_path / "app.db", timeout=30)) as connection:
        for table in ("--outbox", "--inbox"):
            command = [os.environ.get("COURANT_BIN", "courant"), "sql", "schema"]
            url = f"sqlite:{tmp_path}/app.db"
            connection.executescript(subprocess.check_output([*command, url, table], text=True))
        yield connection


def test_a_committed_message_arrives_and_is_new_once(
    db: sqlite3.Connection, tmp_path: Path
) -> None:
    config = tmp_path / "courant.toml"
    config.write_text(f"[[outboxes]]\nname = 'app'\nurl = 'sqlite:{tmp_path}/app.db'\n")
    headers: dict[str, courant.HeaderValue] = {
        "it's": "é",
        "float": 2.0,
        "max": float("inf"),
        "raw": b"\xff",
        "at": datetime(2030, 1, 1, tzinfo=timezone.utc),
    }
    with Broker("--config", str(config)) as broker, courant.connect(broker.url) as app:
        app.declare("topic:paid")
        received: list[courant.Message] = []

        def keep(message: courant.Message) -> None:
            received.append(message)

        app.start_worker("topic:paid", keep, subscriber="audit")
        courant.outbox(db).publish("topic:paid", "rolled back")
        db.rollback()
        with db:
            courant.outbox(db.cursor()).publish("topic:paid", "later", delay=3600)
            past = datetime.now(timezone(timedelta(hours=9))) - timedelta(minutes=1)
            courant.outbox(db).publish(
                "topic:paid", {"id": 17}, headers=headers, ordering=5, priority=3, deliver_at=past
            )
        wait_for(lambda: received)
        assert app.stats("queue:paid/audit").delayed == 1

    [message] = received
    assert (message.data, message.ordering, message.priority) == ({"id": 17}, "5", 3)
    assert message.headers == headers
    assert isinstance(message.headers["float"], float)
    assert courant.inbox(db, message)
    db.rollback()
    assert [courant.inbox(db, message), courant.inbox(db, message)] == [True, False]
    assert db.execute("SELECT queue FROM courant_inbox").fetchall() == [("paid/audit",)]
    assert courant.inbox(db, str(message.id), queue="other")


class AsyncCursor:
    def __init__(self, db: sqlite3.Connection) -> None:
        self.db, self.rowcount = db, -1

    async def execute(self, sql: str, values: Any) -> None:
        self.rowcount = self.db.execute(sql, values).rowcount


def test_an_asynchronous_driver_needs_the_asyncio_form(db: sqlite3.Connection) -> None:
    cursor = AsyncCursor(db)
    with pytest.raises(courant.ConfigError, match=r"courant\.aio"):
        courant.outbox(cursor, dialect="sqlite").publish("queue:q", "lost")

    async def run() -> list[bool]:
        await courant.aio.outbox(cursor, dialect="sqlite").publish("queue:q", b"\0")
        return [await courant.aio.inbox(cursor, "1", queue="q", dialect="sqlite") for _ in "ab"]

    assert asyncio.run(run()) == [True, False]
    assert db.execute("SELECT payload_bytes FROM courant_outbox").fetchall() == [(b"\0",)]


def test_mistakes_insert_nothing(db: sqlite3.Connection) -> None:
    for table in ("", "a b", 'a"b', "1a", "a.", "a.b.c", "a\n", "é"):
        with pytest.raises(courant.ConfigError, match="table name"):
            courant.outbox(db, table=table)
    mistakes: list[tuple[str, Any]] = [
        ("orders", {}),
        ("topic:t", {"key": "k"}),
        ("queue:q", {"dedup": b"\xff"}),
        ("queue:q", {"priority": 256}),
        ("queue:q", {"delay": 1, "deliver_at": datetime.now()}),
        ("queue:q", {"reply_to": "queue:r"}),
    ]
    for to, options in mistakes:
        with pytest.raises((courant.ConfigError, TypeError)):
            courant.outbox(db).publish(to, "x", **options)
    with pytest.raises(courant.ConfigError, match="dialect"):
        courant.outbox(AsyncCursor(db))
    with pytest.raises(courant.ConfigError, match="durable subscriber"):
        courant.inbox(db, courant.Message("x"))
    assert not db.in_transaction


@pytest.mark.parametrize("first", ["BEGIN IMMEDIATE", "SELECT 1"])
def test_the_inbox_warns_without_a_transaction(
    db: sqlite3.Connection, tmp_path: Path, first: str
) -> None:
    # The warning appears once per process.
    source = (
        "import courant, sqlite3, sys\n"
        "db = sqlite3.connect(sys.argv[1], isolation_level=None)\n"
        "courant.inbox(db.execute(sys.argv[2]), '1', queue='q')"
    )
    command = [sys.executable, "-c", source, str(tmp_path / "app.db"), first]
    root = Path(courant.__file__).parents[1]
    log = subprocess.check_output(command, cwd=root, stderr=subprocess.STDOUT, text=True)
    assert ("outside a transaction" in log) == (first == "SELECT 1")
