"""Selects how a payload is encoded and decoded, by its content type."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Protocol

from ._core import msgpack
from ._core.convert import to_plain

TEXT = "text/plain; charset=utf-8"
JSON = "application/json"
MSGPACK = "application/msgpack"


class Codec(Protocol):
    """A custom payload format. Pass it to `connect` as `codecs={content_type: codec}`."""

    def encode(self, value: Any, /) -> bytes:
        """Returns the payload for a value."""

    def decode(self, payload: bytes, /) -> Any:
        """Returns the value of a payload. Any exception makes a worker reject the message."""


class _Json:
    _encoder = json.JSONEncoder(
        ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=to_plain
    )

    def encode(self, value: Any, /) -> bytes:
        return self._encoder.encode(value).encode()

    def decode(self, payload: bytes, /) -> Any:
        return json.loads(payload)


class _MessagePack:
    def encode(self, value: Any, /) -> bytes:
        return msgpack.pack(value, to_plain)

    def decode(self, payload: bytes, /) -> Any:
        return msgpack.unpack(payload)


_JSON, _MSGPACK = _Json(), _MessagePack()
_BUILT_IN: dict[str, Codec] = {
    JSON: _JSON,
    "text/json": _JSON,
    MSGPACK: _MSGPACK,
    "application/x-msgpack": _MSGPACK,
    "application/vnd.msgpack": _MSGPACK,
}


def _media_type(content_type: str) -> str:
    return content_type.partition(";")[0].strip().lower()


def _is_json(content_type: str) -> bool:
    return _media_type(content_type).endswith(("/json", "+json"))


def _charset(content_type: str) -> str:
    found = content_type.lower().partition("charset=")[2]
    return found.partition(";")[0].strip('" ') or "utf-8"


class Codecs:
    """The built-in codecs, together with an application's own."""

    def __init__(self, custom: Mapping[str, Codec] | None = None) -> None:
        self._codecs = _BUILT_IN | {_media_type(k): codec for k, codec in (custom or {}).items()}
        self._has_custom = bool(custom)

    def find(self, content_type: str) -> Codec | None:
        """Returns the codec of a structured content type. Text and bytes have none."""
        media_type = _media_type(content_type)
        return self._codecs.get(media_type) or (_JSON if media_type.endswith("+json") else None)

    def encode(self, value: object, content_type: str | None) -> tuple[bytes, str | None]:
        """Returns the payload and its content type. Bytes are always sent as they are."""
        if isinstance(value, bytes | bytearray | memoryview):
            return bytes(value), content_type
        if content_type is None:
            if isinstance(value, str):
                return value.encode(), TEXT
            return self._codecs[JSON].encode(value), JSON
        if codec := self.find(content_type):
            return codec.encode(value), content_type
        if isinstance(value, str):
            return value.encode(_charset(content_type)), content_type
        raise TypeError(
            f"cannot encode {type(value).__name__} as {content_type}: "
            "publish bytes, or pass a codec for that content type to connect()"
        )

    def decode(self, payload: bytes, content_type: str | None) -> Any:
        """Returns the value of a payload, which is the payload itself for an unknown type."""
        if content_type is None:
            return payload
        if codec := self.find(content_type):
            return codec.decode(payload)
        if _media_type(content_type).startswith("text/"):
            return payload.decode(_charset(content_type))
        return payload


DEFAULT_CODECS = Codecs()
