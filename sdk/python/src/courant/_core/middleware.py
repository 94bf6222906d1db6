"""Composes a worker's middleware and its handler into one function."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Sequence
from typing import Any

from ..errors import ConfigError
from ..message import Message
from .handlers import check_result

#: Runs the rest of the chain, and raises its exception. In `courant.aio`, await the result.
CallNext = Callable[[Message], Any]
#: Wraps a worker's handler. In `courant.aio`, it is an async function.
Middleware = Callable[[Message, CallNext], object]


def compose(middleware: Sequence[Middleware], handler: CallNext, is_async: bool) -> CallNext:
    """Returns the chain, in which the first middleware is the outermost."""
    if not isinstance(middleware, Sequence):
        raise ConfigError(f"middleware must be a list of functions, not {middleware!r}")
    if not middleware:
        return handler
    chain = _awaited(handler) if is_async else _checked(handler)
    for each in reversed(middleware):
        _validate(each, is_async)
        chain = _wrap_async(each, chain) if is_async else _wrap(each, chain)
    return chain


def _validate(middleware: object, is_async: bool) -> None:
    what = f"the middleware {getattr(middleware, '__qualname__', repr(middleware))}"
    if not callable(middleware):
        raise ConfigError(f"{what} must be a function that takes (message, call_next)")
    functions = middleware, type(middleware).__call__
    if any(inspect.isgeneratorfunction(f) or inspect.isasyncgenfunction(f) for f in functions):
        raise ConfigError(f"{what} is a generator: replace its yield with call_next(message)")
    if not is_async and any(map(inspect.iscoroutinefunction, functions)):
        raise ConfigError(f"{what} is async: use courant.aio.connect()")
    # A decorator can hide an async function behind an ordinary one.
    if is_async and not any(
        map(inspect.iscoroutinefunction, (*functions, inspect.unwrap(middleware)))
    ):
        raise ConfigError(f"{what} cannot await call_next(message): define it with async def")


def _checked(handler: CallNext) -> CallNext:
    """Checks the result here, because a middleware need not pass it on."""

    def call(message: Message) -> object:
        if (result := handler(message)) is not None:
            check_result(result)
        return result

    return call


def _awaited(handler: CallNext) -> CallNext:
    """Like `_checked`, and makes an ordinary function awaitable."""

    async def call(message: Message) -> object:
        if hasattr(result := handler(message), "__await__"):
            result = await result
        if result is not None:
            check_result(result)
        return result

    return call


def _wrap(middleware: Middleware, inner: CallNext) -> CallNext:
    return _checked(lambda message: middleware(message, inner))


def _wrap_async(middleware: Callable[..., Any], inner: CallNext) -> CallNext:
    # Blocking programs do not pay for the import of asyncio.
    from .async_calls import AsyncCalls  # noqa: PLC0415

    async def call(message: Message) -> object:
        calls = AsyncCalls(inner)
        try:
            result = await middleware(message, calls.call_next)
            await calls.finish()
        finally:
            await calls.cancel()
        return result

    return _awaited(call)
