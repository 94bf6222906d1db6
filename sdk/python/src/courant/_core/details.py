"""Describes a failed attempt to the broker: its traceback, host and duration."""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import socket
import traceback

STACK_BYTES_MAX = 4000
#: In a traceback that is too long, the limit for one message or frame.
_PART_BYTES_MAX = 1000
#: How many frames each exception of such a traceback keeps.
_FRAMES_MIN, _FRAMES_MAX = 2, 40
#: JSON needs six bytes for a control character, and the broker drops details that are too long.
_ESCAPES = {code: f"\\x{code:02x}" for code in range(32) if chr(code) not in "\t\n"}
_PACKAGE = os.path.dirname(os.path.dirname(__file__)) + os.sep


def encode(seconds: float, error: BaseException | None = None) -> str:
    """Returns the JSON object. It omits what it cannot obtain, so that the nack is still sent."""
    fields: dict[str, object] = {"duration_ms": round(seconds * 1000)}
    with contextlib.suppress(OSError):
        fields["host"] = socket.gethostname()
    if error is not None:
        # Formatting runs the exception's own code, which can raise anything.
        with contextlib.suppress(BaseException):
            fields["stack"] = _stack(error)
    return json.dumps(fields, ensure_ascii=False, separators=(",", ":"))


def _stack(error: BaseException) -> str:
    """Formats a traceback. If it is too long, this cuts long messages and outer frames."""
    summary = traceback.TracebackException.from_exception(error, compact=True)
    summary.stack[:] = [each for each in summary.stack if not each.filename.startswith(_PACKAGE)]
    parts = [
        each.translate(_ESCAPES).encode(errors="backslashreplace") for each in summary.format()
    ]
    if len(text := b"".join(parts)) > STACK_BYTES_MAX:
        clipped = (_cut(each, _PART_BYTES_MAX, tail=1) for each in parts)
        runs = [(is_frame, list(run)) for is_frame, run in itertools.groupby(clipped, _is_frame)]
        for frames in range(_FRAMES_MAX, _FRAMES_MIN - 1, -1):
            text = b"".join(
                b"".join(_innermost(run, frames) if is_frame else run) for is_frame, run in runs
            )
            if len(text) <= STACK_BYTES_MAX:
                break
    # A long chain starts with its root cause, and ends with the error itself.
    return _cut(text, STACK_BYTES_MAX, tail=2500).decode(errors="ignore").rstrip()


def _is_frame(part: bytes) -> bool:
    return part.lstrip(b" |").startswith((b'File "', b"[Previous line repeated"))


def _innermost(frames: list[bytes], count: int) -> list[bytes]:
    return frames if len(frames) <= count else ["  …\n".encode(), *frames[-count:]]


def _cut(text: bytes, limit: int, *, tail: int) -> bytes:
    """Shortens a text to `limit` bytes, of which `tail` are from its end."""
    mark = "…".encode()
    return text if len(text) <= limit else text[: limit - tail - len(mark)] + mark + text[-tail:]
