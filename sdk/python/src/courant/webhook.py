"""Verifies the requests of a push subscription, which are signed as Standard Webhooks specifies."""

from __future__ import annotations

import base64
import binascii
import hashlib
import hmac
import re
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Protocol

from ._time import Duration, from_epoch, seconds
from .errors import ConfigError, WebhookError

#: The length of the shortest key that Standard Webhooks allows.
_KEY_BYTES_MIN = 24


class Headers(Protocol):
    """A dictionary, or the request headers of a web framework."""

    def items(self) -> Iterable[tuple[str, str]]:
        """Returns the names, in any letter case, with their values."""


@dataclass(frozen=True, slots=True)
class Webhook:
    """The signed metadata of a verified request."""

    #: The ID is the same for every attempt. Use it to skip repeated requests, as with `inbox`.
    id: str
    #: The time at which this attempt was signed, in UTC.
    timestamp: datetime


def verify_webhook(
    secret: str | Iterable[str],
    headers: Headers,
    body: bytes | str,
    *,
    tolerance: Duration = 300,
    now: datetime | None = None,
) -> Webhook:
    """Verifies that a request is recent and was signed with the secret, or with one of several.

    `body` must be exactly what was received. The signature covers the ID, the timestamp and the
    body, but no other header. Raises `WebhookError`, or `ConfigError` for a malformed secret.
    """
    secrets = [secret] if isinstance(secret, str) else list(secret or ())
    keys, limit = [_key(each) for each in secrets or [""]], seconds(tolerance, "tolerance")
    if not isinstance(body, str | bytes | bytearray | memoryview):
        raise TypeError(f"body must be the raw bytes of the request, not {type(body).__name__}")
    # A dot in the ID would make the boundaries of the signed fields ambiguous.
    id = _header(headers, "webhook-id", r"[^.]+")
    digits = _header(headers, "webhook-timestamp", r"[0-9]{1,11}")
    signatures = _utf8(_header(headers, "webhook-signature", r".+")).split(b" ")

    content = _utf8(f"{id}.{digits}.") + (_utf8(body) if isinstance(body, str) else body)
    expected = [b"v1," + base64.b64encode(hmac.digest(k, content, hashlib.sha256)) for k in keys]
    if not any(hmac.compare_digest(given, each) for given in signatures for each in expected):
        raise WebhookError(
            "signature",
            "no signature matches. Check the secret, and pass the body exactly as it was received",
        )
    distance = abs((now or datetime.now()).timestamp() - int(digits))
    if distance > limit:
        raise WebhookError(
            "timestamp",
            f"its timestamp is {distance:.0f} s from the current time, and the tolerance is "
            f"{limit:g} s. The request was replayed, or a clock is wrong",
        )
    return Webhook(id, from_epoch(int(digits) * 1000))


def _utf8(text: str) -> bytes:
    return text.encode(errors="surrogatepass")


def _key(secret: str) -> bytes:
    text = secret.strip().removeprefix("whsec_").rstrip("=")
    try:
        key = base64.b64decode(_utf8(text) + b"=" * (-len(text) % 4), validate=True)
    except binascii.Error:
        key = b""
    if len(key) < _KEY_BYTES_MIN:
        raise ConfigError(
            "invalid webhook secret: it must be whsec_ followed by at least 24 bytes in base64, "
            "as `courant push set` prints it"
        )
    return key


def _header(headers: Headers, name: str, pattern: str) -> str:
    value = next((value for key, value in headers.items() if key.lower() == name), "")
    if not re.fullmatch(pattern, value):
        raise WebhookError("header", f"its {name} header is missing or malformed")
    return value
