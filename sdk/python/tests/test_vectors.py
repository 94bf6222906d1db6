"""The broker's test vectors, for every frame and feature that this SDK uses."""

import json
from pathlib import Path
from typing import Any

import pytest

import generate_settings
from courant import Message
from courant._core import envelope, properties, publishing, wire
from courant._time import from_epoch
from courant.options import Settings

TESTS = Path(__file__).resolve().parents[3] / "crates/wire/tests"
Fields = dict[str, Any]


def cases(name: str) -> list[tuple[Fields, bytes]]:
    listed = json.loads((TESTS / f"vectors/{name}.json").read_text())["cases"]
    return [(c["fields"], bytes.fromhex("".join(part[0] for part in c["bytes"]))) for c in listed]


def raw(value: Any) -> bytes:
    return value.encode() if isinstance(value, str) else bytes.fromhex(value["hex"])


def handle(fields: Fields) -> bytes:
    sizes = {"shard": 2, "number": 8, "lease": 8}
    return b"".join(fields[name].to_bytes(sizes[name], "big") for name in sizes if name in fields)


def destination(fields: Fields) -> tuple[str, str]:
    return f"{fields['kind']}:{fields['name']}", fields["key"]


def body_of(frame: bytes) -> bytes:
    """Feeds a frame in single bytes, as the network may."""
    reader = wire.FrameReader()
    [(number, body)] = [each for byte in frame for each in reader.feed(bytes([byte]))]
    assert number == frame[0]
    return body


def expected_properties(listed: list[Fields]) -> Fields:
    result: Fields = {}
    for [(name, value)] in (each.items() for each in listed):
        if name == "header":
            convert: Any = {"bytes": raw, "time": from_epoch}.get(value["type"], lambda same: same)
            result.setdefault("headers", {})[value["name"]] = convert(value.get("value"))
        else:
            name_here = {"time_to_live": "ttl", "deduplication_key": "dedup_key"}.get(name, name)
            result[name_here] = raw(value) if properties.TAGS[name_here][1] == "bytes" else value
    return result


@pytest.mark.parametrize(("fields", "frame"), cases("client-publish"))
def test_publish(fields: Fields, frame: bytes) -> None:
    to, key = destination(fields["destination"])
    options = {"key": key, "durable": not fields["transient"], "confirm": fields["level"]}
    if fields["has_properties"]:
        at = 10 + len(wire.destination(to, key))
        block = frame[at + 2 : at + 2 + wire.U16.unpack_from(frame, at)[0]]
        decoded = properties.decode(block)
        assert decoded == expected_properties(fields["messages"][0]["properties"])
        # The vector repeats a header and has its own order, which a dictionary cannot express.
        for name, value in decoded.items():
            parts = [{k: v} for k, v in value.items()] if name == "headers" else [value]
            assert all(properties.encode({name: part}) in block for part in parts)
        return
    settings = Settings.resolve("courant://host", {})
    items = [
        publishing.encode(settings, to, raw(m["payload"]), options) for m in fields["messages"]
    ]
    head = bytes([items[0].head[0] | 2 * fields["mandatory"]]) + items[0].head[1:]
    body = head + b"".join(item.body for item in items)
    assert wire.frame(wire.Command.PUBLISH, fields["req"], body) == frame


@pytest.mark.parametrize(("fields", "frame"), cases("client-settle"))
def test_settle(fields: Fields, frame: bytes) -> None:
    flags = fields["synced"] | 2 * fields["upto"]
    flags |= wire.SETTLE_FALLBACK * fields.get("fallback", False)
    verdict, handles = wire.Verdict[fields["verdict"].upper()], [*map(handle, fields["handles"])]
    body = wire.settle(verdict, handles, fields["ms"], fields.get("reason", ""), flags)
    assert wire.frame(wire.Command.SETTLE, fields["req"], body) == frame


@pytest.mark.parametrize(
    ("fields", "frame"), [case for case in cases("client-subscribe") if not case[0]["credit_bytes"]]
)
def test_subscribe(fields: Fields, frame: bytes) -> None:
    flags = fields["auto"] | wire.SUBSCRIBE_LIVE * fields["live"]
    flags |= wire.SUBSCRIBE_PREFETCH * (fields["credit"] is not None)
    source = wire.destination(*destination(fields["destination"]))
    body = wire.subscribe(
        flags, source, fields["subscriber"], fields["credit"] or 0, fields["visibility"]
    )
    assert (
        wire.frame(wire.Command.SUBSCRIBE, fields["req"], wire.U32.pack(fields["sub"]) + body)
        == frame
    )


@pytest.mark.parametrize("name", ["connect", "admin", "commit", "ping", "quit", "unsubscribe"])
def test_simple_commands(name: str) -> None:
    for fields, frame in cases(f"client-{name}"):
        body = bytes([fields["version"]]) if "version" in fields else b""
        body += wire.U32.pack(fields["sub"]) if "sub" in fields else b""
        body += raw(fields.get("object") or fields.get("frames") or "")
        assert wire.frame(wire.Command[name.upper()], fields["req"], body) == frame
    assert cases("client-pong")[0][1] == wire.PONG


@pytest.mark.parametrize(("fields", "frame"), cases("server-confirm"))
def test_confirm(fields: Fields, frame: bytes) -> None:
    for entry, expected in zip(wire.confirms(body_of(frame)), fields["entries"], strict=True):
        level = ["committed", "written", "memory"].index(expected["level"])
        level |= wire.CONFIRM_DUPLICATE * expected.get("duplicate", False)
        first_id = handle(expected["id"]) if expected["id"] else bytes(10)
        position = expected["req"], expected["index"], expected["count"]
        assert entry == (*position, level, expected["queues"], first_id)


@pytest.mark.parametrize(("fields", "frame"), cases("server-deliver"))
def test_deliver(fields: Fields, frame: bytes) -> None:
    body = body_of(frame)
    for delivery, expected in zip(wire.deliveries(body), fields["deliveries"], strict=True):
        flags, lease, attempt, key, block, payload = delivery
        more = expected["more"] or {"key": "", "properties": []}
        assert (lease, attempt) == (handle(expected["handle"]), expected["attempt"])
        assert (key, payload) == (raw(more["key"]), raw(expected["payload"]))
        assert bool(flags & wire.DELIVER_SUSPECT) == expected["suspect"]
        assert properties.decode(block) == expected_properties(more["properties"])


@pytest.mark.parametrize(("fields", "frame"), cases("server-live") + cases("server-live-with-more"))
def test_live(fields: Fields, frame: bytes) -> None:
    *_, key, block, payload = wire.live(body_of(frame), frame[0] == wire.Reply.LIVE_WITH_MORE)
    assert (key, payload) == (raw(fields.get("key", "")), raw(fields["payload"]))
    assert properties.decode(block) == expected_properties(fields.get("properties", []))


@pytest.mark.parametrize(("fields", "frame"), cases("server-refused"))
def test_refused(fields: Fields, frame: bytes) -> None:
    *position, closes, error = wire.refused(body_of(frame))
    assert position == [fields["req"], fields["index"], fields["count"]]
    assert closes == (fields["closes"] != "nothing")
    assert error.args == (fields["number"], fields["name"], fields["retry"], fields["sentence"])


@pytest.mark.parametrize("vector", json.loads((TESTS / "envelopes.json").read_text()))
def test_each_envelope_format_converts_to_each_other(vector: Fields) -> None:
    encoded: dict[envelope.Format, bytes] = {
        "json": vector["json"].encode(),
        "msgpack": bytes.fromhex(vector["msgpack"]),
        "binary": bytes.fromhex(vector["binary"]),
    }
    for source, data in encoded.items():
        message = Message.decode(data, source)
        assert {target: message.encode(target) for target in encoded} == encoded


def test_the_queue_settings_are_up_to_date() -> None:
    assert generate_settings.TARGET.read_text() == generate_settings.generate()
