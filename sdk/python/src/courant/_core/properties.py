"""Encodes and decodes the properties of a message.

In Python they are a dictionary with the names in `TAGS`. Times are in milliseconds.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Mapping
from datetime import datetime
from typing import Any

from .._time import from_epoch, to_epoch
from ..errors import ConfigError
from .wire import U16, U64, read32

#: The types that a header can have.
HeaderValue = str | int | float | bool | bytes | datetime | None
Properties = dict[str, Any]

TAGS = {
    "content_type": (1, "text"),
    "content_encoding": (2, "text"),
    "correlation_id": (4, "bytes"),
    "reply_to": (5, "text"),
    "timestamp": (6, "u64"),
    "app_id": (7, "text"),
    "user_id": (8, "text"),
    "ttl": (9, "u64"),
    "priority": (10, "u8"),
    "ordering_key": (11, "bytes"),
    "delay": (12, "u64"),
    "deliver_at": (13, "u64"),
    "dedup_key": (14, "bytes"),
}
_HEADER_TAG = 3
_NAMES = {tag: (name, kind) for name, (tag, kind) in TAGS.items()}
_TAGGED, _I64, _F64 = struct.Struct(">BI"), struct.Struct(">q"), struct.Struct(">d")

_WRITERS: dict[str, Callable[[Any], bytes]] = {
    "text": str.encode,
    "bytes": lambda value: value if isinstance(value, bytes) else str(value).encode(),
    "u64": U64.pack,
    "u8": struct.Struct("B").pack,
}
_READERS: dict[str, Callable[[bytes], Any]] = {
    "text": lambda raw: raw.decode(errors="replace"),
    "bytes": bytes,
    "u64": lambda raw: U64.unpack(raw)[0],
    "u8": lambda raw: raw[0],
}
_HEADER_READERS: dict[int, Callable[[bytes], HeaderValue]] = {
    0: lambda _: None,
    1: lambda raw: raw != b"\0",
    2: lambda raw: int(_I64.unpack(raw)[0]),
    3: lambda raw: float(_F64.unpack(raw)[0]),
    4: lambda raw: raw.decode(errors="replace"),
    6: lambda raw: from_epoch(U64.unpack(raw)[0]),
}


def encode(properties: Mapping[str, Any]) -> bytes:
    """Writes the headers first, and then the other properties in the order of their tags."""
    fields: list[tuple[int, bytes]] = []
    for name, value in properties.items():
        if name != "headers" and value is not None:
            tag, kind = TAGS[name]
            if kind == "u8" and value not in range(256):
                raise ConfigError(f"{name} must be an integer from 0 to 255, not {value!r}")
            try:
                fields.append((tag, _WRITERS[kind](value)))
            except (struct.error, TypeError, UnicodeError) as error:
                raise ConfigError(f"{name} cannot be {value!r}: {error}") from None
    fields.sort()
    if headers := properties.get("headers"):
        fields[:0] = [(_HEADER_TAG, _header(name, value)) for name, value in headers.items()]
    return b"".join([_TAGGED.pack(tag, len(raw)) + raw for tag, raw in fields])


def _header(name: str, value: HeaderValue) -> bytes:
    try:
        raw = name.encode()
        return U16.pack(len(raw)) + raw + _header_value(value)
    except (struct.error, TypeError, AttributeError, UnicodeError) as error:
        raise ConfigError(f"the header {name!r} cannot be {value!r}: {error}") from None


def _header_value(value: HeaderValue) -> bytes:
    match value:
        case str():
            return b"\4" + value.encode()
        case None:
            return b"\0"
        case bool():
            return bytes([1, value])
        case int():
            return b"\2" + _I64.pack(value)
        case float():
            return b"\3" + _F64.pack(value)
        case bytes():
            return b"\5" + value
        case datetime():
            return b"\6" + U64.pack(to_epoch(value))
    raise TypeError("use a str, int, float, bool, bytes, datetime or None")


def decode(block: bytes) -> Properties:
    properties: Properties = {}
    at = 0
    while at < len(block):
        tag = block[at]
        raw, at = read32(block, at + 1)
        if tag == _HEADER_TAG:
            end = 2 + U16.unpack_from(raw)[0]
            value = _HEADER_READERS.get(raw[end], bytes)(raw[end + 1 :])
            properties.setdefault("headers", {})[raw[2:end].decode(errors="replace")] = value
        elif tag in _NAMES:
            name, kind = _NAMES[tag]
            properties[name] = _READERS[kind](raw)
    return properties
