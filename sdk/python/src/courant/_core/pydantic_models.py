"""Validates payloads with Pydantic, which this package does not depend on.

A model's output is not always valid input for it. The output is converted when it is received, so
that other consumers still get the model's serialization aliases and computed fields.
"""

from __future__ import annotations

import functools
import importlib
import json
import types
import typing
from collections.abc import Callable
from typing import Any

from . import foreign


def is_model(cls: Any) -> bool:
    return hasattr(cls, "model_validate") or hasattr(cls, "__get_pydantic_core_schema__")


@functools.cache
def adapter(cls: Any) -> Any:
    return importlib.import_module("pydantic").TypeAdapter(cls)


def validate(value: Any, cls: Any, to_plain: Callable[[Any], object]) -> Any:
    value = _as_input(value, cls)
    try:
        return (getattr(cls, "model_validate", None) or adapter(cls).validate_python)(value)
    except ValueError as error:
        # A strict model accepts a string for a date, or a list for a tuple, only in JSON mode.
        try:
            text = json.dumps(value, default=to_plain)
            return adapter(cls).validate_json(text)
        except (TypeError, RuntimeError, ImportError):
            raise error from None


def _fields(cls: Any) -> dict[str, Any]:
    return getattr(cls, "model_fields", None) or getattr(cls, "__pydantic_fields__", {})


def _as_input(value: Any, hint: Any) -> Any:
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if origin is typing.Annotated:
        return _field_input(value, arguments[0], arguments[1:])
    if origin is typing.Union or origin is types.UnionType:
        choices = [each for each in arguments if each is not type(None)]
        if value is None and len(choices) < len(arguments):
            return None
        return _as_input(value, max(choices, key=lambda each: _likeness(value, each)))
    is_root = getattr(hint, "__pydantic_root_model__", False)
    # The model's configuration decides how a string becomes bytes.
    if foreign.current.get() and not is_root and not isinstance(value, str):
        value = foreign.adapt(value, origin or hint, is_record=bool(_fields(hint)))
    if not isinstance(value, dict | list):
        return value
    if is_root:
        return _as_input(value, _fields(hint)["root"].annotation)
    if isinstance(value, dict) and _fields(hint):
        return _model_input(value, hint)
    if isinstance(value, dict) and len(arguments) == 2:
        return {key: _as_input(item, arguments[1]) for key, item in value.items()}
    if isinstance(value, list) and arguments:
        if len(arguments) != len(value) or arguments[-1] is Ellipsis:
            arguments = arguments[:1] * len(value)
        return list(map(_as_input, value, arguments))
    return value


def _field_input(value: Any, hint: Any, metadata: Any) -> Any:
    if not isinstance(value, str | bytes | None) and "Json" in map(repr, metadata):
        return json.dumps(value)
    return _as_input(value, hint)


def _likeness(value: Any, hint: Any) -> float:
    """Estimates how well a member of a union describes a value."""
    if not isinstance(value, dict) or not _fields(hint):
        return float("inf") if (typing.get_origin(hint) or hint) is type(value) else 0
    score = len(value.keys() & getattr(hint, "model_computed_fields", {}).keys())
    for name, field in _fields(hint).items():
        key = field.serialization_alias or name
        is_tag = typing.get_origin(field.annotation) is typing.Literal
        if key in value and is_tag and value[key] not in typing.get_args(field.annotation):
            return -1
        score += 1 if key in value else -field.is_required()
    return score


def _paths(cls: Any, name: str, field: Any) -> list[list[Any]]:
    """Returns the places in which validation looks for a field."""
    uses_aliases = getattr(cls, "model_config", {}).get("validate_by_alias", True)
    alias = (uses_aliases and field.validation_alias) or name
    return [getattr(each, "path", [each]) for each in getattr(alias, "choices", [alias])]


def _model_input(value: dict[Any, Any], cls: Any) -> dict[Any, Any]:
    result, fields = dict(value), _fields(cls)
    paths = {name: _paths(cls, name, field) for name, field in fields.items()}
    inputs = {path[0] for each in paths.values() for path in each}
    if getattr(cls, "model_config", {}).get("extra") in ("forbid", "allow"):
        for name, field in cls.model_computed_fields.items():
            if (field.alias or name) not in inputs:
                result.pop(field.alias or name, None)
    for name, field in fields.items():
        path = next((each for each in paths[name] if each[0] in value), None)
        output = field.serialization_alias or name
        if path and len(path) == 1:
            result[path[0]] = _field_input(value[path[0]], field.annotation, field.metadata)
        elif not path and output in result and output not in inputs:
            item = _field_input(result.pop(output), field.annotation, field.metadata)
            # Pydantic follows an index of a path through a dictionary too.
            *parents, last = paths[name][0]
            functools.reduce(lambda at, key: at.setdefault(key, {}), parents, result)[last] = item
    return result
