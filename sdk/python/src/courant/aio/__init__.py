"""The asyncio client. Messages, options and errors are those of the `courant` package."""

from ._client import Client, connect, from_config
from ._publisher import Publisher
from ._sql import Outbox, inbox, outbox
from ._subscription import Subscription
from ._worker import Worker

__all__ = [
    "Client",
    "Outbox",
    "Publisher",
    "Subscription",
    "Worker",
    "connect",
    "from_config",
    "inbox",
    "outbox",
]
