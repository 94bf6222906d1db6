"""Encodes the client frames and decodes the server frames of the binary protocol."""

from __future__ import annotations

import functools
import struct
from collections.abc import Iterator, Sequence
from enum import IntEnum
from typing import NamedTuple

from ..errors import BrokerError, ConfigError, Retry, SubscriptionEndedError

PAYLOAD_MAX = 16 << 20
CLIENT_FRAME_MAX = PAYLOAD_MAX + (128 << 10)
SERVER_FRAME_MAX = 17 << 20
#: The maximum number of messages in a PUBLISH, and of handles in a SETTLE.
BATCH_MAX = 8192
HEADERS_MAX = 256
#: A handle starts with the message ID.
ID_SIZE = 10
#: The reason in the CANCEL of a subscription that has lost its user or its permission.
REVOKED = b"not_allowed"

PUBLISH_TRANSIENT, PUBLISH_PROPERTIES = 0x01, 0x10
PUBLISH_LEVELS = {"committed": 0, "written": 0x04, "memory": 0x08}
SUBSCRIBE_LIVE, SUBSCRIBE_PREFETCH, SUBSCRIBE_WORKER = 0x02, 0x04, 0x10
SETTLE_SYNCED, SETTLE_REASON, SETTLE_FALLBACK, SETTLE_KEEP = 0x01, 0x04, 0x08, 0x10
DELIVER_MORE, DELIVER_SUSPECT = 0x01, 0x02
CONFIRM_DUPLICATE = 0x80

U16, U32, U64 = struct.Struct(">H"), struct.Struct(">I"), struct.Struct(">Q")
_HEADER = struct.Struct(">BI")
_CONFIRM = struct.Struct(">IIIBI10s")
_DELIVERY = struct.Struct(">B18sHI")
_DELIVERY_SIZE = _DELIVERY.size
_SETTLE = struct.Struct(">BBQ")
_REFUSED = struct.Struct(">IIIHBB")
_KINDS = {"queue": 1, "topic": 2, "exchange": 3}
_RETRIES: dict[int, Retry] = {0: "never", 1: "changed", 2: "later"}
#: Separates the reason of a SETTLE from its details.
_DETAILS = "\x1e"
_BASE32 = "0123456789abcdefghjkmnpqrstvwxyz"


class Command(IntEnum):
    PUBLISH = 0x01
    SUBSCRIBE = 0x02
    SETTLE = 0x03
    PING = 0x04
    CONNECT = 0x05
    UNSUBSCRIBE = 0x06
    CREDIT = 0x07
    PONG = 0x08
    GET = 0x09
    COMMIT = 0x0C
    ADMIN = 0x0E
    QUIT = 0x13


class Reply(IntEnum):
    OK = 0x80
    CONFIRM = 0x81
    DELIVER = 0x82
    LIVE = 0x83
    LIVE_WITH_MORE = 0x84
    PING = 0x85
    CANCEL = 0x87
    BLOCKED = 0x89
    UNBLOCKED = 0x8A
    CANCELED = 0x8C
    REFUSED = 0x8F


class Verdict(IntEnum):
    ACK = 1
    NACK = 2
    REJECT = 3
    EXTEND = 4
    SNOOZE = 5


class ProtocolError(Exception):
    """The peer sent something other than the binary protocol."""


class Confirmed(NamedTuple):
    req: int
    start: int
    size: int
    level: int
    queues: int
    first_id: bytes


class Refused(NamedTuple):
    req: int
    start: int
    #: The number of affected messages or handles, or 0 for the whole command.
    size: int
    closes: bool
    error: BrokerError


#: The flags, handle, attempt, routing key, properties and payload of a delivery.
Delivery = tuple[int, bytes, int, bytes, bytes, bytes]

PONG = _HEADER.pack(Command.PONG, 0)


def frame(command: Command, req: int, body: bytes = b"") -> bytes:
    return struct.pack(">BII", command, len(body) + 4, req) + body


def str8(text: str, what: str) -> bytes:
    raw = text.encode()
    if len(raw) > 255:
        raise ConfigError(f"the {what} has {len(raw)} bytes, but the limit is 255")
    return bytes([len(raw)]) + raw


def split_destination(text: str) -> tuple[str, str]:
    """Returns the kind and the name."""
    kind, _, name = text.partition(":")
    if kind not in _KINDS or not name:
        example = f", such as 'queue:{text}'" if text and ":" not in text else ""
        raise ConfigError(
            f"{text!r} is not a valid destination: "
            f"use queue:NAME, topic:NAME or exchange:NAME{example}"
        )
    return kind, name


def destination(text: str, key: str = "") -> bytes:
    kind, name = split_destination(text)
    if key and kind == "queue":
        raise ConfigError(f"{text} cannot have a routing key: publish to an exchange to use one")
    return bytes([_KINDS[kind]]) + str8(name, "name") + str8(key, "routing key")


@functools.lru_cache(maxsize=1024)
def publish_head(text: str, key: str = "", flags: int = 0) -> bytes:
    """Returns the fields of a PUBLISH between its `req` and its messages."""
    return bytes([flags]) + destination(text, key)


def output_head(head: bytes, job_queue: str) -> bytes:
    """Adds the queue of the job whose ack waits for the messages. It needs the feature `output`."""
    return bytes([head[0] | 0x20]) + head[1:] + str8(job_queue, "queue name")


def features(fields: bytes) -> list[bytes]:
    """Returns the features that the OK to a CONNECT lists."""
    for field in fields.split():
        if field.startswith(b"features:"):
            return field.removeprefix(b"features:").split(b",")
    return []


def subscribe(
    flags: int, source: bytes, subscriber: str = "", prefetch: int = 0, lease_ms: int = 0
) -> bytes:
    """Returns the body of a SUBSCRIBE after its `sub` field."""
    limits = struct.pack(">IQQ", prefetch, 0, lease_ms)
    return bytes([flags]) + source + str8(subscriber, "subscriber name") + limits


def settle(
    verdict: Verdict,
    handles: Sequence[bytes],
    ms: int = 0,
    reason: str = "",
    flags: int = 0,
    *,
    details: str = "",
) -> bytes:
    """Returns the body of a SETTLE after its `req` field. `details` needs that feature."""
    text = b""
    if reason or details:
        flags |= SETTLE_REASON
        # The second round trip drops a character that the limit cuts in half.
        raw = reason.encode(errors="replace")[:512].decode(errors="ignore").encode()
        raw = raw.replace(_DETAILS.encode(), b" ")
        if details:
            raw += (_DETAILS + details).encode(errors="replace")
        text = U16.pack(len(raw)) + raw
    return _SETTLE.pack(verdict, flags, ms) + text + b"".join(handles)


def settle_reason(fields: bytes) -> str:
    """Returns the reason in a result of `settle` that has no handles."""
    return fields[12:].decode().partition(_DETAILS)[0]


def without_details(fields: bytes) -> bytes:
    """Removes the details from a result of `settle` that has no handles."""
    verdict, flags, ms = _SETTLE.unpack_from(fields)
    return settle(Verdict(verdict), (), ms, settle_reason(fields), flags & ~SETTLE_REASON)


def session_prefetch(messages: int) -> bytes:
    """Returns the body of a CREDIT for the whole session. 0 removes the limit."""
    return struct.pack(">IIQ", 0, messages, 0)


class FrameReader:
    """Splits the server's byte stream into frames."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> list[tuple[int, bytes]]:
        buffer = self._buffer
        buffer += data
        frames, at = list[tuple[int, bytes]](), 0
        with memoryview(buffer) as view:
            while len(buffer) - at >= _HEADER.size:
                number, size = _HEADER.unpack_from(buffer, at)
                if number < 0x80 or size > SERVER_FRAME_MAX:
                    if frames:
                        break
                    raise _not_binary(bytes(view[:1100]))
                end = at + _HEADER.size + size
                if end > len(buffer):
                    break
                frames.append((number, bytes(view[at + _HEADER.size : end])))
                at = end
        del buffer[:at]
        return frames


def _not_binary(start: bytes) -> Exception:
    """Explains a text response. A broker at its connection limit sends an ERR line."""
    words = start.partition(b"\n")[0].decode(errors="replace").split(" ", 3)
    if len(words) == 4 and words[0] == "ERR" and words[1].isdigit():
        return BrokerError(int(words[1]), words[2], "later", words[3])
    return ProtocolError(
        "the response is not Courant's binary protocol: use the native port, 7530 by default"
    )


def read8(body: bytes, at: int) -> tuple[bytes, int]:
    return _take(body, at + 1, body[at])


def read32(body: bytes, at: int) -> tuple[bytes, int]:
    return _take(body, at + 4, U32.unpack_from(body, at)[0])


def _take(body: bytes, start: int, size: int) -> tuple[bytes, int]:
    if start + size > len(body):
        raise ProtocolError("a field is longer than its frame")
    return body[start : start + size], start + size


def confirms(body: bytes) -> Iterator[Confirmed]:
    return map(Confirmed._make, _CONFIRM.iter_unpack(body))


def deliveries(body: bytes) -> list[Delivery]:
    found: list[Delivery] = []
    at, end = 4, len(body)
    while at < end:
        # In the common case without the optional fields, the fourth field is the payload's size.
        flags, handle, attempt, size = _DELIVERY.unpack_from(body, at)
        at += _DELIVERY_SIZE
        key = properties = b""
        if flags & DELIVER_MORE:
            key, at = read8(body, at - 3 + body[at - 4])
            properties, at = read32(body, at)
            size, at = U32.unpack_from(body, at)[0], at + 4
        found.append((flags, handle, attempt, key, properties, body[at : at + size]))
        at += size
    if at > end:
        raise ProtocolError("a payload is longer than its frame")
    return found


def live(body: bytes, has_more: bool) -> Delivery:
    key, properties, at = b"", b"", 4
    if has_more:
        key, at = read8(body, at)
        properties, at = read32(body, at)
    return 0, b"", 1, key, properties, body[at:]


def refused(body: bytes) -> Refused:
    req, start, size, number, closes, retry = _REFUSED.unpack_from(body)
    name, at = read8(body, _REFUSED.size)
    description = _with_python_advice(body[at:].decode(errors="replace"))
    error = BrokerError(number, name.decode(), _RETRIES.get(retry, "never"), description)
    return Refused(req, start, size, closes != 0, error)


def _with_python_advice(description: str) -> str:
    """Replaces the text protocol command that the broker suggests with this package's call."""
    problem, found, target = description.partition("; declare it first: DECLARE ")
    if not found:
        return description
    if target.startswith("topic:T name:"):
        arguments = f"'topic:NAME', subscriber={target.removeprefix('topic:T name:')!r}"
    else:
        arguments = repr(target)
    return f"{problem}; declare it first with client.declare({arguments})"


def cancellation(source: str, body: bytes) -> SubscriptionEndedError:
    """Returns the error for a CANCEL frame."""
    reason = body[4:].decode(errors="replace")
    explanation = {
        "not_allowed": "access was revoked (not_allowed). Ask an administrator to restore the "
        "user and its permissions, or to issue new credentials.",
        "queue_deleted": "the queue was deleted (queue_deleted). Declare it and subscribe again.",
    }.get(reason, reason)
    return SubscriptionEndedError(f"the broker ended the subscription to {source}: {explanation}")


def format_id(raw: bytes, offset: int = 0) -> str:
    """Returns the text form of the message ID at the start of `raw`."""
    number, text = int.from_bytes(raw[:10], "big") + offset, ""
    while number:
        number, digit = divmod(number, 32)
        text = _BASE32[digit] + text
    return text or "0"
