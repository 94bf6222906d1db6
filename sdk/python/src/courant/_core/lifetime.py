"""Weak references that let dropped clients and publishers become garbage.

A running connection keeps everything alive that its session refers to. The callbacks of an
application are often methods of the object that holds the client, so sessions must not own them.
"""

from __future__ import annotations

import dataclasses
import inspect
import weakref
from collections.abc import Callable
from typing import Any, Generic, TypeVar

from ..errors import ClosedError
from ..options import Settings

T = TypeVar("T")


class Members(Generic[T]):
    """A weak set. Unlike a `WeakSet`, it can be listed while another thread changes it."""

    def __init__(self) -> None:
        self._references: set[weakref.ref[T]] = set()

    def add(self, member: T) -> None:
        self._references.add(weakref.ref(member, self._references.discard))

    def discard(self, member: T) -> None:
        self._references.discard(weakref.ref(member))

    def list(self) -> list[T]:
        return [member for each in self._references.copy() if (member := each()) is not None]


def for_session(settings: Settings) -> Settings:
    """Returns settings whose token source works only while the client holds the original ones."""
    if not settings.token_source:
        return settings
    original = weakref.ref(settings)

    def call() -> Any:
        if (alive := original()) and alive.token_source:
            return alive.token_source()
        raise ClosedError("the client was garbage-collected")

    async def call_async() -> object:
        return await call()

    source: Callable[[], object] = call
    if inspect.iscoroutinefunction(settings.token_source):
        source = call_async
    return dataclasses.replace(settings, login=settings.login | {"token": source})
