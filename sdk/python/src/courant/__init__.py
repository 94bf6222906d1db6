"""A client for the Courant message broker. `courant.aio` has the same API for asyncio."""

import importlib
from typing import TYPE_CHECKING

from ._core.admin import BindingRule
from ._core.middleware import CallNext, Middleware
from ._core.properties import HeaderValue
from ._core.sql import Dialect, OutboxOptions
from ._core.transaction import Transaction
from ._threaded.client import Client, connect, from_config
from ._threaded.publisher import Publisher
from ._threaded.sql import Outbox, inbox, outbox
from ._threaded.subscription import Subscription
from ._threaded.worker import Worker
from ._time import Duration
from .codecs import JSON, MSGPACK, TEXT, Codec
from .config import Config
from .errors import (
    BrokerError,
    ClosedError,
    ConfigError,
    ConnectionFailedError,
    CourantError,
    DecodeError,
    HandlerCancelledError,
    NoResultError,
    PublisherFullError,
    Reject,
    Snooze,
    SubscriptionEndedError,
    TimedOutError,
    WebhookError,
)
from .message import Confirm, Message, MessageOptions, PublishOptions
from .options import ClientOptions, PublisherOptions, Tracer, WorkerOptions
from .settings import QueueSettings
from .stats import (
    Binding,
    ExchangeStats,
    Finding,
    JobCopy,
    JobEvent,
    JobFailure,
    JobStatus,
    QueueStats,
)
from .webhook import Webhook, verify_webhook

if TYPE_CHECKING:
    from . import aio as aio
else:

    def __getattr__(name: str) -> object:
        # Importing asyncio takes time that a blocking program does not need to spend.
        if name == "aio":
            return importlib.import_module(".aio", __name__)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


__version__ = "0.5.0"
__all__ = [
    "JSON",
    "MSGPACK",
    "TEXT",
    "Binding",
    "BindingRule",
    "BrokerError",
    "CallNext",
    "Client",
    "ClientOptions",
    "ClosedError",
    "Codec",
    "Config",
    "ConfigError",
    "Confirm",
    "ConnectionFailedError",
    "CourantError",
    "DecodeError",
    "Dialect",
    "Duration",
    "ExchangeStats",
    "Finding",
    "HandlerCancelledError",
    "HeaderValue",
    "JobCopy",
    "JobEvent",
    "JobFailure",
    "JobStatus",
    "Message",
    "MessageOptions",
    "Middleware",
    "NoResultError",
    "Outbox",
    "OutboxOptions",
    "PublishOptions",
    "Publisher",
    "PublisherFullError",
    "PublisherOptions",
    "QueueSettings",
    "QueueStats",
    "Reject",
    "Snooze",
    "Subscription",
    "SubscriptionEndedError",
    "TimedOutError",
    "Tracer",
    "Transaction",
    "Webhook",
    "WebhookError",
    "Worker",
    "WorkerOptions",
    "connect",
    "from_config",
    "inbox",
    "outbox",
    "verify_webhook",
]
