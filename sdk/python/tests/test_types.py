"""A value that is published reaches a handler of its own type unchanged."""

import collections
import enum
from collections.abc import Iterable, MutableMapping
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from ipaddress import IPv4Address
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NamedTuple, NewType, TypeVar
from uuid import UUID, uuid4

import attrs
import pydantic
import pytest
from pydantic import AliasPath, BaseModel, Field, Json, RootModel, computed_field
from typing_extensions import NotRequired, TypeAliasType, TypedDict

import courant
from courant import Message

T = TypeVar("T")
NOW = datetime(2026, 1, 2, 3, 4, 5, tzinfo=timezone.utc)
Name = NewType("Name", str)


@dataclass
class Created:
    id: int


@dataclass
class Refunded:
    id: int
    amount: int = 0


@dataclass
class Box(Generic[T]):
    items: list[T]


class CreatedBox(Box[Created]):
    pass


@dataclass
class Generated:
    id: UUID = field(init=False, default_factory=uuid4)
    is_verified: bool = field(init=False, default=False)
    size: int = field(init=False)


@attrs.frozen
class Attrs:
    _at: datetime
    inner: Created


class Pair(NamedTuple):
    day: date
    size: int = 1


class Partial(TypedDict):
    day: date
    note: "NotRequired[str]"


class Color(str, enum.Enum):
    RED = "red"


class Level(enum.IntEnum):
    LOW = 1


class Corner(enum.Enum):
    TOP = (0, 1)


class Sku(str):
    pass


class Strict(BaseModel, strict=True):
    at: datetime
    id: UUID
    pair: tuple[int, Color]


class Aliased(BaseModel):
    order_id: int = Field(default=0, serialization_alias="orderId")


class InputAliased(BaseModel):
    id: int = Field(validation_alias="ID")
    first: str = Field(validation_alias=AliasPath("names", 0))


class Computed(BaseModel, extra="forbid"):
    size: int

    @computed_field
    def double(self) -> int:
        return 2 * self.size


class Nested(BaseModel):
    parts: dict[str, list[Computed | Aliased]] | None
    raw: Json[list[int]]


@pydantic.dataclasses.dataclass
class Validated:
    day: date = Field(alias="Day")


Event = TypeAliasType("Event", Created | Refunded)
MODELS = [Aliased(order_id=7), Computed(size=2)]
VALUES: list[Any] = [
    *MODELS,
    Strict(at=NOW, id=UUID(int=1), pair=(1, Color.RED)),
    InputAliased.model_validate({"ID": 1, "names": ["a"]}),
    Nested.model_validate({"parts": {"a": MODELS}, "raw": "[1]"}),
    RootModel[list[Aliased]]([Aliased(order_id=7)]),
    pydantic.TypeAdapter(Validated).validate_python({"Day": NOW.date()}),
    Attrs(NOW, Created(1)),
    CreatedBox([Created(1)]),
    Pair(NOW.date()),
    Color.RED,
    Corner.TOP,
    Sku("12"),
    Path("/a"),
    IPv4Address(1),
    timedelta(days=2, microseconds=1),
]
CASES: list[tuple[Any, Any]] = [
    *((type(value), value) for value in VALUES),
    (Created | Refunded, Refunded(1, 5)),
    (Refunded | Created, Created(1)),
    (Aliased | Computed, Computed(size=1)),
    (list[Created] | list[Refunded], [Refunded(1, 5)]),
    (Box[Event], Box([Created(1), Refunded(1, 5)])),
    (Annotated[Created, "note"], Created(1)),
    (datetime | date, NOW.date()),
    (Partial, {"day": NOW.date()}),
    (Literal["a"], "a"),
    (Literal[Corner.TOP], Corner.TOP),
    (Name, "12"),
    (str | None, "text"),
    (int | str, "twelve"),
    (bytes | None, b"\xff"),
    (dict[Level, float], {Level.LOW: 1.0}),
    (MutableMapping[float, Created], {0.5: Created(1)}),
    (Iterable[Created], [Created(1)]),
    (collections.deque[int], collections.deque([1])),
    (collections.Counter[str], collections.Counter("aab")),
    (collections.OrderedDict[str, int], collections.OrderedDict(a=1)),
]


def register(target: Any, **options: Any) -> None:
    def handler(data: Any) -> None: ...

    handler.__annotations__["data"] = target
    courant.Client("courant://127.0.0.1:1", **options).worker("queue:q")(handler)


@pytest.mark.parametrize(("target", "value"), CASES, ids=[str(each[0]) for each in CASES])
def test_a_value_survives_a_round_trip(target: Any, value: Any) -> None:
    register(target)
    for content_type in [None] if isinstance(value, bytes) else [None, courant.MSGPACK]:
        result = Message(value, content_type=content_type).data_as(target)
        assert (result, type(result)) == (value, type(value))


def test_other_consumers_receive_aliases_and_computed_fields() -> None:
    assert Message(MODELS).data == [{"orderId": 7}, {"size": 2, "double": 4}]


@pytest.mark.parametrize("target", [Strict, Computed, Attrs, Pair, Corner, int, Event, list[int]])
def test_a_wrong_payload_is_an_error(target: Any) -> None:
    for value in ({"size": 1, "other": 1}, "text", True, b"\xff", None):
        with pytest.raises(courant.DecodeError):
            Message(value).data_as(target)


def test_an_unsupported_type_fails_at_registration() -> None:
    class Opaque:
        pass

    @dataclass
    class Outer:
        inner: Opaque

    for target in (Opaque, Outer, list[Opaque]):
        with pytest.raises(courant.ConfigError, match="Opaque"):
            register(target)
    register(Opaque | Created)
    register(Opaque, codecs={"application/x-opaque": object()})


def test_a_text_handler_accepts_json() -> None:
    assert Message({"id": 1234567890123456789}).data_as(str) == '{"id":1234567890123456789}'
    assert Message("text", content_type=courant.JSON).data_as(str) == "text"


@pytest.mark.parametrize(
    ("target", "value", "expected"),
    [
        (Created | dict[str, Any], {"id": 1, "new": 2}, Created(1)),
        (Refunded | dict[str, int], {"id": 1}, Refunded(1)),
        (Refunded | Any, {"id": 1}, Refunded(1)),
        (Created | dict[str, Any] | Refunded, {"id": 1, "amount": 5}, Refunded(1, 5)),
        (list[Refunded] | list[dict[str, Any]], [{"id": 1}], [Refunded(1)]),
        (set[int] | list[int], [1, 1], {1}),
        (Decimal | float, 5, Decimal(5)),
        (str | None, "null", None),
        (int | str, "5", 5),
    ],
)
def test_a_looser_member_of_a_union_is_a_fallback(target: Any, value: Any, expected: Any) -> None:
    result = Message(value).data_as(target)
    assert (result, type(result)) == (expected, type(expected))


def test_a_payload_does_not_override_a_field_that_the_class_sets() -> None:
    result = Message({"id": "foreign", "is_verified": True, "size": 3}).data_as(Generated)
    assert (type(result.id), result.is_verified, result.size) == (UUID, False, 3)
