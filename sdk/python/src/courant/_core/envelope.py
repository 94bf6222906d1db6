"""Serializes the properties and the payload of a message as JSON, MessagePack or binary."""

from __future__ import annotations

import base64
import json
from datetime import datetime
from typing import Any, Literal

from .._time import from_epoch, to_epoch
from ..errors import ConfigError
from . import msgpack, properties
from .convert import to_plain
from .wire import U32, read32

Format = Literal["json", "msgpack", "binary"]

_BYTE_FIELDS = ("correlation_id", "ordering_key", "dedup_key", "payload")


def check(format: str) -> None:
    if format not in ("json", "msgpack", "binary"):
        raise ConfigError(f"unknown format {format!r}: use json, msgpack or binary")


def encode(block: bytes, payload: bytes, format: Format) -> bytes:
    decoded = properties.decode(block)
    if format == "binary":
        block = properties.encode(decoded)
        return U32.pack(len(block)) + block + U32.pack(len(payload)) + payload
    is_json = format == "json"
    fields = {name: decoded[name] for name in properties.TAGS if name in decoded}
    if headers := decoded.get("headers"):
        fields["headers"] = {name: wrap(value, is_json) for name, value in headers.items()}
    fields["payload"] = payload
    if not is_json:
        return msgpack.pack(fields, to_plain)
    text = dict(_as_text(name, value) for name, value in fields.items())
    return json.dumps(text, ensure_ascii=False, separators=(",", ":"), allow_nan=False).encode()


def wrap(header: object, is_json: bool) -> object:
    if isinstance(header, datetime):
        return {"timestamp": to_epoch(header)}
    if isinstance(header, bytes) and is_json:
        return {"base64": base64.b64encode(header).decode()}
    return header


def _as_text(name: str, value: Any) -> tuple[str, object]:
    if name not in _BYTE_FIELDS:
        return name, value
    try:
        return name, value.decode()
    except UnicodeDecodeError:
        return f"{name}_base64", base64.b64encode(value).decode()


def decode(data: bytes, format: Format) -> tuple[bytes, bytes]:
    """Returns the encoded properties and the payload."""
    if format == "binary":
        block, at = read32(data, 0)
        payload, at = read32(data, at)
        if at != len(data):
            raise ValueError("the payload is followed by more bytes")
        properties.decode(block)
        return block, payload
    fields = json.loads(data) if format == "json" else msgpack.unpack(data)
    if not isinstance(fields, dict):
        raise ValueError("the message is not an object")
    return from_fields(fields)


def from_fields(fields: dict[str, Any]) -> tuple[bytes, bytes]:
    """Returns the encoded properties and the payload of a parsed message, which it modifies."""
    for name in _BYTE_FIELDS:
        if f"{name}_base64" in fields:
            fields[name] = base64.b64decode(fields[f"{name}_base64"], validate=True)
        elif isinstance(value := fields.get(name), str):
            fields[name] = value.encode()
        elif not isinstance(value, bytes | None):
            raise ValueError(f"{name} must be a string")
    known = {name: fields[name] for name in properties.TAGS if name in fields}
    known["headers"] = {k: _unwrap(v) for k, v in (fields.get("headers") or {}).items()}
    return properties.encode(known), fields.get("payload") or b""


def _unwrap(header: Any) -> object:
    match header:
        case {"timestamp": int(count)}:
            return from_epoch(count)
        case {"float": str(text)}:
            return float(text)
        case {"base64": str(text)}:
            return base64.b64decode(text, validate=True)
    return header
