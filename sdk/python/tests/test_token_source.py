"""Token sources that fail. The shared scenarios cover tokens that expire."""

import asyncio
import threading
from collections.abc import Callable
from typing import Any

import pytest
from conftest import DEADLINE

import courant.aio
from courant.options import Settings
from courant.testing import Broker


def connect_asyncio(url: str, **options: Any) -> None:
    async def main() -> None:
        async with courant.aio.connect(url, **options):
            pass

    asyncio.run(main())


@pytest.mark.parametrize("connect", [courant.connect, connect_asyncio])
def test_a_failed_source_fails_connect(broker: Broker, connect: Callable[..., object]) -> None:
    with pytest.raises(courant.ConnectionFailedError, match="raised KeyError") as raised:
        connect(broker.url, token_source=lambda: dict[str, str]()["token"])
    assert isinstance(raised.value.__cause__, KeyError)
    with pytest.raises(courant.ConnectionFailedError, match="returned NoneType"):
        connect(broker.url, token_source=lambda: None)


def test_a_source_that_hangs_is_called_again(broker: Broker) -> None:
    release = threading.Event()
    calls: list[None] = []

    def source() -> str:
        calls.append(None)
        if len(calls) == 1:
            release.wait(DEADLINE)
        return "token"

    app = courant.Client(broker.url, token_source=source, timeout=0.2)
    # The broker has no users, so this error shows that the second token has reached it.
    with pytest.raises(courant.BrokerError, match="bad-credentials"):
        app.publish("queue:q", "job", timeout=DEADLINE / 2)
    app.close()
    release.set()


def test_an_async_source_that_hangs_is_cancelled(broker: Broker) -> None:
    calls: list[str] = []

    async def source() -> str:
        if not calls:
            try:
                await asyncio.Event().wait()
            finally:
                calls.append("cancelled")
        return "token"

    async def main() -> None:
        app = courant.aio.Client(broker.url, token_source=source, timeout=0.2)
        with pytest.raises(courant.BrokerError, match="bad-credentials"):
            await app.publish("queue:q", "job", timeout=DEADLINE)
        await app.close()

    asyncio.run(main())
    with pytest.raises(courant.ConfigError, match="is async"):
        courant.Client(broker.url, token_source=source)


def test_a_source_is_the_only_login(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COURANT_TOKEN", "other")
    for url in (None, "courant://user:password@host"):
        settings = Settings.resolve(url, {"token_source": lambda: "token"})
        assert settings.token_source
        assert not settings.login.keys() & {"user", "password"}
    with pytest.raises(courant.ConfigError, match="token_source is a login"):
        Settings.resolve(None, {"token_source": lambda: "token", "token": "other"})
