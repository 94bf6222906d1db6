"""Calls a handler with the arguments that its signature asks for."""

from __future__ import annotations

import inspect
import typing
from collections.abc import Callable
from typing import Any

from ..errors import ConfigError
from ..message import Message
from .convert import unsupported

_POSITIONAL = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)


def adapt(handler: Callable[..., Any], has_codecs: bool = False) -> Callable[[Message], Any]:
    """Wraps `handler(data)`, `handler(data, message)` or `handler(message: Message)`."""
    if inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
        raise ConfigError(
            f"the handler {_name(handler)} is a generator, so its body would not run: "
            "remove its yield statements"
        )
    try:
        signature = inspect.signature(handler)
    except ValueError:
        # Some built-in functions have no signature.
        return lambda message: handler(message.data)
    parameters = [p for p in signature.parameters.values() if p.kind in _POSITIONAL]
    required = [p for p in parameters if p.default is p.empty]
    if not parameters or len(required) > 2:
        raise ConfigError(
            f"the handler {_name(handler)} must take (data), (data, message) or (message: Message)"
        )
    target = _annotation(handler, parameters[0])
    if target is Message:
        return handler
    # A custom codec can return an instance of any class.
    if not has_codecs and (cls := unsupported(target)):
        raise ConfigError(
            f"the handler {_name(handler)} needs a {cls.__name__}, which cannot be built from a "
            "payload: make it a dataclass, an attrs class or a Pydantic model, or pass a codec "
            "for it to connect()"
        )
    wants_message = len(required) == 2 or (
        len(parameters) > 1 and "Message" in str(parameters[1].annotation)
    )
    if wants_message:
        return lambda message: handler(message.data_as(target), message)
    if target is bytes:
        return lambda message: handler(message.payload)
    return lambda message: handler(message.data_as(target))


def check_result(result: object) -> None:
    """Fails the attempt if a handler returned code that has not run, instead of running it."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError(
            "the handler returned a coroutine, which did not run: await it in a handler of "
            "courant.aio"
        )
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("the handler returned a generator, which did not run: remove its yield")


def _name(handler: object) -> str:
    return getattr(handler, "__qualname__", repr(handler))


def _annotation(handler: Callable[..., Any], parameter: inspect.Parameter) -> Any:
    """Evaluates one annotation. The others may name types that exist only for type checkers."""
    if parameter.annotation is parameter.empty:
        return Any
    function = inspect.unwrap(getattr(handler, "func", handler))
    if not inspect.isroutine(function):
        function = type(function).__call__

    def holder() -> None: ...

    holder.__annotations__ = {"data": parameter.annotation}
    try:
        return typing.get_type_hints(holder, getattr(function, "__globals__", {}))["data"]
    except NameError as error:
        raise ConfigError(
            f"cannot resolve the type of {parameter.name!r} in the handler {_name(handler)}: "
            f"{error}. Define or import the type at the top level of the handler's module."
        ) from None
