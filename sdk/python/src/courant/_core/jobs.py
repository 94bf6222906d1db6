"""Looks up and cancels jobs, and stores and awaits their results."""

from __future__ import annotations

import functools
import json
from datetime import timedelta
from typing import NamedTuple

from .._time import from_epoch
from ..errors import (
    BrokerError,
    ConfigError,
    ConnectionFailedError,
    CourantError,
    DecodeError,
    HandlerCancelledError,
    NoResultError,
    TimedOutError,
)
from ..message import Message, received
from ..options import Settings
from ..stats import JobCopy, JobEvent, JobFailure, JobStatus
from . import admin, envelope, properties, publishing, wire
from .admin import Answer
from .calls import Flow
from .consumer import LEASE_LOST, Consumer
from .session import Session

RESULT_BYTES_MAX = 1 << 20
_RESULTS_SETTINGS = {"durable": True, "message_ttl": 24 * 3600 * 1000, "dead_letter": "none"}
_FIRST_POLL_SECONDS, _LAST_POLL_SECONDS = 0.02, 1.0
_REPEAT_SECONDS = 0.1
_DURATION_MS_MAX = 1 << 53
_DECLARED_OTHERWISE, _NOT_ALLOWED, _NOT_OPEN, _NO_LEADER = 205, 300, 502, 704
#: The states in which waiting for a result is pointless.
_ENDINGS = {
    "dead": "it was dead-lettered",
    "canceled": "it was canceled",
    "discarded": "it was discarded",
    "acked": "it was acked without one, or the result has expired or is not readable by this user",
    "unknown": "the broker does not know this job or has forgotten its outcome, or the user "
    "lacks the consume permission for its queue",
}


class Completion(NamedTuple):
    """An encoded result, which still lacks its correlation ID."""

    queue: str
    fields: properties.Properties
    payload: bytes


def _call(session: Session, op: str, id: str, queue: str | None) -> Flow[Answer]:
    return admin.call(session, op, id=id, queue=queue and queue.removeprefix("queue:"))


def status(session: Session, id: str, queue: str | None) -> Flow[JobStatus]:
    return _status((yield from _call(session, "message_status", id, queue)))


def cancel(session: Session, id: str, queue: str | None) -> Flow[bool]:
    return bool((yield from _call(session, "cancel", id, queue))["messages"])


def _status(answer: Answer) -> JobStatus:
    return JobStatus(
        state=answer["state"],
        copies=tuple(map(_copy, answer.get("copies", ()))),
        events=tuple(map(_event, answer.get("events", ()))),
        since=from_epoch(answer["since"]),
        failures=tuple(map(_failure, answer.get("failures", ()))),
    )


def _copy(item: Answer) -> JobCopy:
    return JobCopy(
        queue=item["queue"],
        id=item["id"],
        first_id=item["first_id"],
        state=item["state"],
        until=from_epoch(item["until"]) if item.get("until") else None,
        deliveries=item["deliveries"],
        failed=item["failed"],
        reason=item.get("reason", ""),
    )


def _event(item: Answer) -> JobEvent:
    texts = {name: item.get(name, "") for name in ("queue", "event", "cause", "consumer", "reason")}
    return JobEvent(time=from_epoch(item["time"]), **texts)


def _failure(item: Answer) -> JobFailure:
    texts = {name: item.get(name, "") for name in ("queue", "reason", "stack", "host")}
    time, ms = item.get("time"), item.get("duration_ms")
    # Any client can report a duration, and a `timedelta` has a limit.
    duration = None if ms is None else timedelta(milliseconds=min(ms, _DURATION_MS_MAX))
    return JobFailure(time=from_epoch(time) if time else None, duration=duration, **texts)


def result(session: Session, id: str, timeout: float) -> Flow[Message]:
    """Polls until the job has ended. The caller enforces `timeout`."""
    delay, cause, has_met_alarm = _FIRST_POLL_SECONDS, "", False
    poll = functools.partial(admin.send, session, "message_status", id=id, result=True)
    session.check_open()
    try:
        while True:
            try:
                answer = json.loads((yield from session.result_polls.run(poll)))
            except BrokerError as error:
                if error.retry != "later":
                    raise
                cause = f": {error}"
            else:
                if found := answer.get("result"):
                    return _message(session.settings, id, found)
                if ending := _ENDINGS.get(answer["state"]):
                    raise NoResultError(f"job {id} has no result: {ending}", _status(answer))
                if id.startswith("key:") and (copies := answer.get("copies")):
                    # The broker has to scan for a key whose deduplication window has ended.
                    poll = functools.partial(poll, id=copies[0]["first_id"])
                cause = f": its state is {answer['state']}"
                if answer.get("alarm"):
                    cause, has_met_alarm = f"{cause}, and the broker has raised an alarm", True
                    if job := publishing.handled.get():
                        job._is_stalled = True
            yield from session.sleep(delay)
            delay = min(delay * 2, _LAST_POLL_SECONDS)
    except TimedOutError:
        problem = f"no result of job {id} within {timeout:g} s{session.hint() or cause}"
        late = TimedOutError(problem)
        late._is_trouble = has_met_alarm
        raise late from None


def _message(settings: Settings, id: str, found: Answer) -> Message:
    block, payload = envelope.from_fields(found["message"])
    if len(payload) < found["bytes"]:
        raise DecodeError(f"the result of job {id} has {found['bytes']:,} bytes, over 1 MiB")
    return received((0, b"", 1, b"", block, payload), settings.codecs)


def encode(
    settings: Settings, message: Message, value: object, content_type: str | None
) -> Completion:
    """Validates and encodes the arguments of `complete`, in the handler's process."""
    if not (queue := message.queue):
        raise ConfigError(
            "cannot complete the message: it must come from the worker of a queue or of a durable "
            "subscriber"
        )
    payload, content_type = settings.codecs.encode(value, content_type)
    if len(payload) > RESULT_BYTES_MAX:
        raise ConfigError(
            f"cannot complete job {message.id}: the result has {len(payload):,} bytes, but the "
            "limit is 1 MiB. Store it elsewhere, and complete the job with its location"
        )
    fields: properties.Properties = {"content_type": content_type}
    publishing.add_trace(settings.tracer, f"queue:{queue}/results", fields)
    return Completion(queue, fields, payload)


class Completer:
    """Acks a job and stores its result, on the session that received it.

    Only the job's current delivery can commit, so a repeat cannot store a second result.
    """

    def __init__(self, session: Session, message: Message, completion: Completion) -> None:
        assert isinstance(message._consumer, Consumer)
        if message._is_committed:
            raise ConfigError(f"cannot complete job {message.id}: the handler has already acked it")
        self._session, self._message, self._completion = session, message, completion
        self._consumer = message._consumer
        self.is_done = self._is_repeat = False

    def attempt(self) -> Flow[None]:
        """The caller runs this until `is_done`, each time with the client's timeout."""
        try:
            yield from self._attempt()
        except CourantError as error:
            error.outcome_unknown |= self._message._may_have_result
            raise

    def _attempt(self) -> Flow[None]:
        consumer, message = self._consumer, self._message
        disconnects, was_detached = consumer.disconnects, consumer.is_detached(message)
        try:
            if self._is_repeat:
                yield from self._session.sleep(_REPEAT_SECONDS)
            self.is_done = yield from self._store()
        except CourantError as error:
            is_interrupted = was_detached or disconnects != consumer.disconnects
            if not (is_interrupted and _can_follow_disconnect(error)):
                if error.number == _NOT_OPEN:
                    raise HandlerCancelledError(message._cancellation or LEASE_LOST) from error
                raise
        if not self.is_done:
            self._is_repeat = True
            consumer.expect_redelivery(message)

    def _store(self) -> Flow[bool]:
        """Returns False if the job has not been redelivered yet."""
        session, consumer, message = self._session, self._consumer, self._message
        queue, fields, payload = self._completion
        answer = yield from admin.call(session, "message_status", id=message.id, queue=queue)
        copies = [each for each in answer.get("copies", ()) if each["state"] != "retained"]
        if not copies:
            message._is_void = True
            if message._is_job_canceled or not message._may_have_result:
                raise HandlerCancelledError(message._cancellation or LEASE_LOST)
            consumer.assume_committed(message)
            return True
        if consumer.is_detached(message):
            return False
        fields = fields | {"correlation_id": copies[0]["first_id"]}
        item = publishing.assemble(f"queue:{queue}/results", "", 0, fields, payload)
        frame = wire.frame(wire.Command.PUBLISH, 0, item.head + item.body)
        yield from _declare(session, consumer, f"{queue}/results")
        try:
            yield from consumer.commit(session, message, frame)
        except CourantError as error:
            consumer.is_declare_denied = False
            message._may_have_result |= error.outcome_unknown
            raise
        return True


def _can_follow_disconnect(error: CourantError) -> bool:
    is_unanswered = isinstance(error, (ConnectionFailedError, TimedOutError))
    return is_unanswered or error.number in (_NOT_OPEN, _NO_LEADER)


def _declare(session: Session, consumer: Consumer, name: str) -> Flow[None]:
    """Runs for each result, because a publish could recreate a deleted queue without its TTL."""
    if consumer.is_declare_denied:
        return
    try:
        yield from admin.call(session, "declare_queue", name=name, settings=_RESULTS_SETTINGS)
    except BrokerError as error:
        if error.number == _NOT_ALLOWED:
            consumer.is_declare_denied = True
        elif error.number != _DECLARED_OTHERWISE:
            raise
