"""Reads the forms in which Go and PHP write some values.

They apply only to a payload that does not match its type otherwise, so they never change which
member of a union is selected for a payload that does.
"""

from __future__ import annotations

import base64
import contextlib
from collections import abc
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Any, Literal

#: Only JSON has no type for bytes, so a string in another format is never base64.
Format = Literal["json", "other"]

#: The format of the payload, while the foreign forms are accepted.
current: ContextVar[Format | None] = ContextVar("foreign", default=None)


@contextlib.contextmanager
def accepted(format: Format | None) -> Iterator[None]:
    token = current.set(format)
    try:
        yield
    finally:
        current.reset(token)


def adapt(value: Any, cls: Any, *, is_record: bool = False) -> Any:
    """Returns the value as Python would have written it for a class."""
    if not isinstance(cls, type):
        return value
    if issubclass(cls, bytes | bytearray):
        if isinstance(value, str) and current.get() == "json":
            with contextlib.suppress(ValueError):
                return base64.b64decode(value, validate=True)
        return b"" if value is None else value
    # PHP writes an empty map as a list, and Go writes a nil map or slice as null.
    if value == [] and (is_record or issubclass(cls, abc.Mapping)):
        return {}
    if value is None and not is_record and issubclass(cls, abc.Collection):
        return {} if issubclass(cls, abc.Mapping) else None if issubclass(cls, str) else []
    return value
