"""Messages, the options for publishing them, and the broker's confirm."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, TypedDict, TypeVar, overload

from ._core import envelope, properties, wire
from ._core.convert import from_payload, from_plain
from ._core.outputs import Outputs
from ._core.properties import HeaderValue, Properties
from ._time import Duration, from_epoch, milliseconds, seconds, to_epoch
from .codecs import DEFAULT_CODECS, JSON, Codecs, _is_json
from .errors import DecodeError, HandlerCancelledError

if TYPE_CHECKING:
    from typing_extensions import Unpack

T = TypeVar("T")
Level = Literal["committed", "written", "memory"]

_UNDECODED: Any = object()
_ENCODINGS_OF_PLAIN_DATA = (None, "", "identity", "utf-8", "utf8", "binary")


class MessageOptions(TypedDict, total=False):
    """The properties of a message. A value of None is the same as no value."""

    #: Selects the codec. The default is none for bytes, text for a str, and JSON otherwise.
    content_type: str | None
    content_encoding: str | None
    headers: Mapping[str, HeaderValue] | None
    #: The broker discards the message if it has recently seen this key.
    dedup: object
    #: Messages with the same key are handled one at a time, in order.
    ordering: object
    priority: int | None
    #: The message expires after this time.
    ttl: Duration | None
    #: The message is not delivered before this time has passed, or before `deliver_at`.
    delay: Duration | None
    deliver_at: datetime | None
    correlation_id: str | bytes | None
    reply_to: str | None
    app_id: str | None
    timestamp: datetime | None


class PublishOptions(MessageOptions, total=False):
    """The keyword arguments of `publish`."""

    #: The routing key, for an exchange.
    key: str
    #: False keeps the message in memory only.
    durable: bool
    #: How far the message must get before it is confirmed. The default is `committed` (synced).
    confirm: Level


@dataclass(frozen=True, slots=True)
class Confirm:
    """The broker's response to a published message."""

    #: The message ID. For a duplicate, it is that of the earlier message.
    id: str
    level: Level
    #: The number of queues that received the message.
    queues: int
    #: True if nothing was published, because an earlier message had the same `dedup` key.
    duplicate: bool


def to_properties(options: Mapping[str, Any]) -> Properties:
    """Converts `MessageOptions` to the names and units of the protocol."""
    converted: Properties = {}
    for name, value in options.items():
        if name not in MessageOptions.__optional_keys__:
            known = ", ".join(sorted(PublishOptions.__optional_keys__))
            raise TypeError(f"unknown option {name!r}: the options are {known}")
        if value is None:
            continue
        if name in ("dedup", "ordering"):
            converted[f"{name}_key"] = value
        elif name in ("ttl", "delay"):
            converted[name] = milliseconds(value, name)
        else:
            converted[name] = to_epoch(value) if isinstance(value, datetime) else value
    return converted


class Message:
    """A received message. You can also construct one, to test a handler or to `encode` it."""

    #: The body, as it was published.
    payload: bytes
    #: The attempt number, starting at 1. A snooze does not increase it.
    attempt: int

    _flags: int
    _handle: bytes
    _key: bytes
    _block: bytes
    # Defaults on the class cost nothing per message.
    _codecs = DEFAULT_CODECS
    _properties: Properties | None = None
    _data = _UNDECODED
    _decode_error: DecodeError | None = None
    _consumer: object = None
    _id = b""
    _expires = _started = 0.0
    #: The handler may have stopped early, so its outcome must not be applied to a redelivery.
    _is_void = False
    #: The broker has reported that the job was canceled.
    _is_job_canceled = False
    #: A transaction has acked the message.
    _is_committed = False
    #: A commit by `complete` has ended with an unknown outcome.
    _may_have_result = False
    #: In a child process, passes the message and its encoded result to the parent.
    _complete_in_parent: Callable[[Message, Any], None] | None = None
    _outputs: Outputs | None = None
    #: The broker has kept the handler waiting, so a timeout is not its fault.
    _is_stalled = False
    _cancellation: str | None = None
    _on_cancel: tuple[Callable[[], object], ...] = ()

    def __init__(self, value: object = b"", **options: Unpack[MessageOptions]) -> None:
        payload, options["content_type"] = DEFAULT_CODECS.encode(value, options.get("content_type"))
        self._flags, self._handle, self.attempt, self._key = 0, b"", 1, b""
        self._block, self.payload = properties.encode(to_properties(options)), payload

    def __repr__(self) -> str:
        return f"<Message id={self.id} attempt={self.attempt} payload={self.payload[:40]!r}>"

    def _get(self, name: str) -> Any:
        if self._properties is None:
            self._properties = properties.decode(self._block)
        return self._properties.get(name)

    def _text(self, name: str) -> str | None:
        value: str | bytes | None = self._get(name)
        return value.decode(errors="backslashreplace") if isinstance(value, bytes) else value

    @property
    def data(self) -> Any:
        """The payload, decoded according to its content type. Raises `DecodeError`."""
        if self._data is _UNDECODED:
            self._data = self._decode(self.content_type)
        return self._data

    def _decode(self, content_type: str | None) -> Any:
        encoding = self.content_encoding
        if encoding and encoding.lower() not in _ENCODINGS_OF_PLAIN_DATA:
            return self.payload
        try:
            return self._codecs.decode(self.payload, content_type)
        except Exception as error:
            raise self._undecodable(f"the payload is not valid {content_type}: {error}") from error

    def _undecodable(self, reason: str) -> DecodeError:
        self._decode_error = DecodeError(reason)
        return self._decode_error

    @overload
    def data_as(self, target: type[T]) -> T: ...
    @overload
    def data_as(self, target: Any) -> Any: ...
    def data_as(self, target: Any) -> Any:
        """Returns the payload as a dataclass, Pydantic model or other type, or raises DecodeError.

        A payload without a structured content type is read as JSON, or else as text. `str` also
        accepts the text of a JSON document, and `bytes` returns the payload itself.
        """
        if target is bytes:
            return self.payload
        if target is Any or target is object:
            return self.data
        content_type = self.content_type or ""
        is_structured = self._codecs.find(content_type)
        if target is str and (not is_structured or _is_json(content_type)):
            return self._convert(self._as_text(), str)
        if is_structured:
            return self._convert(self.data, target, is_json=_is_json(content_type))
        with contextlib.suppress(ValueError, RecursionError):
            return from_plain(self._decode(JSON), target)
        with contextlib.suppress(ValueError):
            return from_plain(self.data, target)
        with contextlib.suppress(ValueError):
            return from_plain(self._as_text(), target)
        return self._convert(self._decode(JSON), target)

    def _as_text(self) -> Any:
        return self.data if isinstance(self.data, str) else self._decode("text/plain")

    def _convert(self, value: Any, target: Any, *, is_json: bool = True) -> Any:
        try:
            return from_payload(value, target, "json" if is_json else "other")
        except (ValueError, RecursionError) as error:
            raise self._undecodable(str(error)) from error

    @property
    def id(self) -> str | None:
        """The message ID. The messages of live subscriptions have none."""
        return wire.format_id(self._handle) if self._handle else None

    @property
    def queue(self) -> str | None:
        """The queue of a worker's message, which is `TOPIC/NAME` for a durable subscriber."""
        name: str | None = getattr(self._consumer, "queue", None)
        return name

    @property
    def redelivered(self) -> bool:
        """True if the message was, or may have been, delivered before."""
        return self.attempt > 1 or bool(self._flags & wire.DELIVER_SUSPECT)

    @property
    def key(self) -> str:
        """The topic or routing key that the message was published with, if the broker sent it."""
        return self._key.decode(errors="backslashreplace")

    @property
    def headers(self) -> Mapping[str, HeaderValue]:
        """The headers, with the types that the publisher gave them."""
        return self._get("headers") or {}

    @property
    def content_type(self) -> str | None:
        """The media type of the payload."""
        return self._text("content_type")

    @property
    def content_encoding(self) -> str | None:
        """An encoding such as `gzip`, with which `data` is the undecoded payload."""
        return self._text("content_encoding")

    @property
    def correlation_id(self) -> str | None:
        """The publisher's correlation ID."""
        return self._text("correlation_id")

    @property
    def reply_to(self) -> str | None:
        """The destination for a reply."""
        return self._text("reply_to")

    @property
    def app_id(self) -> str | None:
        """The name that the publisher gave itself."""
        return self._text("app_id")

    @property
    def user_id(self) -> str | None:
        """The user that published the message, if the broker recorded it."""
        return self._text("user_id")

    @property
    def ordering(self) -> str | None:
        """The ordering key."""
        return self._text("ordering_key")

    @property
    def priority(self) -> int:
        """The priority, which is 0 by default."""
        return int(self._get("priority") or 0)

    @property
    def timestamp(self) -> datetime | None:
        """The publisher's timestamp, in UTC."""
        count = self._get("timestamp")
        return None if count is None else from_epoch(count)

    @property
    def cancelled(self) -> bool:
        """True if the handler should stop, after a cancel, lost lease, timeout or grace period."""
        if self._cancellation is None:
            return False
        self._is_void = True
        return True

    def sleep(self, duration: Duration) -> None:
        """Blocks like `time.sleep`, but raises `HandlerCancelledError` once it is `cancelled`."""
        interrupted = threading.Event()
        self._on_cancel += (interrupted.set,)
        if not self.cancelled:
            interrupted.wait(seconds(duration, "the duration"))
        self._on_cancel = tuple(each for each in self._on_cancel if each != interrupted.set)
        if self.cancelled:
            raise HandlerCancelledError(self._cancellation)

    def _cancel(self, reason: str) -> None:
        if self._cancellation is None:
            self._cancellation = reason
            for callback in self._on_cancel:
                self._is_void = True
                callback()

    def encode(self, format: envelope.Format = "json") -> bytes:
        """Serializes the properties and the payload as `json`, `msgpack` or `binary`."""
        envelope.check(format)
        return envelope.encode(self._block, self.payload, format)

    @classmethod
    def decode(cls, data: bytes, format: envelope.Format = "json") -> Message:
        """Reads the result of `encode`, from any Courant SDK. Raises `DecodeError`."""
        envelope.check(format)
        try:
            block, payload = envelope.decode(data, format)
        except Exception as error:
            raise DecodeError(f"the data is not a message in {format} format: {error}") from error
        return received((0, b"", 1, b"", block, payload), DEFAULT_CODECS)


def received(delivery: wire.Delivery, codecs: Codecs) -> Message:
    """Creates a message from the fields of a frame."""
    new = object.__new__(Message)
    new._flags, new._handle, new.attempt, new._key, new._block, new.payload = delivery
    new._codecs = codecs
    return new
