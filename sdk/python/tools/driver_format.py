"""Translates between the driver protocol and the SDK's arguments, for both drivers."""

import contextlib
import json
import os
import signal
import sys
import threading
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from typing import Any

import courant

Fields = dict[str, Any]

_PROPERTIES = ("content_type", "content_encoding", "correlation_id", "reply_to", "app_id")
_KINDS = {
    courant.ConfigError: "config",
    courant.ConnectionFailedError: "connection",
    courant.BrokerError: "broker",
    courant.TimedOutError: "timeout",
    courant.NoResultError: "no_result",
}
_output = threading.Lock()


def emit(**line: object) -> None:
    with _output:
        sys.stdout.write(json.dumps(line) + "\n")
        sys.stdout.flush()


def _pick(command: Fields, *names: str) -> Fields:
    """Returns the named fields. A field NAME_ms becomes NAME, in seconds."""
    plain = {name: command[name] for name in names if name in command}
    return plain | {name: command[f"{name}_ms"] / 1000 for name in names if f"{name}_ms" in command}


def connect_options(command: Fields) -> Fields:
    options = _pick(command, "token", "ca_file", "cert_file", "key_file", "declare")
    if url := command.get("token_url"):
        options["token_source"] = lambda: _get(url)
    return options


def _get(url: str) -> str:
    from urllib import request  # noqa: PLC0415 - It would slow down the start of every driver.

    with request.build_opener(request.ProxyHandler({})).open(url) as response:
        return str(response.read().decode())


def publisher_options(command: Fields) -> Fields:
    return _pick(command, "queue_size", "when_full", "rate", "max_retries", "connections")


def worker_options(command: Fields) -> Fields:
    return _pick(command, "subscriber", "concurrency", "buffer", "lease", "timeout", "grace")


def queue_settings(command: Fields) -> Fields:
    return _pick(command.get("settings", {}), "max_attempts", "max_length", "retry_delay")


def timeout(command: Fields) -> float | None:
    return _pick(command, "timeout").get("timeout")


def _pattern(size: int) -> bytes:
    return (bytes(range(251)) * (size // 251 + 1))[:size]


def message_arguments(command: Fields) -> tuple[str, object, Fields]:
    options = _pick(command, *_PROPERTIES, "priority", "ordering", "dedup", "headers")
    options |= _pick(command, "ttl", "delay")
    if "timestamp" in command:
        options["timestamp"] = datetime.fromtimestamp(command["timestamp"] / 1000, timezone.utc)
    for name, content_type in (("json", courant.JSON), ("msgpack", courant.MSGPACK)):
        if name in command:
            return command["to"], command[name], {"content_type": content_type, **options}
    if "text" in command:
        return command["to"], command["text"], options
    payload = bytes.fromhex(command["hex"]) if "hex" in command else _pattern(command["size"])
    return command["to"], payload, options


def numbered(command: Fields) -> Iterator[tuple[str, Fields]]:
    for index in range(command["count"]):
        ordering = f"k{index % command['keys']}" if "keys" in command else None
        yield f"m{index}", {"dedup": f"m{index}", "ordering": ordering}


def confirm(result: courant.Confirm) -> Fields:
    return {"id": result.id, "duplicate": result.duplicate, "queues": result.queues}


def totals(publisher: "courant.Publisher | courant.aio.Publisher") -> Fields:
    return {name: getattr(publisher, name) for name in ("confirmed", "dropped", "failed")}


def received(message: courant.Message) -> Fields:
    names = (*_PROPERTIES, "id", "attempt", "priority", "ordering", "headers")
    fields = {name: getattr(message, name) for name in names} | {"size": len(message.payload)}
    if message.timestamp:
        fields["timestamp"] = round(message.timestamp.timestamp() * 1000)
    if not isinstance(message.data, bytes):
        return fields | {"data": message.data}
    if len(message.payload) > 1024:
        return fields | {"intact": message.payload == _pattern(len(message.payload))}
    return fields | {"hex": message.payload.hex()}


def job_status(status: courant.JobStatus) -> Fields:
    fields: Fields = {"state": status.state, "events": [each.event for each in status.events]}
    if status.failures:
        last = status.failures[-1]
        ms = None if last.duration is None else last.duration // timedelta(milliseconds=1)
        texts = {name: getattr(last, name) for name in ("reason", "stack", "host")}
        fields["failure"] = texts | {"duration_ms": ms}
    return fields


def failure(error: courant.CourantError) -> Fields:
    return {
        "kind": _KINDS.get(type(error), type(error).__name__),
        "number": error.number,
        "name": error.name,
        "retry": error.retry,
        "unknown": error.outcome_unknown,
        "state": error.status.state if isinstance(error, courant.NoResultError) else None,
        "message": str(error),
    }


def action_for(command: Fields, message: courant.Message) -> Fields:
    emit(event="started", message=received(message))
    actions: list[Fields] = command.get("actions", [{}])
    action = actions[min(message.attempt, len(actions)) - 1]
    if "crash_on" in action and action["crash_on"].encode() == message.payload:
        os.kill(os.getpid(), signal.SIGKILL)
    return action


def is_skipped(layer: Fields, message: courant.Message) -> bool:
    return "skip_on" in layer and bool(layer["skip_on"].encode() == message.payload)


@contextlib.contextmanager
def rejecting(layer: Fields) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        raise courant.Reject(f"{layer['name']}: {error}") from error


def end_action(action: Fields) -> None:
    if "fail" in action:
        raise RuntimeError(action["fail"])
    if "reject" in action:
        raise courant.Reject(action["reject"])
    if "snooze_ms" in action:
        raise courant.Snooze(action["snooze_ms"] / 1000)
    emit(event="finished")
