"""Runs the READMEs' workers, which a `package` command has saved in a project."""

import asyncio
import json
import re
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Mapping
from pathlib import Path

from .broker import Broker
from .driver import Driver
from .process import DEADLINE, CheckError, kill, shell, spawn
from .sdks import DriverSpec
from .steps import expect, poll

QUEUE = "queue:orders"


async def check(
    command: str, project: Path, env: Mapping[str, str], broker: Broker, senders: list[DriverSpec]
) -> None:
    """Starts a worker on a queue that publishers have created and an operator has changed."""

    async def stats(queue: str = QUEUE) -> object:
        return (await broker.command(f"STATS {queue}"))[0]

    for queue in (QUEUE, f"{QUEUE}/dead"):
        await broker.command(f"DECLARE {queue}", f"DELETE {queue}")
    expected = await _publish(project, env, broker, senders)
    await shell(f'"$COURANT_BIN" pause {QUEUE}', project, env)
    await shell(f'"$COURANT_BIN" set {QUEUE} visibility=5m', project, env)
    worker = await spawn("bash", "-c", command, cwd=project, env=env, stdout=PIPE, stderr=DEVNULL)
    try:
        assert worker.stdout
        await poll(stats, {"max_attempts": 5, "visibility": 300_000, "paused": "yes"})
        await shell(f'"$COURANT_BIN" resume {QUEUE}', project, env)
        while expected:
            if not (line := await asyncio.wait_for(worker.stdout.readline(), DEADLINE)):
                raise CheckError(f"`{command}` ended without handling {expected}")
            expected -= set(re.findall(r"[\w-]+ Street", line.decode()))
        await poll(lambda: stats(f"{QUEUE}/dead"), {"ready": 1})
    finally:
        await kill(worker)


async def _publish(
    project: Path, env: Mapping[str, str], broker: Broker, senders: list[DriverSpec]
) -> set[str]:
    """Publishes an invalid order, and one from each client. Returns the addresses of those."""
    addresses: set[str] = set()

    def order(sender: str) -> dict[str, object]:
        addresses.add(f"{sender} Street")
        return {"id": len(addresses), "address": f"{sender} Street"}

    curl = 'curl -sSf --noproxy "*" "$COURANT_HTTP/v1/queues/orders/messages" -d'
    commands = [
        f"\"$COURANT_BIN\" pub --declare {QUEUE} '{json.dumps(order('cli'))}'",
        f"{curl} '{json.dumps(order('curl'))}'",
        rf"{curl} $'\xff'",
    ]
    await shell("\n".join(commands), project, env)
    for spec in senders:
        driver = await Driver.start(spec, {}, lambda _: None)
        url = f"{spec.schemes[0]}://127.0.0.1:{broker.ports[spec.listener]}"
        requests: list[dict[str, object]] = [
            {"op": "connect", "url": url},
            {"op": "publish", "to": QUEUE, "json": order(spec.name)},
            {"op": "publish", "to": QUEUE, "text": json.dumps(order(f"{spec.name}-text"))},
        ]
        try:
            for request in requests:
                driver.send(request)
                expect(await driver.result(), {"ok": {"$not": None}})
        finally:
            await driver.close()
    return addresses
