"""Converts between an application's types and the plain values of JSON and MessagePack."""

from __future__ import annotations

import collections
import contextlib
import ipaddress
import json
import re
import types
import typing
from collections import abc
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from itertools import product
from pathlib import PurePath
from typing import Any, Literal, Union
from uuid import UUID

from . import foreign, pydantic_models, records

_PLAIN = (type(None), bool, int, float, str, bytes, list, dict, datetime)
#: The types that are written with `str`, and read by their constructors.
_TEXTUAL = (
    UUID,
    Decimal,
    Fraction,
    complex,
    PurePath,
    ipaddress.IPv4Address,
    ipaddress.IPv6Address,
    ipaddress.IPv4Network,
    ipaddress.IPv6Network,
)
_COLLECTIONS = (list, set, frozenset, tuple, collections.deque)
_SUPPORTED = (*_PLAIN, *_TEXTUAL, *_COLLECTIONS, Enum, date, time, timedelta, bytearray)
_CONCRETE: dict[Any, type] = {
    abc.Sequence: list,
    abc.MutableSequence: list,
    abc.Set: frozenset,
    abc.MutableSet: set,
    abc.Mapping: dict,
    abc.MutableMapping: dict,
}
_QUALIFIERS = ("Annotated", "Final", "Required", "NotRequired", "ReadOnly")


def to_plain(value: Any) -> object:
    """Converts one level of a value that the format has no type for."""
    if (names := records.names(type(value))) is not None:
        return {name: getattr(value, name) for name in names}
    if hasattr(value, "model_dump"):
        return value.model_dump(mode="json", by_alias=True)
    match value:
        case Enum():
            return value.value
        case date() | time():
            return value.isoformat()
        case timedelta():
            return value.total_seconds()
        case abc.Mapping():
            return dict(value)
    if isinstance(value, _TEXTUAL):
        return str(value)
    if isinstance(value, (abc.Set, *_COLLECTIONS)):
        return list(value)
    raise TypeError(f"cannot encode a value of type {type(value).__name__}")


def _split(target: Any) -> tuple[Any, tuple[Any, ...]]:
    """Returns the class or special form of an annotation, and its arguments."""
    if type(target) is type:
        return target, ()
    origin, arguments = typing.get_origin(target) or target, typing.get_args(target)
    if hasattr(origin, "__supertype__"):
        return _split(origin.__supertype__)
    if type(origin).__name__ == "TypeAliasType":
        variables = dict(zip(origin.__type_params__, arguments, strict=False))
        return _split(records.substitute(origin.__value__, variables))
    if arguments and origin.__module__.startswith("typing") and origin.__name__ in _QUALIFIERS:
        return _split(arguments[0])
    return Union if origin is types.UnionType else origin, arguments


def unsupported(target: Any, outer: tuple[Any, ...] = ()) -> type | None:
    """Returns the class that keeps every payload from matching an annotation, if there is one."""
    if target in outer:
        return None
    (cls, parts), outer = _split(target), (*outer, target)
    if cls is Union:
        found = [unsupported(each, outer) for each in parts]
        return found[0] if all(found) else None
    if cls is Any or not isinstance(cls, type):
        return None
    if records.is_record(cls):
        try:
            parts = tuple(f.hint for f in records.fields(cls, parts).values() if f.is_required)
        except NameError:
            # The module can define the type of a field after the handler.
            return None
        return next(filter(None, (unsupported(each, outer) for each in parts)), None)
    with contextlib.suppress(TypeError):
        if pydantic_models.is_model(cls) or issubclass(_CONCRETE.get(cls, cls), _SUPPORTED):
            # The collection in a field is of use even if it can only be empty.
            parts = parts if len(outer) == 1 else ()
            return next(filter(None, (unsupported(each, outer) for each in parts)), None)
        if any(issubclass(each, cls) for each in _PLAIN):
            return None
    return cls


def from_plain(value: Any, target: Any, path: str = "the payload") -> Any:
    """Checks a decoded value against a type annotation and converts it, or raises ValueError."""
    if target is Any or target is object or type(value) is target:
        return value
    cls, arguments = _split(target)
    if cls is Literal:
        return _choice(value, arguments, " or ".join(map(repr, arguments)), path)
    if cls is Union:
        return _union(value, arguments, path)
    if cls is Any or not isinstance(cls, type):
        return value
    if foreign.current.get() and not pydantic_models.is_model(cls):
        value = foreign.adapt(value, cls, is_record=records.is_record(cls))
    if records.is_record(cls) and not hasattr(cls, "model_validate"):
        return value if type(value) is cls else _record(value, cls, arguments, path)
    if pydantic_models.is_model(cls) and not issubclass(cls, Enum):
        return pydantic_models.validate(value, cls, to_plain)
    if cls is target and cls in _CONCRETE and isinstance(value, cls):
        return value
    is_iterable = cls in (abc.Iterable, abc.Collection) and isinstance(value, list)
    cls = list if is_iterable else _CONCRETE.get(cls, cls)
    if issubclass(cls, dict):
        return _mapping(value, cls, arguments, path)
    if issubclass(cls, _COLLECTIONS) and not issubclass(cls, Enum):
        return _collection(value, cls, arguments, path)
    return _scalar(value, cls, path)


def from_payload(value: Any, target: Any, format: foreign.Format) -> Any:
    """Like `from_plain`, but also accepts the forms of other languages inside a payload."""
    try:
        return from_plain(value, target)
    except ValueError:
        if not isinstance(value, dict | list):
            raise
    with foreign.accepted(format):
        return from_plain(value, target)


def _mismatch(value: object, expected: str, path: str) -> ValueError:
    return ValueError(f"{path} must be {expected}, not {type(value).__name__} {value!r:.60}")


def _scalar(value: Any, cls: Any, path: str) -> Any:
    if type(value) is cls or (isinstance(value, cls) and not isinstance(value, bool)):
        return value
    with contextlib.suppress(ValueError, ArithmeticError, TypeError):
        is_number = type(value) in (int, float)
        if issubclass(cls, Enum):
            return cls(value)
        if issubclass(cls, date | time):
            # Python 3.10 reads only 3 or 6 decimal places, and no Z.
            text = re.sub(r"\.\d+", lambda digits: digits[0].ljust(7, "0")[:7], value)
            return cls.fromisoformat(text.replace("Z", "+00:00"))
        if issubclass(cls, timedelta) and is_number:
            return cls(seconds=value)
        if issubclass(cls, _TEXTUAL) and (is_number or isinstance(value, str)):
            return cls(str(value))
        if issubclass(cls, float) and is_number:
            return cls(value)
        if cls is not bool and issubclass(bytes if cls is bytearray else cls, type(value)):
            return cls(value)
    return _choice(value, cls if issubclass(cls, Enum) else (), cls.__name__, path)


def _choice(value: Any, choices: abc.Iterable[Any], expected: str, path: str) -> Any:
    for choice in choices:
        if not _distance(value, choice):
            return choice
    raise _mismatch(value, expected, path)


def _mapping(value: Any, cls: Any, arguments: tuple[Any, ...], path: str) -> Any:
    if not isinstance(value, dict):
        raise _mismatch(value, "an object", path)
    if not arguments and isinstance(value, cls):
        return value
    keys, items = (*arguments, Any, Any)[:2]
    result = {_key(k, keys, path): from_plain(v, items, f"{path}.{k}") for k, v in value.items()}
    return cls(None, result) if cls is collections.defaultdict else cls(result)


def _collection(value: Any, cls: Any, arguments: tuple[Any, ...], path: str) -> Any:
    if not isinstance(value, list) and type(value) is not cls:
        raise _mismatch(value, "a list", path)
    if cls is not tuple or not arguments or arguments[-1] is Ellipsis:
        arguments = (arguments[:1] or (Any,)) * len(value)
    if len(arguments) != len(value):
        raise _mismatch(value, f"a list of {len(arguments)} items", path)
    pairs = enumerate(zip(value, arguments, strict=True))
    return cls(from_plain(v, t, f"{path}[{i}]") for i, (v, t) in pairs)


def _key(key: Any, target: Any, path: str) -> Any:
    """Converts a key. JSON writes a number, a Boolean or None as a string."""
    if target is int and isinstance(key, str) and key.removeprefix("-").isdecimal():
        return int(key)
    try:
        return from_plain(key, target, f"a key of {path}")
    except ValueError:
        with contextlib.suppress(ValueError, TypeError):
            return from_plain(json.loads(key), target)
        raise


def _union(value: Any, choices: tuple[Any, ...], path: str) -> Any:
    """Returns the first match, unless a comparable member is closer to the payload."""
    if type(value) in choices:
        return value
    if foreign.current.get():
        with contextlib.suppress(ValueError), foreign.accepted(None):
            return _union(value, choices, path)
    matches: list[tuple[int, Any, Any]] = []
    errors = []
    choices = tuple(each for each in choices if each is not type(None))
    for choice in choices:
        if matches and not _are_comparable(matches[0][2], choice):
            continue
        try:
            match = from_plain(value, choice, path)
        except Exception as error:
            if not matches and not isinstance(error, ValueError):
                raise
            errors.append(str(error))
            continue
        if len(choices) == 1 or not (distance := _distance(value, match)):
            return match
        matches.append((distance, match, choice))
    if not matches:
        raise ValueError(", or ".join(errors))
    return min(matches, key=lambda each: each[0])[1]


def _are_comparable(first: Any, second: Any, outer: tuple[Any, ...] = ()) -> bool:
    """Returns whether both annotations have a record, or both a date, in the same position."""
    if (first, second) in outer:
        return False
    (a, a_parts), (b, b_parts) = _split(first), _split(second)
    pairs: abc.Iterable[tuple[Any, Any]] = zip(a_parts, b_parts, strict=False)
    if Union in (a, b):
        pairs = product(a_parts if a is Union else [first], b_parts if b is Union else [second])
    elif not (isinstance(a, type) and isinstance(b, type)):
        return False
    elif any(found := [records.is_record(c) or pydantic_models.is_model(c) for c in (a, b)]):
        return all(found)
    elif issubclass(a, date):
        return issubclass(b, date)
    return any(_are_comparable(*pair, (*outer, (first, second))) for pair in pairs)


def _distance(value: Any, result: Any) -> int:
    """Measures how much a conversion has changed. A lost field outweighs any other change."""
    with contextlib.suppress(TypeError, ValueError, AttributeError):
        while type(result) not in (type(value), list, dict):
            result = to_plain(result)
    if isinstance(value, dict) and isinstance(result, dict):
        if any(not isinstance(key, str) for key in result):
            return _distance(list(value.values()), list(result.values()))
        changes = (_distance(v, result[k]) if k in result else 1 << 32 for k, v in value.items())
        return sum(changes) + len(result.keys() - value.keys())
    if isinstance(value, list) and isinstance(result, list):
        return sum(map(_distance, value, result)) + abs(len(value) - len(result))
    return int(value != result)


def _record(value: Any, cls: Any, arguments: tuple[Any, ...], path: str) -> Any:
    """Builds a record. Unknown fields are ignored, so that senders can evolve."""
    fields = records.fields(cls, arguments)
    if isinstance(value, list) and issubclass(cls, tuple) and len(value) <= len(fields):
        value = dict(zip(fields, value, strict=False))
    if not isinstance(value, dict):
        raise _mismatch(value, f"an object with the fields of {cls.__name__}", path)
    given, others = {}, []
    for name, (hint, parameter, is_required) in fields.items():
        if name not in value:
            if is_required:
                raise ValueError(f"{path} lacks the field {name!r} of {cls.__name__}")
        elif parameter:
            given[parameter] = from_plain(value[name], hint, f"{path}.{name}")
        else:
            others.append(name)
    record = cls(**given)
    for name in others:
        # A payload must not override a field that the class sets itself.
        if not hasattr(record, name):
            item = from_plain(value[name], fields[name].hint, f"{path}.{name}")
            object.__setattr__(record, name, item)
    return record
