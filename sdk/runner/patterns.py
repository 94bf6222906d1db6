"""Matches JSON values against the patterns in scenarios.json, and fills in its variables."""

import re
from collections.abc import Callable, Mapping
from typing import Any

OPERATORS: dict[str, Callable[[Any, Any], bool]] = {
    "$min": lambda value, least: isinstance(value, int | float) and value >= least,
    "$max": lambda value, most: isinstance(value, int | float) and value <= most,
    "$regex": lambda value, regex: isinstance(value, str) and bool(re.search(regex, value)),
    "$length": lambda value, size: isinstance(value, list) and matches(len(value), size),
    "$has": lambda value, item: isinstance(value, list) and any(matches(v, item) for v in value),
    "$not": lambda value, pattern: not matches(value, pattern),
    "$or": lambda value, patterns: any(matches(value, pattern) for pattern in patterns),
}


def matches(value: Any, pattern: Any) -> bool:
    """Returns whether a value matches. An object can have fields that the pattern lacks."""
    if isinstance(pattern, dict):
        return all(
            OPERATORS[key](value, inner)
            if key.startswith("$")
            else isinstance(value, dict) and matches(value.get(key), inner)
            for key, inner in pattern.items()
        )
    if isinstance(pattern, list):
        same_size = isinstance(value, list) and len(value) == len(pattern)
        return same_size and all(map(matches, value, pattern))
    return bool(value == pattern) and isinstance(value, bool) == isinstance(pattern, bool)


def substitute(value: Any, variables: Mapping[str, str | int]) -> Any:
    """Replaces each `<name>`. A string that is only a variable takes that variable's type."""
    if isinstance(value, dict):
        return {key: substitute(inner, variables) for key, inner in value.items()}
    if isinstance(value, list):
        return [substitute(inner, variables) for inner in value]
    if not isinstance(value, str):
        return value
    if whole := re.fullmatch(r"<(\w+)>", value):
        return variables.get(whole[1], value)
    return re.sub(r"<(\w+)>", lambda found: str(variables.get(found[1], found[0])), value)
