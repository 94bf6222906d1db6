"""Creates OpenTelemetry spans. This module requires `pip install courant-client[otel]`."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from opentelemetry import propagate, trace
from opentelemetry.trace import SpanKind, StatusCode

from . import __version__
from .errors import Snooze
from .message import Message


class OpenTelemetry:
    """Pass `tracer=OpenTelemetry()` to `connect` for a span per published and handled message."""

    def __init__(self, provider: trace.TracerProvider | None = None) -> None:
        self._provider = provider
        self._tracer = trace.get_tracer("courant", __version__, provider)

    def flush(self) -> None:
        """Exports the finished spans. A worker's child process calls this before it exits."""
        if flush := getattr(self._provider or trace.get_tracer_provider(), "force_flush", None):
            flush()

    def publishing(self, destination: str) -> dict[str, str]:
        """Records the creation of a message, and returns the headers that carry its context."""
        headers: dict[str, str] = {}
        with self._tracer.start_as_current_span(
            f"create {destination}",
            kind=SpanKind.PRODUCER,
            attributes=_attributes("create", destination),
        ):
            propagate.inject(headers)
        return headers

    @contextlib.contextmanager
    def handling(self, source: str, message: Message) -> Iterator[None]:
        """Runs a handler in a span whose parent is the message's trace context."""
        carrier = {name: value for name, value in message.headers.items() if isinstance(value, str)}
        with self._tracer.start_as_current_span(
            f"process {source}",
            context=propagate.extract(carrier),
            kind=SpanKind.CONSUMER,
            attributes=_attributes("process", source) | {"messaging.message.id": message.id or ""},
            record_exception=False,
            set_status_on_exception=False,
        ) as span:
            try:
                yield
            except Snooze:
                raise
            except Exception as error:
                span.record_exception(error)
                span.set_status(StatusCode.ERROR, str(error))
                raise


def _attributes(operation: str, destination: str) -> dict[str, str]:
    return {
        "messaging.system": "courant",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
        "messaging.destination.name": destination,
    }
