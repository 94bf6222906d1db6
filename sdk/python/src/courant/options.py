"""The options of clients, workers and publishers, and the parsing of URLs."""

from __future__ import annotations

import contextlib
import json
import os
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, Protocol, TypedDict
from urllib.parse import unquote
from weakref import WeakKeyDictionary

from ._core.middleware import Middleware
from ._time import Duration, seconds
from .codecs import Codec, Codecs
from .errors import ConfigError, CourantError

if TYPE_CHECKING:
    import ssl

    from .message import Message

DEFAULT_PORT = 7530
#: Enough for a JWT of 16 KiB, and below the broker's limit for a login.
LOGIN_BYTES_MAX = 20_000
_URL_FORM = "courant[s]://[user:password@]host[:port][,host[:port]][/namespace]"
_ADDRESS = re.compile(r"(?:\[([0-9A-Fa-f:.]+(?:%\w+)?)\]|([\w.-]+))(?::([0-9]{1,5}))?")

WhenFull = Literal["block", "drop_new", "drop_old", "fail"]


class Tracer(Protocol):
    """Creates spans. `courant.otel.OpenTelemetry` implements it."""

    def publishing(self, destination: str) -> Mapping[str, str]:
        """Records that a message is published, and returns the headers to add to it."""

    def handling(self, source: str, message: Message) -> AbstractContextManager[object]:
        """Returns the context in which a handler runs."""


class ClientOptions(TypedDict, total=False):
    """The keyword arguments of `connect`. They take precedence over the URL."""

    user: str
    password: str
    token: str
    #: Returns the token for each login, so that a client outlasts a token that expires. With
    #: `courant.aio`, it can be an async function.
    token_source: Callable[[], str | Awaitable[str]]
    namespace: str
    #: The name of the connection in the dashboard.
    name: str
    #: Creates queues and topics on first use. This requires the `configure` permission.
    declare: bool
    #: PEM files: the CAs to trust, and a client certificate with its key. Each enables TLS.
    ca_file: str | os.PathLike[str]
    cert_file: str | os.PathLike[str]
    key_file: str | os.PathLike[str]
    #: A complete TLS configuration, instead of the three files.
    ssl_context: ssl.SSLContext
    #: The limit for `connect`, `publish` and other calls. The default is 30 s.
    timeout: Duration
    #: The limit for opening a connection to one address. The default is 5 s.
    dial_timeout: Duration
    #: The client reconnects if a write or the broker's silence lasts this long. Both are 30 s.
    write_timeout: Duration
    read_timeout: Duration
    codecs: Mapping[str, Codec]
    tracer: Tracer


class WorkerOptions(TypedDict, total=False):
    """The keyword arguments of `worker`."""

    #: The number of handlers that run at a time. The default is 1.
    concurrency: int
    #: Runs the handlers in this many child processes, instead of `concurrency` threads.
    processes: int
    #: A child process is replaced after this many jobs. The default is no limit.
    max_jobs: int
    #: A child process is replaced after a job if its peak resident memory exceeds this.
    max_memory_bytes: int
    #: The number of additional messages to prefetch. The default is 0.
    buffer: int
    #: For a topic or exchange, the name of a durable subscriber.
    subscriber: str
    #: For an exchange, the binding key.
    key: str
    #: How long the broker waits for a sign of life before it redelivers. The default is 60 s.
    lease: Duration
    #: A handler is cancelled after this time. The default is 30 minutes.
    timeout: Duration
    #: How long a shutdown waits for running handlers. The default is 25 s.
    grace: Duration
    #: Functions `(message, call_next)` that wrap the handler. The first is the outermost.
    middleware: Sequence[Middleware]


class PublisherOptions(TypedDict, total=False):
    """The keyword arguments of `publisher`."""

    #: The maximum number of unconfirmed messages. The default is 1,000.
    queue_size: int
    #: What `publish` does at that limit. The default is `block`.
    when_full: WhenFull
    #: The maximum number of messages per second. The default is no limit.
    rate: float | None
    #: How often a message is resent after a temporary error or a lost confirm. The default is 3.
    max_retries: int
    #: The number of connections. An ordering key always uses the same one. The default is 1.
    connections: int
    #: Receives the error, destination and message of each failure. The default logs them.
    on_error: Callable[[CourantError, str, Message], object]


def check_names(options: Mapping[str, object], allowed: Any) -> None:
    """Rejects unknown keyword arguments, as Python does for ordinary parameters."""
    if unknown := options.keys() - allowed.__optional_keys__:
        known = ", ".join(sorted(allowed.__optional_keys__))
        raise TypeError(f"unknown option {min(unknown)!r}: the options are {known}")


def integer(value: object, name: str, least: int, most: int = 1 << 31) -> int:
    if not isinstance(value, int) or isinstance(value, bool) or not least <= value <= most:
        raise ConfigError(f"{name} must be an integer from {least} to {most}, not {value!r}")
    return value


def positive(duration: Duration, name: str) -> float:
    if not (value := seconds(duration, name)):
        raise ConfigError(f"{name} must be greater than 0")
    return value


class Address(NamedTuple):
    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def parse_url(url: str) -> tuple[list[Address], bool, ClientOptions]:
    """Returns the addresses, whether to use TLS, and the login. Errors never quote the URL."""
    scheme, separator, rest = url.strip().partition("://")
    if not separator or scheme.lower() not in ("courant", "courants"):
        raise ConfigError(f"the URL must start with courant:// or courants://, as in {_URL_FORM}")
    authority, _, namespace = rest.partition("/")
    if "@" in namespace or "?" in rest or "#" in rest:
        raise ConfigError(
            "the URL has a reserved character: percent-encode /, ?, # and @ in the user name, "
            "password and namespace, and pass options as keyword arguments"
        )
    credentials, _, hosts = authority.rpartition("@")
    login: ClientOptions = {"namespace": unquote(namespace)} if namespace else {}
    if credentials:
        user, has_password, password = credentials.partition(":")
        login["user"] = unquote(user)
        if has_password:
            login["password"] = unquote(password)
    addresses = [_address(text, number) for number, text in enumerate(hosts.split(","), 1)]
    return addresses, scheme.lower() == "courants", login


def _address(text: str, number: int) -> Address:
    found = _ADDRESS.fullmatch(text.strip())
    port = int(found[3] or DEFAULT_PORT) if found else 0
    if not found or not 0 < port < 65536:
        raise ConfigError(
            f"address {number} of the URL is not HOST or HOST:PORT with a port from 1 to 65535: "
            f"use {_URL_FORM}"
        )
    return Address(found[1] or found[2], port)


def _select_variables(given: ClientOptions) -> dict[str, str]:
    """Returns the variables that apply. The others only complete `COURANT_URL`, if it is set."""
    env = {name: value for name, value in os.environ.items() if value}
    if "COURANT_URL" not in env:
        return env
    names = ["COURANT_URL", "COURANT_PASSWORD"]
    if env["COURANT_URL"].strip().lower().startswith("courants:") or given.get("cert_file"):
        names.append("COURANT_CA")
    return {name: env[name] for name in names if name in env}


def _read_environment(given: ClientOptions) -> tuple[list[Address], bool, ClientOptions]:
    """Like `parse_url`, for `COURANT_URL` and the variables of the `courant` command."""
    env = _select_variables(given)
    source = "COURANT_URL" if "COURANT_URL" in env else "COURANT_ADDR"
    url = env.get(source, "127.0.0.1")
    is_bare = source == "COURANT_ADDR" and "://" not in url
    try:
        addresses, use_tls, in_url = parse_url(f"courant://{url}" if is_bare else url)
    except ConfigError as error:
        raise ConfigError(f"invalid {source}: {error}") from None
    names = {"user": "USER", "password": "PASSWORD", "token": "TOKEN", "ca_file": "CA"}
    separate: Any = {k: env[f"COURANT_{v}"] for k, v in names.items() if f"COURANT_{v}" in env}
    if "COURANT_NAMESPACE" in env:
        separate["namespace"] = unquote(env["COURANT_NAMESPACE"])
    # A login with a higher precedence can be completed, but not replaced. A TLS context does not
    # reveal whether it has a client certificate, so it counts as a login.
    chosen = {*given, *(in_url if source == "COURANT_URL" else ())}
    if chosen & {"user", "password"}:
        separate.pop("token", None)
    elif chosen & {"token", "token_source", "cert_file", "ssl_context"}:
        separate = {k: v for k, v in separate.items() if k in ("ca_file", "namespace")}
    if "user" not in {*given, *in_url, *separate}:
        separate.pop("password", None)
    if source == "COURANT_URL":
        options = separate | in_url
    else:
        if "user" in in_url and separate.get("user", in_url["user"]) != in_url["user"]:
            in_url.pop("password", None)
        options = in_url | separate
    if "token" in options:
        options = {k: v for k, v in options.items() if k not in ("user", "password")}
    is_off = env.get("COURANT_TLS", "0").lower() in ("0", "f", "false", "n", "no", "off")
    return addresses, use_tls or not is_off, options


_certificate_files: WeakKeyDictionary[ssl.SSLContext, tuple[str, str]] = WeakKeyDictionary()
"""The certificate and key of each context that was built from files."""


@dataclass(frozen=True)
class Settings:
    """The validated options of a client."""

    addresses: list[Address]
    login: dict[str, object] = field(repr=False)
    tls: ssl.SSLContext | None
    timeout: float
    dial_timeout: float
    write_timeout: float
    read_timeout: float
    codecs: Codecs
    tracer: Tracer | None

    @property
    def token_source(self) -> Callable[[], object] | None:
        """The function that `login` has in place of a token. Each session calls it."""
        token = self.login.get("token")
        return token if callable(token) else None

    def shares_queues_with(self, other: Settings) -> bool:
        """Returns True if both have the same namespace and an address in common."""
        return self is other or (
            (self.login.get("namespace") or "/") == (other.login.get("namespace") or "/")
            and any(it in other.addresses for it in self.addresses)
        )

    def renewed_tls(self) -> ssl.SSLContext | None:
        """Returns the context for a new connection, after reading the certificate again."""
        if self.tls and (files := _certificate_files.get(self.tls)):
            # Files that are being replaced are read again at the next attempt.
            with contextlib.suppress(OSError):
                self.tls.load_cert_chain(*files)
        return self.tls

    @classmethod
    def resolve(cls, url: str | None, given: ClientOptions) -> Settings:
        check_names(given, ClientOptions)
        addresses, use_tls, options = _read_environment(given) if url is None else parse_url(url)
        if given.keys() & {"token", "token_source"} and "user" not in given:
            options.pop("user", None)
            options.pop("password", None)
        options.update(given)
        return cls(
            addresses,
            _login(options),
            options.get("ssl_context") or _tls(options, use_tls),
            timeout=positive(options.get("timeout", 30), "timeout"),
            dial_timeout=positive(options.get("dial_timeout", 5), "dial_timeout"),
            write_timeout=positive(options.get("write_timeout", 30), "write_timeout"),
            read_timeout=positive(options.get("read_timeout", 30), "read_timeout"),
            codecs=Codecs(options.get("codecs")),
            tracer=options.get("tracer"),
        )


def _login(options: ClientOptions) -> dict[str, object]:
    if "token_source" in options:
        if options.keys() & {"user", "password", "token"}:
            raise ConfigError("token_source is a login: remove the user, password and token")
        if not callable(options["token_source"]):
            raise ConfigError("token_source must be a function: pass a fixed token as token")
    if ("user" in options) != ("password" in options):
        raise ConfigError("specify both a user and a password, or a token instead")
    names = ("user", "password", "token", "namespace", "declare")
    login = {name: value for name, value in options.items() if name in names}
    login.update(client_id=options.get("name", "courant-python"), duplicates=True)
    if len(json.dumps(login)) > LOGIN_BYTES_MAX:
        raise ConfigError(
            f"the credentials, namespace and name exceed {LOGIN_BYTES_MAX:,} bytes in total"
        )
    if "token_source" in options:
        login["token"] = options["token_source"]
    return login


def _tls(options: ClientOptions, is_required: bool) -> ssl.SSLContext | None:
    ca, cert, key = options.get("ca_file"), options.get("cert_file"), options.get("key_file")
    if not (is_required or ca or cert or key):
        return None
    if key and not cert:
        raise ConfigError("key_file requires cert_file")
    import ssl  # noqa: PLC0415 - Python can be built without it.

    try:
        context = ssl.create_default_context(cafile=ca and os.fspath(ca))
    except OSError as error:
        raise ConfigError(f"cannot load the CA certificates in {ca}: {error}") from None
    if cert:
        try:
            context.load_cert_chain(cert, key)
        except OSError as error:
            raise ConfigError(f"cannot load {cert} with the key {key or cert}: {error}") from None
        _certificate_files[context] = (os.fspath(cert), os.fspath(key or cert))
    return context
