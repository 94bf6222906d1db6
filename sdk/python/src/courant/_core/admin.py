"""The administration calls, as flows over the broker's JSON requests."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any, Literal, TypedDict

from .._time import from_epoch, milliseconds
from ..errors import ConfigError
from ..settings import DURATIONS
from ..stats import Binding, ExchangeStats, Finding, QueueStats
from . import wire
from .calls import Call, Flow
from .session import Session

ExchangeType = Literal["direct", "fanout", "topic", "headers", "hash"]
OtherList = Literal[
    "subscriptions", "sessions", "workers", "namespaces", "schedules", "policies", "messages"
]
Answer = dict[str, Any]

#: The requests that are safe to send again after a lost connection, besides the declarations.
_REPEATABLE = ("show", "list", "explain", "stats", "bind", "change_queue", "message_status")


class BindingRule(TypedDict, total=False):
    """The keyword arguments of `bind`, which depend on the type of the exchange."""

    #: The routing key of a direct exchange, or the pattern of a topic exchange.
    key: str
    #: The share of a hash exchange's messages.
    weight: int
    #: The headers that a headers exchange compares, and whether all of them must match.
    headers: dict[str, str | int | bool | None]
    match: Literal["all", "any"]


def send(session: Session, op: str, **fields: object) -> Call:
    request = {"op": op} | {name: value for name, value in fields.items() if value is not None}
    is_repeatable = op in _REPEATABLE or op.startswith("declare_")
    body = json.dumps(request, separators=(",", ":")).encode()
    return session.request(wire.Command.ADMIN, body, is_repeatable=is_repeatable)


def call(session: Session, op: str, **fields: object) -> Flow[Answer]:
    answer = yield send(session, op, **fields)
    return dict(json.loads(answer))


def queue_name(queue: str) -> str:
    kind, name = wire.split_destination(queue)
    if kind != "queue":
        raise ConfigError(f"{queue} is not a queue: use queue:NAME")
    return name


def _settings(settings: Mapping[str, Any]) -> dict[str, object]:
    return {
        name: milliseconds(value, name) if name in DURATIONS and value is not None else value
        for name, value in settings.items()
    }


def declare(
    session: Session,
    target: str,
    subscriber: str | None,
    exchange_type: ExchangeType | None,
    settings: Mapping[str, Any],
) -> Flow[None]:
    kind, name = wire.split_destination(target)
    values = {key: value for key, value in _settings(settings).items() if value is not None}
    if exchange_type and kind != "exchange":
        raise ConfigError(f"{target} cannot have a type, because it is not an exchange")
    if subscriber and kind != "topic":
        raise ConfigError(f"cannot declare a subscriber of {target}, because it is not a topic")
    if kind == "queue":
        yield from call(session, "declare_queue", name=name, settings=values)
    elif subscriber:
        yield from call(session, "declare_subscriber", topic=name, name=subscriber, settings=values)
    elif values:
        raise ConfigError(f"{min(values)} is a queue setting, which {target} cannot have")
    else:
        yield from call(session, f"declare_{kind}", name=name, kind=exchange_type)


def configure(session: Session, queue: str, settings: Mapping[str, Any]) -> Flow[None]:
    yield from call(session, "change_queue", name=queue_name(queue), settings=_settings(settings))


def bind(session: Session, op: str, source: str, to: str, rule: BindingRule) -> Flow[None]:
    yield from call(session, op, to=to, rule=rule or None, **{"from": source})


def delete(
    session: Session, target: str, subscriber: str | None, if_empty: bool, if_unused: bool
) -> Flow[None]:
    conditions = {"if_empty": if_empty, "if_unused": if_unused}
    yield from call(session, "delete", target=target, subscriber=subscriber, **conditions)


def purge(session: Session, queue: str) -> Flow[int]:
    return int((yield from call(session, "purge", queue=queue_name(queue)))["messages"])


def redrive(session: Session, queue: str, cause: str | None) -> Flow[int]:
    answer = yield from call(session, "redrive", queue=queue_name(queue), cause=cause)
    return int(answer["messages"])


def stats(session: Session, queue: str) -> Flow[QueueStats]:
    return _queue((yield from call(session, "show", target=f"queue:{queue_name(queue)}")))


def explain(
    session: Session, target: str, message_id: str | None, key: str | None
) -> Flow[list[Finding]]:
    answer = yield from call(session, "explain", target=target, message=message_id, key=key)
    return [Finding(each["sentence"], each.get("command") or None) for each in answer["findings"]]


def _queue(item: Answer) -> QueueStats:
    return QueueStats(
        name=item["name"],
        ready=item["ready"],
        delayed=item["delayed"],
        unacked=item["open"],
        bytes=item["bytes"],
        consumers=item["subscriptions"],
        oldest=from_epoch(item["oldest"]) if item.get("oldest") else None,
        removed=item.get("left", {}),
        settings=item.get("policies", {}),
    )


_ITEMS: dict[str, Callable[[Answer], object]] = {
    "queues": _queue,
    "exchanges": lambda item: ExchangeStats(item["name"], item["kind"], item["bindings"]),
    "bindings": lambda item: Binding(item["from"], item["to"], item.get("rule") or {}),
}


def list_all(session: Session, what: str, of: str | None) -> Flow[list[Any]]:
    items: list[Any] = []
    cursor = None
    while True:
        page = yield from call(session, "list", what=what, of=of, after=cursor, count=1000)
        items += map(_ITEMS.get(what, dict), page["items"])
        if (cursor := page.get("next")) is None:
            return items
