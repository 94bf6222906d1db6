import contextlib
import enum
import random
from dataclasses import dataclass, field
from datetime import date, datetime, timezone
from decimal import Decimal
from typing import Any, Literal, TypedDict
from uuid import UUID

import msgpack  # type: ignore[import-untyped]
import pytest

import courant
from courant import DecodeError, Message
from courant._core import handlers


class Size(enum.Enum):
    SMALL = "s"


class Address(TypedDict):
    city: str


@dataclass
class Line:
    size: Size
    price: Decimal


@dataclass
class Order:
    id: UUID
    placed: datetime
    lines: list[Line]
    weights: dict[int, float]
    state: Literal["new", "paid"] = "new"
    address: Address | None = None
    window: tuple[date, date] | None = None
    tags: set[str] = field(default_factory=set)


NOW = datetime(2026, 1, 2, 3, 4, 5, 678901, timezone.utc)
ORDER = Order(
    UUID(int=7),
    NOW,
    [Line(Size.SMALL, Decimal("0.10"))],
    {1: 2.0},
    address={"city": "Zürich"},
    window=(NOW.date(), NOW.date()),
    tags={"gift"},
)


@pytest.mark.parametrize("content_type", [None, courant.MSGPACK, "application/order+json"])
def test_a_dataclass_survives_a_round_trip(content_type: str | None) -> None:
    assert Message(ORDER, content_type=content_type).data_as(Order) == ORDER


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        ({"id": "7"}, "payload.id must be UUID"),
        ({"state": "lost"}, "must be 'new' or 'paid'"),
        ({"weights": {"1": True}}, "weights.1 must be float, not bool"),
        ({"lines": [{"size": "s"}]}, r"lines\[0\] lacks the field 'price'"),
        ({"address": [1]}, "address must be an object"),
        ({"window": ["2026-01-02"]}, "a list of 2 items"),
    ],
)
def test_a_mismatch_names_the_field(change: dict[str, object], problem: str) -> None:
    with pytest.raises(DecodeError, match=problem):
        Message(Message(ORDER).data | change).data_as(Order)


def test_an_annotation_decides_how_untyped_bytes_are_read() -> None:
    message = Message(b'{"city": "Bern", "added_later": 1}')
    assert message.data == message.data_as(bytes) == message.payload
    assert message.data_as(str) == message.payload.decode()
    assert message.data_as(Address) == {"city": "Bern"}


def test_the_charset_and_the_content_encoding_are_respected() -> None:
    assert Message(b"\xe9", content_type="text/plain; charset=ISO-8859-1").data == "é"
    assert (
        Message(b"\x1f\x8b", content_type=courant.JSON, content_encoding="gzip").data == b"\x1f\x8b"
    )
    with pytest.raises(DecodeError, match="text/plain"):
        _ = Message(b"\xe9", content_type="text/plain").data


def test_messagepack_agrees_with_the_reference_implementation() -> None:
    edges = [1 << bits for bits in (0, 4, 5, 7, 8, 15, 16, 31, 32, 63)]
    values: list[Any] = [n + d for n in edges for d in (-1, 0)] + [-n for n in edges] + [-33, -129]
    for size in (0, 15, 16, 31, 32, 255, 256, 65535, 65536):
        values += ["x" * size, bytes(size), [None] * min(size, 256)]
    values += [{str(n): n for n in range(16)}, 0.1, True, NOW, NOW.replace(year=1960)]
    for value in values:
        packed = msgpack.packb(value, datetime=True)
        assert Message(packed, content_type=courant.MSGPACK).data == value
        assert Message([value], content_type=courant.MSGPACK).payload == b"\x91" + packed


def test_damaged_input_raises_only_decode_errors() -> None:
    generator = random.Random(1)
    original = Message(ORDER, content_type=courant.MSGPACK, headers={"at": NOW, "raw": b"\xff"})
    for name in ("json", "msgpack", "binary"):
        for _ in range(300):
            data = bytearray(original.encode(name))
            data[generator.randrange(len(data))] = generator.randrange(256)
            with contextlib.suppress(DecodeError):
                Message.decode(bytes(data), name).data_as(Order)
    for content_type, opening in ((courant.JSON, b"["), (courant.MSGPACK, b"\x91")):
        with pytest.raises(DecodeError):
            _ = Message(opening * 200_000, content_type=content_type).data


def test_a_handler_receives_what_its_signature_asks_for() -> None:
    def both(order: "Order", message: Message) -> object:
        return order, message

    def only_message(message: Message) -> object:
        return message

    def with_default(data: dict[str, Any], retries: int = 3) -> object:
        return data["state"], retries

    message = Message(ORDER)
    assert handlers.adapt(both)(message) == (ORDER, message)
    assert handlers.adapt(only_message)(message) is message
    assert handlers.adapt(with_default)(message) == ("new", 3)
    with pytest.raises(courant.ConfigError, match="must take"):
        handlers.adapt(lambda: None)
