"""Describes the fields of dataclasses, attrs classes, named tuples and typed dictionaries."""

from __future__ import annotations

import dataclasses
import functools
import inspect
import typing
from typing import Any, NamedTuple


class Field(NamedTuple):
    hint: Any
    #: The name of the constructor's parameter, if it has one.
    parameter: str | None
    is_required: bool


def names(cls: Any) -> list[str] | None:
    """Returns the stored fields of a dataclass or an attrs class."""
    if dataclasses.is_dataclass(cls):
        return [field.name for field in dataclasses.fields(cls)]
    if hasattr(cls, "__attrs_attrs__"):
        return [field.name for field in cls.__attrs_attrs__]
    return None


def is_record(cls: Any) -> bool:
    return (
        hasattr(cls, "__dataclass_fields__")
        or hasattr(cls, "__attrs_attrs__")
        or hasattr(cls, "__required_keys__")
        or (issubclass(cls, tuple) and hasattr(cls, "_fields"))
    )


def substitute(hint: Any, variables: dict[Any, Any]) -> Any:
    """Replaces the type variables in an annotation."""
    if isinstance(hint, typing.TypeVar):
        return variables.get(hint, hint)
    if variables and typing.get_origin(hint) and getattr(hint, "__parameters__", ()):
        return hint[tuple(variables.get(each, each) for each in hint.__parameters__)]
    return hint


def _variables(cls: Any, arguments: tuple[Any, ...]) -> dict[Any, Any]:
    found = dict(zip(getattr(cls, "__parameters__", ()), arguments, strict=False))
    for base in getattr(cls, "__orig_bases__", ()):
        inherited = tuple(substitute(each, found) for each in typing.get_args(base))
        found = _variables(typing.get_origin(base), inherited) | found
    return found


@functools.cache
def fields(cls: Any, arguments: tuple[Any, ...]) -> dict[str, Field]:
    """Returns the fields of a record with these type arguments, by their names in a payload."""
    variables = _variables(cls, arguments)
    hints = {name: substitute(hint, variables) for name, hint in typing.get_type_hints(cls).items()}
    if hasattr(cls, "__required_keys__"):
        # With postponed annotations, `__required_keys__` overlooks `NotRequired`.
        marked = typing.get_type_hints(cls, include_extras=True)
        optional = {n for n in marked if str(typing.get_origin(marked[n])).endswith("NotRequired")}
        return {n: Field(hints[n], n, n in cls.__required_keys__ - optional) for n in hints}
    if dataclasses.is_dataclass(cls):
        return _dataclass_fields(cls, hints)
    if issubclass(cls, tuple):
        named: Any = cls
        defaults = named._field_defaults
        return {n: Field(hints.get(n, Any), n, n not in defaults) for n in named._fields}
    parameters, found = inspect.signature(cls).parameters, {}
    for each in cls.__attrs_attrs__:
        name = getattr(each, "alias", each.name.lstrip("_"))
        is_required = name in parameters and parameters[name].default is inspect.Parameter.empty
        hint = hints.get(each.name, each.type or Any)
        found[each.name] = Field(hint, name if each.init else None, is_required)
    return found


def _dataclass_fields(cls: Any, hints: dict[str, Any]) -> dict[str, Field]:
    stored, found = dataclasses.fields(cls), {}
    for name, each in cls.__dataclass_fields__.items():
        is_required = each.init and each.default is each.default_factory is dataclasses.MISSING
        if isinstance(hints[name], dataclasses.InitVar) and is_required:
            found[name] = Field(hints[name].type, name, True)
        elif each in stored:
            parameter = name
            # A Pydantic dataclass takes a field by its alias.
            if info := getattr(cls, "__pydantic_fields__", {}).get(name):
                parameter = alias if isinstance(alias := info.validation_alias, str) else name
            found[name] = Field(hints[name], parameter if each.init else None, is_required)
    return found
