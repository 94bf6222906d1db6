"""Live subscriptions, and request/reply on top of one."""

from __future__ import annotations

import functools
import logging
import os
from collections import deque
from collections.abc import Callable
from typing import Any
from urllib.parse import unquote

from ..errors import BrokerError, ClosedError, ConfigError, CourantError, TimedOutError
from ..message import Message, PublishOptions, received
from . import admin, wire
from .calls import Call, Condition, Flow
from .outbox import Outgoing, copy_error
from .publishing import publish
from .session import LOGIN_INTERVAL, LOGIN_PATIENCE, Session, State
from .wire import Command, Reply

logger = logging.getLogger("courant")

REPLY_EXCHANGE = "exchange:courant.replies"
NO_SUCH_EXCHANGE = 203


class Live:
    """A live subscription. When its buffer is full, it drops the oldest message."""

    def __init__(self, session: Session, source: str, key: str, size: int) -> None:
        self.dropped = 0
        self.error: CourantError | None = None
        self.on_message: Callable[[Message], None] = self._buffer
        #: How long the subscription is retried if the broker rejects it after it has worked.
        self.patience = LOGIN_PATIENCE
        self._session, self._source = session, source
        self._fields = wire.subscribe(wire.SUBSCRIBE_LIVE, wire.destination(source, key))
        self._messages: deque[Message] = deque(maxlen=size)
        self._changed = Condition("message")
        self._subscribed = Condition("response to the subscription")
        self._is_subscribed = self._has_worked = False
        self._rejected_at: float | None = None
        self._number = 0
        self._revoked: CourantError | None = None

    def open(self) -> None:
        self._session.check_open()
        self._number = self._session.next_req()
        self._session.subscribers[self._number] = self
        if self._session.state is State.READY:
            self.on_ready()

    def start(self) -> Flow[None]:
        self.open()
        try:
            yield from self.ready()
        except BaseException:
            self.close()
            raise

    def ready(self) -> Flow[None]:
        self._session.demand()
        yield from self._subscribed.until(lambda: self._is_subscribed or self.error)
        if self.error:
            raise copy_error(self.error)

    def next(self) -> Flow[Message]:
        if not self._messages:
            self._session.check_open()
        yield from self._changed.until(lambda: self._messages or self.error)
        if self.error and not self._messages:
            raise copy_error(self.error)
        return self._messages.popleft()

    def close(self) -> None:
        if not self.error:
            self._session.send(Command.UNSUBSCRIBE, wire.U32.pack(self._number))
            self.on_close(ClosedError("the subscription is closed"))

    def _buffer(self, message: Message) -> None:
        self.dropped += len(self._messages) == self._messages.maxlen
        self._messages.append(message)
        self._changed.notify()

    def on_ready(self) -> None:
        if self.error:
            return
        call = self._session.request(Command.SUBSCRIBE, wire.U32.pack(self._number) + self._fields)
        call.notify = functools.partial(self._on_subscribed, call)

    def _on_subscribed(self, call: Call) -> None:
        if call.error is None:
            self._is_subscribed = self._has_worked = True
            self._revoked = self._rejected_at = None
            self._subscribed.notify()
        elif isinstance(call.error, BrokerError):
            now = self._session.clock()
            if self._rejected_at is None:
                self._rejected_at = now
            if self._has_worked and now - self._rejected_at < self.patience:
                logger.warning("cannot subscribe to %s yet: %s", self._source, call.error)
                self._session.while_connected(LOGIN_INTERVAL, self.on_ready)
            else:
                self.on_close(call.error)

    def on_frame(self, number: int, body: bytes) -> None:
        if number == Reply.CANCEL:
            error = self._revoked = wire.cancellation(self._source, body)
            if body[4:] == wire.REVOKED:
                self._is_subscribed = False
                self.on_ready()
            else:
                self.on_close(error)
        else:
            delivery = wire.live(body, number == Reply.LIVE_WITH_MORE)
            self.on_message(received(delivery, self._session.settings.codecs))

    def on_disconnect(self) -> None:
        self._is_subscribed = False

    def on_close(self, error: CourantError) -> None:
        self.error = self.error or self._revoked or error
        self._session.subscribers.pop(self._number, None)
        self._subscribed.notify()
        self._changed.notify()


class Requester:
    """Receives the replies to a client's requests, on one live subscription with a random key."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._key = os.urandom(16).hex()
        self._live: Live | None = None
        self._pending: dict[str | None, Call] = {}

    def options(self, given: PublishOptions, timeout: float) -> PublishOptions:
        """Returns the options of a request, which is of no use after its caller has given up."""
        defaults: PublishOptions = {"durable": False, "ttl": timeout}
        reply_to = f"{REPLY_EXCHANGE} key:{self._key}"
        return {**defaults, **given, "reply_to": reply_to, "correlation_id": os.urandom(8).hex()}

    def request(self, item: Outgoing, options: PublishOptions) -> Flow[Message]:
        try:
            yield from self._listen()
        except BrokerError as error:
            if error.number != NO_SUCH_EXCHANGE:
                raise
            yield from admin.declare(self._session, REPLY_EXCHANGE, None, "direct", {})
            yield from self._listen()
        correlation_id = str(options["correlation_id"])
        call = self._pending[correlation_id] = Call("reply")
        call.was_sent = True
        try:
            yield from publish(self._session, item)
            self._session.check_open()
            reply: Message = yield call
        except TimedOutError as error:
            error._is_trouble |= self._session.is_blocked
            raise
        finally:
            del self._pending[correlation_id]
        return reply

    def _listen(self) -> Flow[None]:
        if not self._live or self._live.error:
            live = Live(self._session, REPLY_EXCHANGE, self._key, 1)
            # The next request subscribes again, and declares the exchange if it is missing.
            live.on_message, live.patience = self._on_reply, 0
            live.open()
            self._live = live
        yield from self._live.ready()

    def _on_reply(self, message: Message) -> None:
        if call := self._pending.get(message.correlation_id):
            call.finish(message)

    def close(self) -> None:
        for call in list(self._pending.values()):
            call.finish(error=ClosedError("the client is closed"))


def reply_arguments(request: Message, given: PublishOptions) -> tuple[str, dict[str, Any]]:
    """Returns the destination and the options of the reply to a message."""
    if not request.reply_to:
        raise ConfigError("cannot reply to the message, because it has no reply_to property")
    to, _, key = request.reply_to.partition(" key:")
    options = {"durable": False, "correlation_id": request._get("correlation_id"), **given}
    return unquote(to), options | {"key": unquote(key)}
