"""What the shared scenarios do not cover of the blocking API, against a real broker."""

import multiprocessing
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from conftest import DEADLINE, wait_for
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import courant
from courant.otel import OpenTelemetry
from courant.testing import Broker


def test_threads_share_a_client_and_a_publisher(app: courant.Client, queue: str) -> None:
    handled: list[int] = []
    app.start_worker(queue, handled.append, concurrency=4, buffer=50)
    with app.publisher(queue_size=8, connections=2) as publisher, ThreadPoolExecutor(8) as pool:
        confirms = list(pool.map(lambda number: app.publish(queue, number), range(64)))
        list(pool.map(lambda number: publisher.publish(queue, number), range(64, 300)))
    assert len({confirm.id for confirm in confirms}) == 64
    wait_for(lambda: len(handled) >= 300)
    assert sorted(handled) == list(range(300))


@pytest.mark.parametrize(
    "options",
    [{"ttl": 0}, {"headers": {"": 1}}, {"headers": dict.fromkeys(map(str, range(257)))}],
)
def test_an_invalid_message_does_not_fail_its_batch(
    app: courant.Client, queue: str, options: dict[str, Any]
) -> None:
    with app.publisher() as publisher:
        publisher.publish(queue, "valid")
        with pytest.raises(courant.ConfigError):
            publisher.publish(queue, "invalid", **options)
    assert publisher.confirmed == 1


def test_a_forked_child_has_its_own_connections(app: courant.Client, queue: str) -> None:
    publisher = app.publisher()
    publisher.publish(queue, "queued before the fork")

    def child() -> None:
        app.publish(queue, "direct")
        publisher.publish(queue, "queued")
        app.close()

    process = multiprocessing.get_context("fork").Process(target=child)
    process.start()
    process.join(DEADLINE)
    assert process.exitcode == 0
    publisher.flush()
    assert app.stats(queue).ready == 3


def test_a_publisher_is_flushed_at_exit(broker: Broker, app: courant.Client, queue: str) -> None:
    program = f"import courant; courant.connect({broker.url!r}).publisher().publish({queue!r}, 1)"
    source = Path(courant.__file__).parent.parent
    subprocess.run([sys.executable, "-c", program], cwd=source, check=True, timeout=DEADLINE)
    assert app.stats(queue).ready == 1


def test_closing_a_publisher_reports_what_it_could_not_send() -> None:
    failed: list[object] = []
    with Broker() as broker, courant.connect(broker.url) as app:
        broker.kill()
        publisher = app.publisher(on_error=lambda _error, _to, message: failed.append(message.data))
        publisher.publish("queue:a", "stranded")
        with pytest.raises(courant.TimedOutError):
            publisher.close(timeout=0.1)
        assert failed == ["stranded"]
        with pytest.raises(courant.ClosedError):
            publisher.publish("queue:a", "late")
        broker.start()
        assert app.list() == []


def test_a_transaction_acks_and_publishes(broker: Broker, app: courant.Client, queue: str) -> None:
    app.declare(f"{queue}.next")
    app.configure(queue, retry_delay=0.001)

    def forward(number: int, message: courant.Message) -> None:
        with app.transaction(ack=message) as transaction:
            transaction.publish(f"{queue}.{'missing' if message.attempt == 1 else 'next'}", number)
        raise RuntimeError("too late to fail the message")

    app.publish(queue, 1)
    with app.start_worker(queue, forward):
        broker.drain(queue)
    assert app.stats(f"{queue}.next").ready == 1
    assert not any(app.stats(queue).removed.values())


def test_a_payload_of_the_wrong_type_is_dead_lettered(app: courant.Client, queue: str) -> None:
    def handler(_: list[int]) -> None: ...

    app.declare(f"{queue}/dead")
    app.publish(queue, ["one"])
    with app.start_worker(queue, handler):
        wait_for(lambda: "must be int" in str(app.list("messages", f"{queue}/dead")))
    assert app.redrive(f"{queue}/dead") == 1
    wait_for(lambda: app.stats(queue).ready == 1)


def test_run_raises_when_the_queue_is_deleted(app: courant.Client, queue: str) -> None:
    app.worker(queue)(lambda _: app.delete(queue))
    app.publish(queue, "go")
    with pytest.raises(courant.SubscriptionEndedError, match="queue_deleted"):
        app.run()


def test_a_started_worker_logs_that_its_queue_was_deleted(
    app: courant.Client, queue: str, caplog: pytest.LogCaptureFixture
) -> None:
    with app.start_worker(queue, lambda _: app.delete(queue)):
        app.publish(queue, "go")
        wait_for(lambda: "is stopping" in caplog.text and "queue_deleted" in caplog.text)


def test_a_shutdown_abandons_a_stuck_handler(app: courant.Client, queue: str) -> None:
    release = threading.Event()

    @app.worker(queue, grace=0)
    def stuck(_: str) -> None:
        app.stop()
        release.wait(DEADLINE)

    app.publish(queue, "job")
    app.run()
    wait_for(lambda: app.stats(queue).ready == 1)
    release.set()


def test_an_async_handler_is_not_silently_acked(app: courant.Client, queue: str) -> None:
    async def handler(_: object) -> None: ...

    with pytest.raises(courant.ConfigError, match=r"courant\.aio"):
        app.start_worker(queue, handler)
    app.configure(queue, retry_delay=timedelta(hours=1))
    app.publish(queue, "job")
    app.start_worker(queue, lambda data: handler([data]))
    wait_for(lambda: app.stats(queue).delayed == 1)


def test_exchanges_and_a_bounded_live_subscription(app: courant.Client, queue: str) -> None:
    app.declare("exchange:logs", type="topic")
    app.bind("exchange:logs", queue, key="app.*")
    assert courant.ExchangeStats("logs", "topic", 1) in app.list("exchanges")
    assert app.list("bindings", "exchange:logs") == [
        courant.Binding("logs", queue, {"key": "app.*"})
    ]
    with app.subscribe("exchange:logs", key="#", buffer=2) as live:
        assert [app.publish("exchange:logs", n, key="app.web").queues for n in range(3)] == [1] * 3
        wait_for(lambda: live.dropped == 1)
        assert live.get().key == "app.web"
    assert [message.data for message in live] == [2]
    app.unbind("exchange:logs", queue, key="app.*")
    assert app.publish("exchange:logs", b"", key="app.web").queues == 0


def test_a_custom_codec_and_spans(broker: Broker, queue: str) -> None:
    class Csv:
        def encode(self, value: Any) -> bytes:
            return ",".join(value).encode()

        def decode(self, payload: bytes) -> list[str]:
            return payload.decode().split(",")

    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    tracer = OpenTelemetry(provider)
    with courant.connect(broker.url, codecs={"text/csv": Csv()}, tracer=tracer) as app:
        app.start_worker(queue, lambda row, message: app.reply(message, row[::-1]))
        assert app.request(queue, ["a", "b"], content_type="text/csv").data == ["b", "a"]
    request, reply, handler = exporter.get_finished_spans()
    assert handler.name == f"process {queue}"
    assert handler.parent
    assert reply.parent
    assert handler.parent.span_id == request.context.span_id
    assert reply.parent.span_id == handler.context.span_id


def test_close_ends_the_threads_and_the_waiting_calls(broker: Broker, queue: str) -> None:
    before = set(threading.enumerate())
    with ThreadPoolExecutor(1) as pool, courant.connect(broker.url) as app:
        app.publisher().publish(queue, 1)
        request = pool.submit(app.request, queue, 2)
        wait_for(lambda: app.stats(queue).ready == 2)
        app.start_worker(queue, lambda _: None, concurrency=3)
    assert isinstance(request.exception(), courant.ClosedError)
    wait_for(lambda: set(threading.enumerate()) <= before)
