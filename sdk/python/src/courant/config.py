"""Reads a client's JSON configuration file, which can be that of a Polestar client."""

from __future__ import annotations

import json
import logging
import os
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from .errors import ConfigError
from .options import DEFAULT_PORT, ClientOptions, PublisherOptions, WorkerOptions, parse_url

logger = logging.getLogger("courant")

# The default port in the file of a Polestar publisher.
_POLESTAR_PORT = 24353

_VARIABLE = re.compile(r"\$\$\{|\$\{(\w+)(?::-([^}]*))?\}")
_STRING = r'("(?:[^"\\]|\\.)*")'
_STRING_VARIABLE_OR_COMMENT = re.compile(
    _STRING + r'|\$\{[^}"\n]*\}|//[^\r\n]*|/\*.*?\*/', re.DOTALL
)
_STRING_OR_TRAILING_COMMA = re.compile(_STRING + r"|,(?=\s*[}\]])")
_UNITS = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0}
_WHEN_FULL = {
    "block": "block",
    "fail": "fail",
    "dropnew": "drop_new",
    "dropnewest": "drop_new",
    "dropold": "drop_old",
    "dropoldest": "drop_old",
}


@dataclass(frozen=True)
class Config:
    """The contents of a configuration file. `from_config` reads one and connects."""

    url: str = field(repr=False)
    client: ClientOptions = field(repr=False)
    #: The defaults of the client's publishers and workers.
    publisher: PublisherOptions
    worker: WorkerOptions
    #: The names of the topics that a Polestar consumer subscribes to.
    topics: list[str]

    @classmethod
    def read(cls, path: str | os.PathLike[str]) -> Config:
        """Reads a file and expands `${VAR}` and `${VAR:-default}`, or raises `ConfigError`."""
        try:
            return _interpret(_Keys(_load(Path(path))), Path(path))
        except ConfigError as error:
            raise ConfigError(f"{path}: {error}") from None


def _load(path: Path) -> dict[str, Any]:
    try:
        data = path.read_bytes()
        text = data.decode(json.detect_encoding(data))
        document = json.loads(_to_strict_json(text), object_pairs_hook=_unique)
    except OSError as error:
        raise ConfigError(f"cannot read the file: {error.strerror}") from None
    except UnicodeDecodeError as error:
        raise ConfigError(f"byte {error.start} is not valid text: save the file as UTF-8") from None
    except json.JSONDecodeError as error:
        problem = f"invalid JSON: {error}" if error.doc.strip() else "the file is empty"
        raise ConfigError(problem) from None
    if not isinstance(document, dict):
        raise ConfigError('the file must contain a JSON object, such as {"url": "courant://host"}')
    return document


def _to_strict_json(text: str) -> str:
    """Replaces comments and trailing commas with spaces, so that errors keep their positions.

    A variable outside a string is quoted, so that its value cannot change the structure.
    """

    def replace(found: re.Match[str]) -> str:
        if found[0].startswith("$"):
            return json.dumps(found[0])
        return found[1] or re.sub(r".", " ", found[0])

    for pattern in (_STRING_VARIABLE_OR_COMMENT, _STRING_OR_TRAILING_COMMA):
        text = pattern.sub(replace, text)
    return text


def _normalize(key: str) -> str:
    return re.sub(r"[\s_-]", "", key).lower()


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    seen: dict[str, Any] = {}
    for key, value in pairs:
        if (earlier := seen.setdefault(_normalize(key), value)) is not value and earlier != value:
            raise ConfigError(f"{key} is set twice, with different values")
    return dict(pairs)


class _Keys:
    """The keys of the file that have not been read yet. `hubPort` equals `hub_port`."""

    def __init__(self, document: dict[str, Any]) -> None:
        self.unread = {_normalize(k): (k, v) for k, v in document.items() if v is not None}

    def has(self, name: str) -> bool:
        return _normalize(name) in self.unread

    def take(self, name: str, convert: Callable[[Any], Any]) -> Any:
        if not self.has(name):
            return None
        spelling, value = self.unread.pop(_normalize(name))
        try:
            return convert(_expand(value))
        except ValueError as error:
            raise ConfigError(f"{spelling} {error}") from None

    def section(self, **converters: Callable[[Any], Any]) -> Any:
        return {name: self.take(name, how) for name, how in converters.items() if self.has(name)}


def _expand(value: Any) -> Any:
    def replace(found: re.Match[str]) -> str:
        name, default = found.groups()
        if name is None:
            return "${"
        if default is not None:
            return os.environ.get(name) or default
        if name not in os.environ:
            raise ValueError(f"uses the environment variable {name}, which is not set")
        return os.environ[name]

    if isinstance(value, list):
        return [_expand(item) for item in value]
    return _VARIABLE.sub(replace, value) if isinstance(value, str) else value


def _text(value: Any) -> str:
    if not isinstance(value, str):
        raise ValueError("must be a string")
    return value


def _texts(value: Any) -> list[str]:
    if not isinstance(value, list) or not all(isinstance(item, str) for item in value):
        raise ValueError("must be a list of strings")
    return value


def _count(value: Any) -> int:
    if not re.fullmatch(r"[0-9]+(\.0)?", text := str(value).strip()):
        raise ValueError(f"must be a whole number, not {value!r}")
    return int(text.removesuffix(".0"))


def _rate(value: Any) -> float | None:
    if not re.fullmatch(r"[0-9]+(\.[0-9]+)?", str(value).strip()):
        raise ValueError(f"must be a number of messages per second, not {value!r}")
    return float(value) or None


def _port(value: Any) -> int:
    if not 0 < (port := _count(value)) < 65536:
        raise ValueError(f"must be from 1 to 65535, not {port}")
    return port


def _duration(value: Any) -> float:
    found = re.fullmatch(r"([0-9]+(?:\.[0-9]+)?) ?(ms|s|m|h)?", str(value).strip())
    if not found:
        raise ValueError(f'must be milliseconds or a duration such as "2s", not {value!r}')
    return float(found[1]) * _UNITS[found[2] or "ms"]


def _boolean(value: Any) -> bool:
    if (text := str(value).strip().lower()) not in ("true", "false"):
        raise ValueError(f"must be true or false, not {value!r}")
    return text == "true"


def _when_full(value: Any) -> str:
    if mode := _WHEN_FULL.get(_normalize(str(value))):
        return mode
    raise ValueError(f"must be block, drop_new, drop_old or fail, not {value!r}")


def _url(keys: _Keys) -> str:
    scheme = "courants" if keys.take("tls", _boolean) else "courant"
    url: str | None = keys.take("url", _text)
    if url is None:
        # In a consumer's file, `address` and `port` are those of the consumer itself.
        prefix = "hub_" if keys.has("hub_address") or keys.has("hub_port") else ""
        host = (keys.take(f"{prefix}address", _text) or "").strip()
        if not host:
            wanted = "hubAddress (or hub_address)" if prefix else "url, address or hubAddress"
            raise ConfigError(f"the key {wanted} is missing: set it to the broker's address")
        port = keys.take(f"{prefix}port", _port) or (DEFAULT_PORT if prefix else _POLESTAR_PORT)
        if host.count(":") > 1 and not host.startswith("["):
            host = f"[{host}]"
        url = f"{scheme}://{host}" + ("" if re.search(r":\d+$", host) else f":{port}")
    elif scheme == "courants":
        url = re.sub(r"(?i)^\s*courant://", "courants://", url)
    parse_url(url)
    return url


def _interpret(keys: _Keys, path: Path) -> Config:
    def beside(value: Any) -> Path:
        return path.parent / _text(value)

    is_polestar = not keys.has("url")
    url = _url(keys)
    client = keys.section(user=_text, password=_text, token=_text, namespace=_text, name=_text)
    client |= keys.section(declare=_boolean, ca_file=beside, cert_file=beside, key_file=beside)
    if is_polestar:
        # Polestar's clients declare nothing.
        client.setdefault("declare", True)
    names = ("timeout", "dial_timeout", "write_timeout", "read_timeout")
    timeouts = keys.section(**dict.fromkeys(names, _duration))
    client |= {name: value for name, value in timeouts.items() if value}
    publisher = keys.section(queue_size=_count, max_retries=_count, connections=_count, rate=_rate)
    for name in ("queue_full_behaviour", "queue_full_behavior", "when_full"):
        if keys.has(name):
            publisher["when_full"] = keys.take(name, _when_full)
    worker = keys.section(concurrency=_count, buffer=_count, lease=_duration, grace=_duration)
    topics = keys.take("topics", _texts) or []
    for key, (spelling, _) in keys.unread.items():
        if key not in ("address", "port"):
            logger.warning("%s: ignored unsupported key %r", path, spelling)
    return Config(url, client, publisher, worker, topics)
