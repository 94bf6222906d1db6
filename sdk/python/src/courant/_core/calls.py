"""The primitives with which the core waits: calls, flows and timers."""

from __future__ import annotations

import heapq
import itertools
from collections import OrderedDict
from collections.abc import Callable, Generator
from typing import Any, TypeVar

from ..errors import TimedOutError

T = TypeVar("T")


class Call:
    """Something that a caller waits for, such as a reply."""

    __slots__ = ("abandon", "error", "is_done", "notify", "restarts", "value", "was_sent", "what")

    def __init__(self, what: str) -> None:
        self.what = what
        self.is_done = self.was_sent = False
        #: The flow's timeout does not apply to this call, and starts again after it.
        self.restarts = False
        self.value: Any = None
        self.error: BaseException | None = None
        #: Wakes the caller.
        self.notify: Callable[[], object] | None = None
        #: Withdraws the request when the caller stops waiting.
        self.abandon: Callable[[], object] | None = None

    def finish(self, value: object = None, error: BaseException | None = None) -> None:
        if not self.is_done:
            self.is_done, self.value, self.error, self.abandon = True, value, error, None
            if self.notify:
                self.notify()

    def give_up(self) -> None:
        if self.abandon:
            self.abandon()
        self.notify = None
        self.finish()

    def time_out(self, seconds: float, hint: str) -> None:
        if self.is_done:
            return
        self.give_up()
        outcome = ", and the request may have taken effect" if self.was_sent else ""
        self.error = TimedOutError(f"no {self.what} within {seconds:g} s{outcome}{hint}")
        self.error.outcome_unknown = self.was_sent
        # Replies and live messages come from other clients.
        self.error._is_trouble = self.what not in ("reply", "message")


#: An operation of the API. It yields the calls that it waits for, and receives their values or
#: errors. The threaded and the asyncio client run the same flows, and only wait differently.
Flow = Generator[Call, Any, T]


def advance(flow: Flow[Any], call: Call | None) -> Call:
    """Resumes a flow until it has to wait. Raises StopIteration with its result."""
    while call is None or call.is_done:
        if call is None:
            call = next(flow)
        else:
            call = flow.throw(call.error) if call.error else flow.send(call.value)
    return call


class Condition:
    """Lets flows wait for a change of state."""

    def __init__(self, what: str) -> None:
        self._what = what
        self.waiting: list[Call] = []

    def until(self, holds: Callable[[], object]) -> Flow[None]:
        while not holds():
            yield self._add()

    def _add(self) -> Call:
        call = Call(self._what)
        call.abandon = lambda: self.waiting.remove(call)
        self.waiting.append(call)
        return call

    def notify(self) -> None:
        waiting, self.waiting = self.waiting, []
        for call in waiting:
            call.finish()


class Limiter:
    """Limits the number of requests in flight. The others wait in order of arrival."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        #: The first `limit` entries hold the slots.
        self._turns: OrderedDict[Call, None] = OrderedDict()

    def run(self, send: Callable[[], Call]) -> Flow[Any]:
        """A request keeps its slot until the response, even if its caller stops waiting."""
        turn, response = Call("response"), Call("response")
        self._turns[turn] = None
        try:
            if len(self._turns) > self._limit:
                yield turn
            request = send()
        except BaseException:
            self._release(turn)
            raise

        def on_response() -> None:
            self._release(turn)
            response.finish(request.value, request.error)

        request.notify = on_response
        return (yield response)

    def _release(self, turn: Call) -> None:
        del self._turns[turn]
        for each in itertools.islice(self._turns, self._limit):
            each.finish()


class Timers:
    """Callbacks by due time. They cannot be cancelled, so each checks whether it still applies."""

    def __init__(self) -> None:
        self._heap: list[tuple[float, int, Callable[[], object]]] = []
        self._numbers = itertools.count()

    @property
    def next_due(self) -> float | None:
        return self._heap[0][0] if self._heap else None

    def add(self, due: float, callback: Callable[[], object]) -> None:
        heapq.heappush(self._heap, (due, next(self._numbers), callback))

    def run(self, now: float) -> None:
        while self._heap and self._heap[0][0] <= now:
            heapq.heappop(self._heap)[2]()
