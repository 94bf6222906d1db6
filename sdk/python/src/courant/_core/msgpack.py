"""MessagePack, including its timestamp extension."""

from __future__ import annotations

import struct
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from typing import Any

from .._time import EPOCH

_CONSTANTS = {0xC0: None, 0xC2: False, 0xC3: True}
_NUMBERS = {0xCA + index: struct.Struct(f">{code}") for index, code in enumerate("fdBHIQbhiq")}
#: The first byte of the formats with a length of 1, 2 and 4 bytes.
_LENGTHS: dict[str, tuple[int | None, int, int]] = {
    "bin": (0xC4, 0xC5, 0xC6),
    "ext": (0xC7, 0xC8, 0xC9),
    "str": (0xD9, 0xDA, 0xDB),
    "array": (None, 0xDC, 0xDD),
    "map": (None, 0xDE, 0xDF),
}
_KINDS = {
    first: (kind, 1 << index)
    for kind, firsts in _LENGTHS.items()
    for index, first in enumerate(firsts)
}
#: The first byte and the size limit of the formats that have the length in that byte.
_FIXED = {"map": (0x80, 16), "array": (0x90, 16), "str": (0xA0, 32)}


def pack(value: object, default: Callable[[Any], object]) -> bytes:
    """Encodes a value. `default` converts those that have no MessagePack type."""
    out = bytearray()
    _pack(out, value, default)
    return bytes(out)


def _pack(out: bytearray, value: object, default: Callable[[Any], object]) -> None:
    match value:
        case str():
            raw = value.encode()
            out += _length("str", len(raw)) + raw
        case None:
            out.append(0xC0)
        case bool():
            out.append(0xC2 + value)
        case int():
            out += _integer(value)
        case float():
            out += struct.pack(">Bd", 0xCB, value)
        case bytes() | bytearray():
            out += _length("bin", len(value)) + value
        case list() | tuple():
            out += _length("array", len(value))
            for item in value:
                _pack(out, item, default)
        case dict():
            out += _length("map", len(value))
            for key, item in value.items():
                _pack(out, key, default)
                _pack(out, item, default)
        case datetime():
            out += _timestamp(value)
        case _:
            _pack(out, default(value), default)


def _length(kind: str, size: int) -> bytes:
    first, limit = _FIXED.get(kind, (0, 0))
    if size < limit:
        return bytes([first + size])
    for width, marker in zip((1, 2, 4), _LENGTHS[kind], strict=True):
        if marker and size < 1 << 8 * width:
            return bytes([marker]) + size.to_bytes(width, "big")
    raise ValueError("the value is too long for MessagePack")


def _integer(value: int) -> bytes:
    if -32 <= value < 128:
        return bytes([value & 0xFF])
    is_signed = value < 0
    bits = (~value).bit_length() + 1 if is_signed else value.bit_length()
    for index, width in enumerate((1, 2, 4, 8)):
        if bits <= 8 * width:
            marker = (0xD0 if is_signed else 0xCC) + index
            return bytes([marker]) + value.to_bytes(width, "big", signed=is_signed)
    raise ValueError(f"{value} does not fit into MessagePack's 64 bits")


def _timestamp(moment: datetime) -> bytes:
    seconds, rest = divmod(moment.astimezone(timezone.utc) - EPOCH, timedelta(seconds=1))
    nanoseconds = rest.microseconds * 1000
    if 0 <= seconds < 1 << 34:
        return struct.pack(">BbQ", 0xD7, -1, nanoseconds << 34 | seconds)
    return struct.pack(">BBbIq", 0xC7, 12, -1, nanoseconds, seconds)


def unpack(data: bytes) -> Any:
    """Decodes exactly one value, or raises ValueError."""
    reader = _Reader(data)
    try:
        value = reader.value()
    except (TypeError, OverflowError, RecursionError) as error:
        raise ValueError(f"invalid MessagePack: {error}") from None
    if reader.at != len(data):
        raise ValueError("the MessagePack value is followed by more bytes")
    return value


class _Reader:
    def __init__(self, data: bytes) -> None:
        self.data, self.at = data, 0

    def take(self, size: int) -> bytes:
        start, self.at = self.at, self.at + size
        if self.at > len(self.data):
            raise ValueError("the MessagePack value is truncated")
        return self.data[start : self.at]

    def value(self) -> Any:
        first = self.take(1)[0]
        if first < 0x80 or first >= 0xE0:
            return first if first < 0x80 else first - 256
        for kind, (start, limit) in _FIXED.items():
            if start <= first < start + limit:
                return self.sized(kind, first - start)
        if first in _CONSTANTS:
            return _CONSTANTS[first]
        if number := _NUMBERS.get(first):
            return number.unpack(self.take(number.size))[0]
        if 0xD4 <= first <= 0xD8:
            return self.sized("ext", 1 << (first - 0xD4))
        if first not in _KINDS:
            raise ValueError(f"{first:#x} is not a MessagePack type")
        kind, width = _KINDS[first]
        return self.sized(kind, int.from_bytes(self.take(width), "big"))

    def sized(self, kind: str, size: int) -> Any:
        match kind:
            case "str":
                return self.take(size).decode()
            case "bin":
                return self.take(size)
            case "array":
                return [self.value() for _ in range(size)]
            case "map":
                return {self.value(): self.value() for _ in range(size)}
        return self.timestamp(size)

    def timestamp(self, size: int) -> datetime:
        extension, raw = self.take(1)[0], self.take(size)
        if extension != 0xFF or size not in (4, 8, 12):
            raise ValueError(f"the MessagePack extension type {extension} is not supported")
        if size == 12:
            nanoseconds, seconds = struct.unpack(">Iq", raw)
        else:
            nanoseconds, seconds = divmod(int.from_bytes(raw, "big"), 1 << 34)
        return EPOCH + timedelta(seconds=seconds, microseconds=nanoseconds // 1000)
