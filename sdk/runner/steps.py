"""Executes the steps of one scenario with one driver. README.md describes the steps."""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

from .broker import Broker, Fields
from .driver import Driver
from .patterns import matches, substitute
from .process import DEADLINE, CheckError
from .provider import control
from .proxy import Proxy
from .sdks import DriverSpec

Step = dict[str, Any]

#: How often `supervise` starts a driver.
STARTS_MAX = 8


@dataclass
class Run:
    """The state of a running scenario."""

    spec: DriverSpec
    directory: Path
    #: The broker, or the nodes of a cluster with the leader first.
    nodes: list[Broker]
    proxy: Proxy
    variables: dict[str, str | int]
    trace: Callable[[str], None]
    #: Sends a command to the shared instance of each driver, and returns the drivers' names.
    ask_everyone: Callable[[Step], Awaitable[list[str]]]
    drivers: dict[str, Driver] = field(default_factory=dict)
    env: dict[str, str] = field(default_factory=dict)
    marked: float = 0.0

    async def execute(self, template: Step) -> None:
        step = substitute(template, self.variables)
        name = next(iter(step))
        if name not in ("do", "start"):
            self.trace(f"- {json.dumps(step)}")
        await getattr(self, f"step_{name}")(step[name], step)

    async def text(self, *commands: str) -> list[Fields]:
        return await next(node for node in self.nodes if node.is_running).command(*commands)

    def driver(self, step: Step) -> Driver:
        return self.drivers[step.get("as", "main")]

    async def step_start(self, command: Step, step: Step) -> None:
        name = step.get("as", "main")
        if name not in self.drivers:
            driver = await Driver.start(self.spec, self.env, lambda s: self.trace(f"{name} {s}"))
            self.drivers[name] = driver
            if command["op"] != "connect":
                lease = {"idle_ms": command["lease_ms"]} if "lease_ms" in command else {}
                driver.send({"op": "connect", "url": self.variables["url"], **lease})
                expect(await driver.result(), {"ok": {"$not": None}})
        self.drivers[name].send(command)

    async def step_do(self, command: Step, step: Step) -> None:
        await self.step_start(command, step)
        await self.step_result(None, step)

    async def step_result(self, _: None, step: Step) -> None:
        key = "error" if "error" in step else "ok"
        result = await self.driver(step).result()
        if result.get(key) is None:
            raise CheckError(f"expected `{key}`, got {json.dumps(result)}")
        expect(result[key], step.get(key, {}))
        if "save" in step:
            self.variables[step["save"]] = result[key]["id"]

    async def step_eventually(self, command: Step, step: Step) -> None:
        async def result() -> Step:
            await self.step_start(command, step)
            return await self.driver(step).result()

        await poll(result, {"ok": step["ok"]})

    async def step_stop(self, _: None, step: Step) -> None:
        self.driver(step).send_signal("SIGTERM")
        await self.step_result(None, step)

    async def step_kill(self, _: None, step: Step) -> None:
        await self.driver(step).kill()

    async def step_signal(self, name: str, step: Step) -> None:
        driver = self.driver(step)
        driver.send_signal(name)
        if name == "SIGSTOP":
            await driver.wait_until_stopped()

    async def step_pending(self, milliseconds: int, step: Step) -> None:
        await asyncio.sleep(milliseconds / 1000)
        if results := self.driver(step).results:
            raise CheckError(f"the command should still be waiting, but returned {results[0]}")

    def _count(self, pattern: Step, step: Step) -> int:
        found = [event for event in self.driver(step).events if matches(event, pattern)]
        if step.get("distinct"):
            return len({json.dumps(event["message"].get("data")) for event in found})
        return len(found)

    async def step_event(self, pattern: Step, step: Step) -> None:
        count = step.get("count", 1)
        what = f"{count} of the event {json.dumps(pattern)}"
        await self.driver(step).wait_until(lambda: self._count(pattern, step) >= count, what)

    async def step_events(self, pattern: Step, step: Step) -> None:
        expect(self._count(pattern, step), step["count"])

    async def step_everyone(self, command: Step, step: Step) -> None:
        for sender in await self.ask_everyone(command):
            await self.step_event(substitute(step["event"], {"sender": sender}), step)

    async def step_proxy(self, mode: str, step: Step) -> None:
        if "at" in step:
            at = step["at"]
            text = at if isinstance(at, str) else at[self.spec.listener]
            self.proxy.trigger = text.encode(), mode
        else:
            await self.proxy.set_mode(mode)

    async def step_triggered(self, pattern: Any, _: Step) -> None:
        async def has_fired() -> bool:
            return self.proxy.trigger is None

        await poll(has_fired, pattern)

    async def step_connections(self, pattern: Any, _: Step) -> None:
        async def connections() -> int:
            return self.proxy.connections

        await poll(connections, pattern)

    async def step_broker(self, action: str | Step, _: Step) -> None:
        if isinstance(action, dict):
            await self.nodes[0].reconfigure(action)
        else:
            node = self.nodes[0]
            await {"kill": node.kill, "stop": node.stop, "start": node.start}[action]()

    async def step_provider(self, action: str, _: Step) -> None:
        await control(str(self.variables["issuer"]), action)

    async def step_tokens(self, pattern: Step, _: Step) -> None:
        await poll(lambda: control(str(self.variables["issuer"])), pattern)

    async def step_text(self, commands: list[str], _: Step) -> None:
        await self.text(*commands)

    async def step_put(self, bodies: list[str], step: Step) -> None:
        to = step.get("to", self.variables["queue"])
        content_type = quote(step.get("content_type", "text/plain"))
        head = f"PUB {to} content_type:{content_type} {step.get('options', '')}"
        commands = [f"{head} {len(body.encode())}\n{body}" for body in bodies]
        await self.text(*commands * step.get("repeat", 1))

    async def step_redrive(self, queue: str, _: Step) -> None:
        for item in (await self.text(f"LIST messages {queue} count:1000"))[:-1]:
            await self.text(f"MOVE {queue} msg_id:{item['msg_id']}")

    async def step_blocked(self, _: None, step: Step) -> None:
        async def error() -> str:
            try:
                await self.text(f"PUB {step['probe']} 1\nx")
            except CheckError as failure:
                return str(failure)
            return ""

        await poll(error, {"$regex": "disk-full|memory-alarm"})

    async def _stats(self, step: Step) -> Fields:
        fields = (await self.text(f"STATS {step.get('of', self.variables['queue'])}"))[0]
        return {"delayed": 0, **fields}

    async def step_stats(self, pattern: Step, step: Step) -> None:
        await poll(lambda: self._stats(step), pattern)

    async def step_supervise(self, command: Step, step: Step) -> None:
        async def progress() -> Fields:
            return {"exited": self.driver(step).has_exited, **await self._stats(step)}

        for _ in range(STARTS_MAX):
            await self.step_start(command, step)
            await poll(progress, {"$or": [{"exited": True}, step["until"]]})
            has_exited = self.driver(step).has_exited
            await self.drivers.pop(step.get("as", "main")).kill()
            if not has_exited:
                return
        raise CheckError(f"the driver exited {STARTS_MAX} times")

    async def step_messages(self, pattern: Any, step: Step) -> None:
        async def messages() -> list[Fields]:
            queue = step.get("of", self.variables["queue"])
            return (await self.text(f"LIST messages {queue} count:1000"))[:-1]

        await poll(messages, pattern)

    async def step_subscriptions(self, count: int, _: Step) -> None:
        async def subscriptions() -> list[Fields]:
            return (await self.text(f"LIST subscriptions {self.variables['topic']}"))[:-1]

        await poll(subscriptions, {"$length": count})

    async def step_ordered(self, count: int, _: Step) -> None:
        items = (await self.text(f"LIST messages {self.variables['queue']} count:1000"))[:-1]
        expect(len(items), count)
        # IDs have no leading zeros, and increase in the order in which a queue stores messages.
        items.sort(key=lambda item: (len(str(item["msg_id"])), str(item["msg_id"])))
        for key in {item["ordering"] for item in items}:
            numbers = [int(item["payload"][1:]) for item in items if item["ordering"] == key]
            expect(numbers, sorted(numbers))

    async def step_file(self, name: str, step: Step) -> None:
        text = json.dumps(step["json"], indent=2) if "json" in step else step["text"]
        if step.get("windows"):
            text = "\ufeff" + text.replace("\n", "\r\n")
        (self.directory / name).write_bytes(text.encode())

    async def step_env(self, variables: dict[str, str], _: Step) -> None:
        self.env.update(variables)

    async def step_mark(self, _: None, __: Step) -> None:
        self.marked = time.monotonic()

    async def step_at_least(self, milliseconds: int, _: Step) -> None:
        elapsed = (time.monotonic() - self.marked) * 1000
        if elapsed < milliseconds:
            raise CheckError(f"took {elapsed:.0f} ms, but must take at least {milliseconds} ms")


def expect(value: Any, pattern: Any) -> None:
    if not matches(value, pattern):
        raise CheckError(f"expected {json.dumps(pattern)}, got {json.dumps(value)[:1500]}")


async def poll(read: Callable[[], Awaitable[Any]], pattern: Any) -> None:
    """Reads a value until it matches. The queue or the cluster's leader may not exist yet."""
    deadline = time.monotonic() + DEADLINE
    while True:
        try:
            expect(await read(), pattern)
            return
        except (CheckError, OSError):
            if time.monotonic() > deadline:
                raise
        await asyncio.sleep(0.15)
