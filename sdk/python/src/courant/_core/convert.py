"""Converts between an application's types and the plain values of JSON and MessagePack."""

from __future__ import annotations

import dataclasses
import functools
import types
import typing
from collections import abc
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from typing import Any, Literal, Union
from uuid import UUID

_COLLECTIONS: dict[Any, type] = {
    list: list,
    set: set,
    frozenset: frozenset,
    tuple: tuple,
    abc.Sequence: list,
    abc.Set: frozenset,
}


def to_plain(value: Any) -> object:
    """Converts one level of a value that the format has no type for."""
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if hasattr(value, "model_dump"):
        return value.model_dump(mode="json", by_alias=True)
    match value:
        case Enum():
            return value.value
        case date() | time():
            return value.isoformat()
        case UUID() | Decimal():
            return str(value)
        case abc.Mapping():
            return dict(value)
        case abc.Set():
            return list(value)
    raise TypeError(f"cannot encode a value of type {type(value).__name__}")


def from_plain(value: Any, target: Any, path: str = "the payload") -> Any:
    """Checks a decoded value against a type annotation and converts it, or raises ValueError."""
    if target is Any or target is object or type(value) is target:
        return value
    if origin := typing.get_origin(target):
        return _generic(value, origin, typing.get_args(target), path)
    if hasattr(target, "__supertype__"):
        return from_plain(value, target.__supertype__, path)
    if hasattr(target, "model_validate"):
        return target.model_validate(value)
    if dataclasses.is_dataclass(target) or typing.is_typeddict(target):
        return _record(value, target, path)
    if target in _COLLECTIONS:
        return _generic(value, target, (), path)
    return _scalar(value, target, path)


def _mismatch(value: object, expected: str, path: str) -> ValueError:
    return ValueError(f"{path} must be {expected}, not {type(value).__name__} {value!r:.60}")


def _scalar(value: Any, target: Any, path: str) -> Any:
    if not isinstance(target, type):
        return value
    try:
        if target is float and type(value) is int:
            return float(value)
        if issubclass(target, Enum):
            return target(value)
        if target in (datetime, date, time) and isinstance(value, str):
            return target.fromisoformat(value.replace("Z", "+00:00"))
        if target in (UUID, Decimal) and isinstance(value, str | int | float):
            return target(str(value))
    except (ValueError, ArithmeticError):
        pass
    else:
        if isinstance(value, target) and not isinstance(value, bool):
            return value
    raise _mismatch(value, target.__name__, path)


def _generic(value: Any, origin: Any, arguments: tuple[Any, ...], path: str) -> Any:
    if origin is Literal:
        if value not in arguments:
            raise _mismatch(value, " or ".join(map(repr, arguments)), path)
        return value
    if origin is Union or origin is types.UnionType:
        return _union(value, arguments, path)
    if origin is dict or origin is abc.Mapping:
        if not isinstance(value, dict):
            raise _mismatch(value, "an object", path)
        keys, items = arguments or (Any, Any)
        return {_key(k, keys, path): from_plain(v, items, f"{path}.{k}") for k, v in value.items()}
    if origin not in _COLLECTIONS:
        return from_plain(value, origin, path)
    if not isinstance(value, list):
        raise _mismatch(value, "a list", path)
    if origin is not tuple or not arguments or arguments[-1] is Ellipsis:
        arguments = (arguments[:1] or (Any,)) * len(value)
    if len(arguments) != len(value):
        raise _mismatch(value, f"a list of {len(arguments)} items", path)
    pairs = enumerate(zip(value, arguments, strict=True))
    return _COLLECTIONS[origin](from_plain(v, t, f"{path}[{i}]") for i, (v, t) in pairs)


def _key(key: Any, target: Any, path: str) -> Any:
    """Converts a key. JSON writes integer keys as strings."""
    if target is int and isinstance(key, str) and key.removeprefix("-").isdecimal():
        return int(key)
    return from_plain(key, target, f"a key of {path}")


def _union(value: Any, choices: tuple[Any, ...], path: str) -> Any:
    if type(value) in choices:
        return value
    errors = []
    for choice in choices:
        if choice is not type(None):
            try:
                return from_plain(value, choice, path)
            except ValueError as error:
                errors.append(str(error))
    raise ValueError(", or ".join(errors))


@functools.cache
def _fields(target: Any) -> tuple[dict[str, Any], frozenset[str]]:
    """Returns the types of a record's fields, and the names of those that are required."""
    hints = typing.get_type_hints(target)
    if typing.is_typeddict(target):
        return hints, target.__required_keys__
    fields = [field for field in dataclasses.fields(target) if field.init]
    missing = dataclasses.MISSING
    required = (f.name for f in fields if f.default is missing and f.default_factory is missing)
    return {field.name: hints[field.name] for field in fields}, frozenset(required)


def _record(value: Any, target: Any, path: str) -> Any:
    """Builds a dataclass or a TypedDict. Unknown fields are ignored, so that senders can evolve."""
    if not isinstance(value, dict):
        raise _mismatch(value, f"an object with the fields of {target.__name__}", path)
    hints, required = _fields(target)
    if absent := required - value.keys():
        raise ValueError(f"{path} lacks the field {min(absent)!r} of {target.__name__}")
    present = (name for name in hints if name in value)
    return target(**{n: from_plain(value[n], hints[n], f"{path}.{n}") for n in present})
