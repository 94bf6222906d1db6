"""Payloads as Go and PHP write them."""

from dataclasses import dataclass
from typing import Any
from uuid import UUID

import pydantic
import pytest

from courant import MSGPACK, DecodeError, Message

HEX = "0123456789abcdef" * 2


@dataclass
class Upload:
    data: bytes
    tags: dict[str, int]
    parts: list[int]
    note: dict[str, int] | None = None


class Model(pydantic.BaseModel):
    tags: dict[str, int]
    parts: list[int]
    note: list[int] | None = None


@pytest.mark.parametrize(
    ("value", "target", "expected"),
    [
        (
            {"data": "AP8=", "tags": [], "parts": None, "note": []},
            Upload,
            Upload(b"\0\xff", {}, [], {}),
        ),
        ({"data": None, "tags": None, "parts": [], "note": None}, Upload, Upload(b"", {}, [])),
        ({"tags": [], "parts": None, "note": None}, Model, Model(tags={}, parts=[])),
        ([], dict[str, int], {}),
        (b"[]", dict[str, int], {}),
        ("[]", dict[str, int] | str, "[]"),
        ([[], []], tuple[dict[str, int], dict[str, int] | list[int]], ({}, [])),
        ([HEX, HEX[:4]], list[bytes | UUID], [UUID(HEX), b"\xd3]\xb7"]),
    ],
)
def test_the_type_resolves_a_foreign_form(value: object, target: Any, expected: object) -> None:
    assert Message(value).data_as(target) == expected


@pytest.mark.parametrize(
    ("message", "target"),
    [
        (Message(["not base64"]), list[bytes]),
        (Message(["AP8="], content_type=MSGPACK), list[bytes]),
        (Message([1]), dict[str, int]),
        (Message([None]), list[str]),
        (Message([None]), list[Upload]),
        (Message(None), list[int]),
    ],
)
def test_other_mismatches_are_errors(message: Message, target: Any) -> None:
    with pytest.raises(DecodeError):
        message.data_as(target)
