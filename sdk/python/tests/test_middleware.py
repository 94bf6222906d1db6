"""Middleware on threads, in asyncio and in child processes."""

import asyncio
import functools
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from conftest import DEADLINE, program, wait_for

import courant
from courant import CallNext, Message, Middleware
from courant._core.middleware import compose
from courant.testing import Broker

#: The output for the payloads "ok", "skip", "bad" and "forgiven".
STEPS = [
    *("outer", "inner", "handler ok", "/inner", "/outer"),
    *("outer", "/outer"),
    *("outer", "inner", "handler bad", "/inner", "/outer"),
    *("outer", "inner", "handler forgiven", "/inner", "/outer"),
]
COMMON = """
import asyncio, contextlib, os, sys, courant, courant.aio
parent = os.getpid()

def say(text):
    assert (os.getpid() != parent) == (sys.argv[2] == "processes")
    print(text)

def handler(job: str):
    say(f"handler {job}")
    if job != "ok":
        raise KeyError(job)

@contextlib.contextmanager
def step(name):
    say(name)
    try:
        yield
    except KeyError as error:
        if error.args != ("forgiven",):
            raise courant.Reject(f"replaced by {name}")
    finally:
        say(f"/{name}")
"""
BLOCKING = """
def outer(message, call_next):
    with step("outer"):
        if message.data != "skip":
            call_next(message)

def inner(message, call_next):
    with step("inner"):
        call_next(message)

app = courant.connect()
app.worker(sys.argv[1], middleware=[outer, inner], **{sys.argv[2]: 1})(handler)
app.run()
"""
ASYNC = """
async def outer(message, call_next):
    with step("outer"):
        if message.data != "skip":
            await call_next(message)

async def inner(message, call_next):
    with step("inner"):
        await call_next(message)

async def main():
    async with courant.aio.connect() as app:
        @app.worker(sys.argv[1], middleware=[outer, inner])
        async def later(job: str):
            await asyncio.sleep(0)
            handler(job)
        await app.run()

asyncio.run(main())
"""


@pytest.mark.parametrize("mode", ["concurrency", "processes", "asyncio"])
def test_order_errors_and_skipping(
    broker: Broker, app: courant.Client, queue: str, mode: str
) -> None:
    app.declare(f"{queue}/dead")
    for job in ("ok", "skip", "bad", "forgiven"):
        app.publish(queue, job)
    source = COMMON + (ASYNC if mode == "asyncio" else BLOCKING)
    with program(source, broker.url, queue, mode) as worker:
        broker.drain(queue, DEADLINE)
        worker.terminate()
        assert worker.communicate(timeout=DEADLINE)[0].splitlines() == STEPS
    dead: list[Message] = []

    def keep(message: Message) -> None:
        dead.append(message)

    with app.start_worker(f"{queue}/dead", keep):
        wait_for(lambda: dead)
        broker.drain(f"{queue}/dead", DEADLINE)
    assert [(each.data, "replaced by inner" in str(each.headers)) for each in dead] == [
        ("bad", True)
    ]


def passes(message: Message, call_next: CallNext) -> None:
    call_next(message)


async def awaits(message: Message, call_next: CallNext) -> None:
    await call_next(message)


def yields(*_: object) -> Iterator[None]:
    yield


def test_an_undecodable_message_passes_through_and_is_kept(app: courant.Client) -> None:
    def handler(_: int) -> None: ...

    app.declare("queue:undecodable")
    app.declare("queue:undecodable/dead")
    app.publish("queue:undecodable", "text")
    with app.start_worker("queue:undecodable", handler, middleware=[passes]):
        wait_for(lambda: app.stats("queue:undecodable/dead").ready)


@pytest.mark.parametrize(
    ("middleware", "is_async", "text"),
    [
        (passes, False, "must be a list"),
        ([None], False, "must be a function"),
        ([yields], False, "is a generator"),
        ([awaits], False, "is async"),
        ([passes], True, "async def"),
    ],
)
def test_invalid_middleware_is_rejected(middleware: Any, is_async: bool, text: str) -> None:
    with pytest.raises(courant.ConfigError, match=text):
        compose(middleware, print, is_async)


def test_objects_and_decorated_functions_are_async_middleware() -> None:
    class Awaits:
        async def __call__(self, message: Message, call_next: CallNext) -> None:
            await call_next(message)

    decorated = functools.wraps(awaits)(lambda *both: awaits(*both))  # noqa: PLW0108
    middleware: list[Middleware] = [Awaits(), functools.partial(awaits), decorated]
    handled: list[object] = []
    chain: Callable[..., Any] = compose(middleware, handled.append, True)
    asyncio.run(chain("job"))
    assert handled == ["job"]


def test_code_that_did_not_run_fails_the_attempt() -> None:
    async def forgets(message: Message, call_next: CallNext) -> None:
        call_next(message)

    job: Any = "job"
    with pytest.raises(TypeError, match="await call_next"):
        asyncio.run(compose([forgets], print, True)(job))
    with pytest.raises(TypeError, match="generator"):
        asyncio.run(compose([awaits], yields, True)(job))
    with pytest.raises(TypeError, match="generator"):
        compose([passes], yields, False)(job)


@pytest.mark.parametrize("outcome", [type(None), KeyError, asyncio.CancelledError])
def test_a_handler_that_outlives_its_middleware_decides_the_outcome(outcome: type) -> None:
    tasks: list[asyncio.Task[None]] = []
    returned, released = asyncio.Event(), asyncio.Event()

    async def detaches(message: Message, call_next: CallNext) -> None:
        tasks.append(asyncio.create_task(call_next(message)))
        await asyncio.sleep(0)
        returned.set()

    async def handler(_: Message) -> None:
        await released.wait()
        if outcome is KeyError:
            raise KeyError

    async def main() -> None:
        chain: Callable[..., Any] = compose([detaches], handler, True)
        job = asyncio.create_task(chain("job"))
        await returned.wait()
        assert not job.done()
        if outcome is asyncio.CancelledError:
            job.cancel()
        else:
            released.set()
        results = await asyncio.gather(job, *tasks, return_exceptions=True)
        assert list(map(type, results)) == [outcome, outcome]

    asyncio.run(asyncio.wait_for(main(), DEADLINE))


def test_a_middleware_that_fails_leaves_no_handler_running() -> None:
    tasks: list[asyncio.Task[None]] = []

    async def fails(message: Message, call_next: CallNext) -> None:
        tasks.append(asyncio.create_task(call_next(message)))
        await asyncio.sleep(0)
        raise KeyError

    async def handler(_: Message) -> None:
        await asyncio.Event().wait()

    async def main() -> None:
        chain: Callable[..., Any] = compose([fails], handler, True)
        with pytest.raises(KeyError):
            await chain("job")
        assert tasks[0].cancelled()

    asyncio.run(asyncio.wait_for(main(), DEADLINE))
