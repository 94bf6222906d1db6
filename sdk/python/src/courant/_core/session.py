"""One logical connection: login, failover, heartbeats, requests and subscriptions.

A transport drives it. The transport dials `address` at `dial_at`, reports `on_open`, `on_data` and
`on_lost`, writes whatever `take_output` returns, and runs `timers`. It closes its socket when the
state becomes `DOWN` or `CLOSED`. With a token source, it calls that before each dial, and reports
`on_token` or `on_token_error`.
"""

from __future__ import annotations

import json
import logging
import math
import random
import struct
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Protocol

from ..errors import BrokerError, ClosedError, ConnectionFailedError, CourantError
from ..options import Address, Settings
from . import probe, wire
from .calls import Call, Condition, Flow, Limiter, Timers
from .outbox import Outbox, Sender, copy_error
from .wire import Command, Reply

logger = logging.getLogger("courant")

#: The errors after which the first login is repeated: `login-unavailable` and `no-leader`.
TRANSIENT_ERRORS = (310, 704)
#: A cluster node without a leader waits 5 s before it answers CONNECT.
ELECTION_WAIT = 6.0
#: The longest that acks and queued messages wait for others to share a write.
LINGER = 0.002
#: How long subscriptions and buffered messages wait for a login or permission that used to work.
LOGIN_PATIENCE = 15.0
#: The time between rejected logins, each of which makes the broker hash a password.
LOGIN_INTERVAL = 1.0
#: The shortest interval at which a client with several addresses checks for a frozen node.
WATCH_TICK = 2.0
#: The silent ticks after which it pings the node, probes it, and leaves it.
PING_TICKS, PROBE_TICKS, FROZEN_TICKS = 2, 3, 5
#: The most result polls in flight. Other requests on the connection wait behind them.
RESULT_POLLS_MAX = 4
_FOR_SUBSCRIBERS = (Reply.DELIVER, Reply.LIVE, Reply.LIVE_WITH_MORE, Reply.CANCEL, Reply.CANCELED)


class State(Enum):
    DOWN = auto()
    LOGGING_IN = auto()
    READY = auto()
    CLOSED = auto()


class Subscriber(Protocol):
    """A subscription, which the session renews after each reconnect."""

    def on_ready(self) -> None: ...

    def on_frame(self, number: int, body: bytes) -> None: ...

    def on_disconnect(self) -> None: ...

    def on_close(self, error: CourantError) -> None: ...


@dataclass
class _Request:
    call: Call
    frame: bytes
    is_repeatable: bool
    #: Receives the position of each handle that a SETTLE could not apply to.
    on_stale: Callable[[int], object] | None


class Session:
    """The state of a connection, which outlives its sockets."""

    def __init__(
        self,
        settings: Settings,
        sender: Sender,
        *,
        idle: float = 60.0,
        first_address: int = 0,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.settings, self.clock = settings, clock
        self.state = State.DOWN
        self.outbox = Outbox(self, sender)
        self.timers = Timers()
        self.result_polls = Limiter(RESULT_POLLS_MAX)
        self.subscribers: dict[int, Subscriber] = {}
        #: Tells the transport that there is output, a new timer or a new state.
        self.wake: Callable[[], None] = lambda: None
        #: Lets a worker send the acks that it has collected.
        self.before_write: Callable[[], None] = lambda: None
        self.is_lingering = False
        #: The broker has announced a memory or disk alarm.
        self.is_blocked = False
        self.address_index = first_address
        self.dial_at = 0.0
        #: Why the last connection ended, or why the session is closed.
        self.error: CourantError | None = None
        #: The optional features of the broker that last accepted the login.
        self.features: list[bytes] = []
        self._login = {**settings.login, "idle_ms": round(max(idle, 1.0) * 1000)}
        self._changed = Condition("connection")
        self._requests: dict[int, _Request] = {}
        self._sleepers: set[Call] = set()
        self._reader = wire.FrameReader()
        self._out = bytearray()
        self._req = self._connection = self._rounds = 0
        #: The connection errors that were logged during this outage, without their digits.
        self._logged: set[str] = set()
        self._failures: list[tuple[Address, CourantError]] = []
        self._has_logged_in = self._fails_fast = self._is_quitting = False
        self._has_heard = self._has_pinged = False
        self._silent_ticks = 0
        self._is_buffered = sender.is_buffered
        #: A rejected login among the failures of this round of addresses.
        self._rejection: BrokerError | None = None
        #: When the broker first and last rejected the login, since it last accepted it.
        self._rejected: tuple[float, float] | None = None

    @property
    def address(self) -> Address:
        return self.settings.addresses[self.address_index]

    def hint(self) -> str:
        """Returns the likely cause of a timeout."""
        cause = self.outbox.obstacle if self.state is State.READY else self.error
        return f": {cause}" if cause else ""

    def check_open(self) -> None:
        if self.state is State.CLOSED and self.error:
            raise copy_error(self.error)

    def demand(self) -> None:
        """Announces a call that needs the connection, which repeats a rejected login."""
        self.check_open()
        if self._rejected:
            due = self._rejected[1] + LOGIN_INTERVAL
            if self._is_buffered and self.error and self.clock() < due and not self._is_patient():
                raise copy_error(self.error)
            if self.dial_at == math.inf:
                self.dial_at = due
                self.wake()

    def _is_patient(self) -> bool:
        first, last = self._rejected or (0, 0)
        return self._has_logged_in and last - first < LOGIN_PATIENCE

    def next_req(self) -> int:
        self._req = self._req % 0xFFFF_FFFF + 1
        return self._req

    def call_later(self, delay: float, callback: Callable[[], object]) -> None:
        self.timers.add(self.clock() + delay, callback)
        self.wake()

    def wake_soon(self) -> None:
        """Wakes the transport at most once per `LINGER`, so that a busy caller gets batches."""
        if not self.is_lingering:
            self.is_lingering = True
            self.call_later(LINGER, self._end_linger)

    def _end_linger(self) -> None:
        self.is_lingering = False

    # The operations of the API

    def connect(self) -> Flow[None]:
        """Waits for the first login, and fails if no address is reachable."""
        self._fails_fast = not self._has_logged_in
        self.demand()
        yield from self._changed.until(lambda: self._has_logged_in or self.state is State.CLOSED)
        self.check_open()

    def sleep(self, delay: float, *, restarts: bool = False) -> Flow[None]:
        """Waits for some seconds, or until the session is closed."""
        self.check_open()
        call = Call("timer")
        call.restarts = restarts
        self._sleepers.add(call)
        self.call_later(delay, call.finish)
        try:
            yield call
        finally:
            self._sleepers.remove(call)

    def send(self, command: Command, body: bytes) -> None:
        """Sends a command without a reply. It is discarded if there is no connection."""
        if self.state is State.READY:
            self._write(wire.frame(command, 0, body))

    def request(
        self,
        command: Command,
        body: bytes,
        *,
        is_repeatable: bool = False,
        on_stale: Callable[[int], object] | None = None,
    ) -> Call:
        """Sends a command once there is a connection. The call's value is the rest of the OK."""
        self.demand()
        req, call = self.next_req(), Call("response")
        request = _Request(call, wire.frame(command, req, body), is_repeatable, on_stale)
        self._requests[req] = request
        call.abandon = lambda: self._requests.pop(req, None)
        if self.state is State.READY:
            self._transmit(request)
        return call

    def _transmit(self, request: _Request) -> None:
        request.call.was_sent = True
        self._write(request.frame)

    def _write(self, frame: bytes) -> None:
        self.before_write()
        self._out += frame
        self.wake()

    def quit(self) -> Flow[None]:
        """Closes cleanly, so that the broker counts no failure for unacked messages."""
        try:
            if self.state is State.READY:
                self._is_quitting = True
                yield self.request(Command.QUIT, b"")
        except CourantError as error:
            logger.debug("the broker did not confirm the end of the connection: %s", error)
        finally:
            self.close(ClosedError("the client is closed"))

    def close(self, error: CourantError) -> None:
        if self.state is State.CLOSED:
            return
        self.state, self.error = State.CLOSED, error
        self._fail_requests(list(self._requests), error)
        self.outbox.on_close(error)
        for subscriber in list(self.subscribers.values()):
            subscriber.on_close(error)
        for call in list(self._sleepers):
            call.finish()
        self._changed.notify()
        self.wake()

    def _fail_requests(self, reqs: list[int], error: CourantError) -> None:
        for call in [self._requests.pop(req).call for req in reqs]:
            call.finish(error=copy_error(error, call.was_sent))

    # The transport's side

    def on_token(self, token: object) -> bool:
        """Sets the token of the next login. Returns false if the dial has failed instead."""
        if not isinstance(token, str) or not token:
            found = "an empty string" if token == "" else type(token).__name__
            self.on_lost(f"the token source must return a token, but returned {found}")
            return False
        self._login["token"] = token
        return True

    def on_token_error(self, cause: BaseException | None) -> None:
        """Handles a token source that has raised `cause`, or else has timed out."""
        problem = f"did not return within {self.settings.timeout:g} s"
        if cause:
            problem = f"raised {type(cause).__name__}" + (f": {cause}" if str(cause) else "")
        error = ConnectionFailedError(f"the token source {problem}")
        error.__cause__ = cause
        self.on_lost(error)

    def on_open(self) -> None:
        self.state, self._reader = State.LOGGING_IN, wire.FrameReader()
        self._write(wire.frame(Command.CONNECT, self.next_req(), self._connect_body()))
        limit = self.settings.dial_timeout + ELECTION_WAIT
        self.while_connected(limit, lambda: self._check_login(limit))

    def _connect_body(self) -> bytes:
        return b"\1" + json.dumps(self._login, separators=(",", ":")).encode()

    def while_connected(self, delay: float, callback: Callable[[], object]) -> None:
        """Sets a timer that is void if the present connection ends first."""
        connection = self._connection
        self.call_later(
            delay,
            lambda: (
                connection == self._connection and self.state is not State.CLOSED and callback()
            ),
        )

    def _check_login(self, limit: float) -> None:
        if self.state is State.LOGGING_IN:
            self.on_lost(f"no response to CONNECT within {limit:g} s")

    def _heartbeat(self) -> None:
        """Pings a silent broker. The wait starts at the ping, in case this process was stalled."""
        if self._has_pinged and not self._has_heard:
            self.on_lost(f"the broker was silent for {self.settings.read_timeout:g} s")
            return
        self._has_pinged, self._has_heard = not self._has_heard, False
        if self._has_pinged:
            self._write(wire.frame(Command.PING, self.next_req()))
        self.while_connected(self.settings.read_timeout / 2, self._heartbeat)

    def _watch(self, has_responded: threading.Event | None = None) -> None:
        """Leaves a node that ignores both a ping and a new connection.

        The ping alone is not proof, because it can wait behind messages that the broker has no
        capacity for. Ticks are counted, in case this process was stalled.
        """
        if has_responded and has_responded.is_set():
            self._silent_ticks, has_responded = 0, None
        self._silent_ticks += 1
        if self._silent_ticks == PING_TICKS:
            self._write(wire.frame(Command.PING, self.next_req()))
        elif self._silent_ticks == PROBE_TICKS:
            has_responded = self._probe()
        elif self._silent_ticks == FROZEN_TICKS:
            self.on_lost("the node responds neither to a ping nor to a new connection")
            return
        tick = max(WATCH_TICK, self.settings.read_timeout / 15)
        self.while_connected(tick, lambda: self._watch(has_responded))

    def _probe(self) -> threading.Event:
        login = wire.frame(Command.CONNECT, 1, self._connect_body())
        return probe.start(self.settings, self.address, login + wire.frame(Command.QUIT, 2))

    def take_output(self) -> bytearray:
        if self.state is State.READY:
            self.before_write()
            self.outbox.write(self._out)
        out, self._out = self._out, bytearray()
        return out

    def on_data(self, data: bytes) -> None:
        self._has_heard, self._silent_ticks = True, 0
        try:
            for number, body in self._reader.feed(data):
                if self.state is State.READY:
                    self._on_frame(number, body)
                elif self.state is State.LOGGING_IN:
                    self._on_login_frame(number, body)
        except BrokerError as error:
            self.on_lost(error)
        except (wire.ProtocolError, struct.error, IndexError, UnicodeError) as error:
            self.on_lost(f"invalid response: {error}")

    def _on_login_frame(self, number: int, body: bytes) -> None:
        if number == Reply.REFUSED:
            error = wire.refused(body).error
            (self.on_lost if error.retry == "later" else self._on_rejected_login)(error)
        elif number == Reply.OK:
            if self.error:
                logger.info("connected to %s", self.address)
            self.state, self.error, self._rejected = State.READY, None, None
            self._has_logged_in, self._fails_fast = True, False
            self.features, self.is_blocked = wire.features(body[8:]), False
            self._failures, self._rejection, self._rounds = [], None, 0
            unsent = list(self._requests.values())
            for subscriber in list(self.subscribers.values()):
                subscriber.on_ready()
            for request in unsent:
                self._transmit(request)
            self._heartbeat()
            if len(self.settings.addresses) > 1:
                self._watch()
            self._changed.notify()

    def _on_rejected_login(self, error: BrokerError) -> None:
        if self._fails_fast:
            self.close(error)
            return
        if not self._rejected:
            logger.warning("cannot log in to %s: %s", self.address, error)
        self._rejection = error
        self.on_lost(error)

    def _on_rejected_round(self, error: BrokerError) -> None:
        """Fails the waiting calls. The session stays open, because the user can be restored."""
        now = self.clock()
        first = self._rejected[0] if self._rejected else now
        self.error, self._rejection, self._rejected = error, None, (first, now)
        self.dial_at = math.inf
        self._fail_requests(list(self._requests), error)
        if not (self._is_buffered and self._is_patient()):
            self.outbox.on_close(error)
        if not self._is_patient():
            for subscriber in list(self.subscribers.values()):
                subscriber.on_close(error)
        elif self.subscribers or self.outbox.waiting:
            self.dial_at = now + LOGIN_INTERVAL

    def _on_frame(self, number: int, body: bytes) -> None:
        if number == Reply.CONFIRM:
            for entry in wire.confirms(body):
                self.outbox.on_confirm(entry)
        elif number in _FOR_SUBSCRIBERS:
            if subscriber := self.subscribers.get(wire.U32.unpack_from(body)[0]):
                subscriber.on_frame(number, body)
        elif number == Reply.OK:
            if request := self._requests.pop(wire.U32.unpack_from(body)[0], None):
                request.call.finish(body[8:])
        elif number == Reply.REFUSED:
            self._on_refused(wire.refused(body))
        elif number == Reply.PING:
            self._write(wire.PONG)
        elif number in (Reply.BLOCKED, Reply.UNBLOCKED):
            self.is_blocked = number == Reply.BLOCKED

    def _on_refused(self, refused: wire.Refused) -> None:
        request = self._requests.get(refused.req)
        if refused.closes:
            self.on_lost(refused.error)
        elif request and request.on_stale and refused.size:
            for index in range(refused.start, refused.start + refused.size):
                request.on_stale(index)
        elif request:
            self._requests.pop(refused.req).call.finish(error=refused.error)
        elif refused.req:
            self.outbox.on_refused(refused)
        else:
            logger.debug("the broker rejected an acknowledgment: %s", refused.error)

    def on_lost(self, cause: object) -> None:
        """Handles a failed dial or the end of a connection, and schedules the next dial."""
        if self.state is State.CLOSED:
            return
        was_ready, self.state = self.state is State.READY, State.DOWN
        self._connection += 1
        self._out = bytearray()
        reason = str(cause) or type(cause).__name__
        if "WRONG_VERSION_NUMBER" in reason:
            reason = "the broker does not use TLS: give it a certificate, or use courant://"
        if self._is_quitting:
            self.close(ClosedError("the client is closed"))
        elif was_ready:
            self._on_disconnect(ConnectionFailedError(f"lost {self.address}: {reason}"))
        else:
            error = cause if isinstance(cause, CourantError) else ConnectionFailedError(reason)
            self._on_failed_dial(error)
        self.address_index = (self.address_index + 1) % len(self.settings.addresses)
        self.wake()

    def _on_disconnect(self, error: ConnectionFailedError) -> None:
        logger.warning("%s; reconnecting", error)
        self.error, self.dial_at = error, self.clock() + random.uniform(0.01, 0.05)
        for subscriber in list(self.subscribers.values()):
            subscriber.on_disconnect()
        failed = [req for req, request in self._requests.items() if not request.is_repeatable]
        self._fail_requests(failed, error)
        self.outbox.on_disconnect(error)

    def _on_failed_dial(self, error: CourantError) -> None:
        self._failures.append((self.address, error))
        causes = "; ".join(f"{address}: {cause}" for address, cause in self._failures)
        self.error = ConnectionFailedError(f"cannot connect to {causes}")
        self.error.__cause__ = error.__cause__
        if len(self._failures) < len(self.settings.addresses):
            return
        replies = [cause for _, cause in self._failures if isinstance(cause, BrokerError)]
        self._failures, self._rounds = [], self._rounds + 1
        if self._fails_fast and all(reply.number not in TRANSIENT_ERRORS for reply in replies):
            self.close(replies[0] if replies else self.error)
            return
        if self._rejection:
            self._on_rejected_round(self._rejection)
            return
        cause = "".join(char for char in causes if not char.isdigit())
        known = self._logged if self._rounds > 1 else set()
        logger.log(logging.DEBUG if cause in known else logging.WARNING, "%s", self.error)
        self._logged = known | {cause}
        delay = min(0.05 * 2 ** min(self._rounds, 10), 3.0)
        self.dial_at = self.clock() + delay * random.uniform(0.5, 1.0)
