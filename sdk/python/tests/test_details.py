"""The traceback, host and duration that a worker reports with a failure."""

import json
import socket
from typing import Any

import pytest
from test_redelivery import Rig

import courant
from courant._core import details


def ping(depth: int, text: str) -> None:
    if not depth:
        raise KeyError(text)
    pong(depth - 1, text)


def pong(depth: int, text: str) -> None:
    ping(depth, text)


def chain(causes: int, depth: int, text: str) -> Exception:
    with pytest.raises(KeyError) as raised:
        ping(depth, f"root {text}")
    error: Exception = raised.value
    for number in range(causes, 0, -1):
        cause, error = error, ValueError(f"level {number} {text}")
        error.__cause__ = cause
    return error


def report(error: Exception, features: list[bytes]) -> list[str]:
    """Returns the reason that a worker sends, and its details if there are any."""
    rig = Rig()
    rig.features = features
    rig.take_output()
    rig.now += 1.5
    rig.consumer.finish(rig.job, error)
    return rig.take_output()[21:-18].decode().split("\x1e")


@pytest.mark.parametrize(
    ("causes", "depth", "text"),
    [(1, 1, "\udc80"), (1, 200, "x"), (2, 200, "€" * 5000), (500, 1, "€"), (9, 1, "\0" * 900)],
    ids=["short", "deep", "long messages", "long chain", "control characters"],
)
def test_a_stack_keeps_the_error_and_its_root_cause(causes: int, depth: int, text: str) -> None:
    encoded = details.encode(0, chain(causes, depth, text))
    stack = json.loads(encoded)["stack"]
    assert len(encoded.encode()) <= 8500
    assert len(stack.encode()) <= 4000
    for part in ("raise KeyError(text)", "KeyError: 'root", "direct cause", "ValueError: level 1 "):
        assert part in stack
    assert ("…" in stack) == (causes * depth > 1)


@pytest.mark.parametrize("kind", [ValueError, courant.Reject])
def test_details_need_the_feature(kind: type[Exception]) -> None:
    error = kind("a\x1eb" + "é" * 600)
    reason, text = report(error, [b"details"])
    assert report(error, []) == [reason]
    assert "a bé" in reason
    assert len(reason.encode()) in (511, 512)
    fields = json.loads(text)
    assert (fields["host"], fields["duration_ms"]) == (socket.gethostname(), 1500)
    assert kind.__name__ in fields["stack"]


def test_an_error_that_cannot_be_formatted_is_still_reported() -> None:
    class BrokenError(Exception):
        def __getattribute__(self, name: str) -> Any:
            if name == "__suppress_context__":
                raise SystemExit
            return super().__getattribute__(name)

    reason, text = report(BrokenError("text"), [b"details"])
    assert (reason, set(json.loads(text))) == ("BrokenError: text", {"host", "duration_ms"})
