"""SQLAlchemy and Django on a PostgreSQL server of the tests' own."""

import asyncio
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest
import sqlalchemy
from conftest import DEADLINE, program
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

import courant.aio
from courant.testing import Broker

OPTIONS: courant.OutboxOptions = {"headers": {"a": 1}, "delay": 5, "priority": 1, "ttl": 60}
DJANGO = """
import asyncio, sys, courant
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connection, transaction
settings.configure(DATABASES={"default": {
    "ENGINE": "django.db.backends.postgresql", "HOST": sys.argv[1], "NAME": "postgres",
    "USER": "postgres", "CONN_MAX_AGE": None,
}})

def job(data, message):
    connection.cursor().execute("SELECT 1")
    with transaction.atomic():
        tx = connection.cursor() if "cursor" in data else connection
        assert courant.inbox(tx, message)
        courant.outbox(tx).publish("queue:next", data, delay=5, headers={"a": 1})
        transaction.set_rollback("rollback" in data)

async def main():
    async with courant.aio.connect() as app:
        app.worker(sys.argv[2])(lambda data, message: sync_to_async(job)(data, message))
        await app.run()

if sys.argv[3] == "asyncio":
    asyncio.run(main())
else:
    app = courant.connect()
    app.worker(sys.argv[2])(job)
    app.run()
"""


class Postgres:
    """A server that listens only on a socket in its directory."""

    def __init__(self, directory: str) -> None:
        self.directory = directory
        self._user = "postgres" if os.geteuid() == 0 else None
        if self._user:
            shutil.chown(directory, self._user)
        self.control("init", "-o", "-U postgres -A trust -E UTF8 --no-locale --no-sync")
        self.control("start", "-o", f"-F -h '' -k {directory}")

    def control(self, *arguments: str) -> None:
        binary = shutil.which("pg_ctl") or max(Path("/usr/lib/postgresql").glob("*/bin/pg_ctl"))
        command = [str(binary), "-s", "-D", "data", "-l", "log", *arguments]
        subprocess.run(command, cwd=self.directory, user=self._user, check=True)

    def url(self, driver: str = "") -> str:
        return f"postgresql{driver}://postgres@/postgres?host={self.directory}"

    def take_rows(self) -> list[int]:
        """Empties the inbox and the outbox, and returns their sizes."""
        with psycopg.connect(self.url()) as db:
            return [db.execute(f"DELETE FROM courant_{it}").rowcount for it in ("inbox", "outbox")]


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    with tempfile.TemporaryDirectory() as directory:
        started = Postgres(directory)
        try:
            command = [os.environ.get("COURANT_BIN", "courant"), "sql", "schema", started.url()]
            with psycopg.connect(started.url()) as db:
                for table in ("--outbox", "--inbox"):
                    db.execute(subprocess.check_output([*command, table]))
            yield started
        finally:
            started.control("stop", "-m", "immediate")


@pytest.fixture
def postgres(server: Postgres) -> Postgres:
    server.take_rows()
    return server


def test_sqlalchemy_rolls_back(postgres: Postgres) -> None:
    engine = sqlalchemy.create_engine(postgres.url("+psycopg"), poolclass=sqlalchemy.NullPool)
    for tx in (Session(engine), scoped_session(sessionmaker(engine)), engine.connect()):
        for end, rows in ((tx.rollback, 0), (tx.commit, 1)):
            assert [courant.inbox(tx, "1", queue="q") for _ in range(2)] == [True, False]
            courant.outbox(tx).publish("queue:q", b"\xff", **OPTIONS)
            end()
            assert postgres.take_rows() == [rows, rows]
        tx.close()
    with pytest.raises(courant.ConfigError, match="engine"):
        courant.outbox(engine)


@pytest.mark.parametrize("driver", ["+asyncpg", "+psycopg"])
def test_async_sqlalchemy_rolls_back(postgres: Postgres, driver: str) -> None:
    async def main() -> None:
        engine = create_async_engine(postgres.url(driver), poolclass=sqlalchemy.NullPool)
        async with AsyncSession(engine) as session, engine.connect() as connection:
            for tx in (session, connection):
                for end, rows in ((tx.rollback, 0), (tx.commit, 1)):
                    assert await courant.aio.inbox(tx, "1", queue="q")
                    assert not await courant.aio.inbox(tx, "1", queue="q")
                    await courant.aio.outbox(tx).publish("queue:q", b"\xff", **OPTIONS)
                    await end()
                    assert postgres.take_rows() == [rows, rows]
                with pytest.raises(courant.ConfigError, match=r"courant\.aio"):
                    courant.inbox(tx, "1", queue="q")

    asyncio.run(main())


def test_asyncpg_needs_a_transaction(postgres: Postgres) -> None:
    async def main() -> None:
        engine = create_async_engine(postgres.url("+asyncpg"), poolclass=sqlalchemy.NullPool)
        async with engine.begin() as connection:
            raw: Any = (await connection.get_raw_connection()).driver_connection
            with pytest.raises(courant.ConfigError, match="not in a transaction"):
                await courant.aio.inbox(raw, "1", queue="q")
            async with raw.transaction():
                await courant.aio.outbox(raw).publish("queue:q", "x", **OPTIONS)

    asyncio.run(main())
    assert postgres.take_rows() == [0, 1]


def test_the_inbox_warns_of_autocommit(
    postgres: Postgres, caplog: pytest.LogCaptureFixture
) -> None:
    with psycopg.connect(postgres.url(), autocommit=True) as db:
        with db.transaction():
            courant.inbox(db, "1", queue="q")
        assert "outside a transaction" not in caplog.text
        courant.inbox(db, "2", queue="q")
    assert "outside a transaction" in caplog.text


@pytest.mark.parametrize("api", ["blocking", "asyncio"])
def test_django_rolls_back_and_survives_a_restart(
    postgres: Postgres, broker: Broker, app: courant.Client, queue: str, api: str
) -> None:
    def run(*jobs: str) -> list[int]:
        for job in jobs:
            app.publish(queue, job)
        broker.drain(queue, DEADLINE)
        return postgres.take_rows()

    app.configure(queue, max_attempts=1)
    with program(DJANGO, broker.url, postgres.directory, queue, api):
        assert run("rollback", "commit") == [1, 1]
        postgres.control("restart")
        assert run(*["commit"] * 10) == [10, 10]
        assert run("cursor rollback", "cursor commit") == [1, 1]
