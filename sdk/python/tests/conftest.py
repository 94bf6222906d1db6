import itertools
import time
from collections.abc import Callable, Iterator

import pytest

import courant
from courant.testing import Broker

DEADLINE = 30
_numbers = itertools.count()


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.01)


@pytest.fixture(scope="session")
def broker() -> Iterator[Broker]:
    with Broker() as started:
        yield started


@pytest.fixture
def app(broker: Broker) -> Iterator[courant.Client]:
    with courant.connect(broker.url) as client:
        yield client


@pytest.fixture
def queue(app: courant.Client) -> str:
    name = f"queue:q{next(_numbers)}"
    app.declare(name, max_attempts=3)
    return name
