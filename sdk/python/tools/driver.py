"""The blocking driver for the shared scenarios. See sdk/runner/README.md."""

import atexit
import json
import sys
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import courant
from driver_format import (
    Fields,
    action_for,
    confirm,
    connect_options,
    emit,
    end_action,
    failure,
    is_skipped,
    job_status,
    message_arguments,
    numbered,
    publisher_options,
    queue_settings,
    received,
    rejecting,
    timeout,
    totals,
    worker_options,
)

if TYPE_CHECKING:
    from courant.testing import Broker


def middleware(layer: Fields) -> courant.Middleware:
    def call(message: courant.Message, call_next: courant.CallNext) -> None:
        if not is_skipped(layer, message):
            with rejecting(layer):
                call_next(message)

    return call


class Driver:
    """Has one method for each `op`."""

    app: courant.Client
    buffered: courant.Publisher
    broker: "Broker"

    def connect(self, command: Fields) -> None:
        if "config" in command:
            self.app = courant.from_config(command["config"], **connect_options(command))
        else:
            self.app = courant.connect(command.get("url"), **connect_options(command))

    def publish(self, command: Fields) -> Fields:
        to, value, options = message_arguments(command)
        return confirm(self.app.publish(to, value, timeout=timeout(command), **options))

    def transaction(self, command: Fields) -> None:
        with self.app.transaction() as transaction:
            for to, value, options in map(message_arguments, command["messages"]):
                transaction.publish(to, value, **options)

    def request(self, command: Fields) -> Fields:
        to, value, options = message_arguments(command)
        return received(self.app.request(to, value, timeout=timeout(command), **options))

    def subscribe(self, command: Fields) -> Fields:
        with self.app.subscribe(command["to"]) as messages:
            emit(event="subscribed")
            return {"messages": [received(next(messages)) for _ in range(command["count"])]}

    def publisher(self, command: Fields) -> None:
        self.buffered = self.app.publisher(**publisher_options(command))

    def enqueue(self, command: Fields) -> Fields:
        full = 0
        for text, options in numbered(command):
            try:
                self.buffered.publish(command["to"], text, **options)
            except courant.PublisherFullError:
                full += 1
        return {"full": full}

    def flush(self, _: Fields) -> Fields:
        self.buffered.flush()
        return totals(self.buffered)

    def _handler(self, command: Fields) -> Callable[..., None]:
        def handle(_: Any, message: courant.Message) -> None:
            action = action_for(command, message)
            try:
                message.sleep(action.get("sleep_ms", 0) / 1000)
            except courant.HandlerCancelledError:
                emit(event="cancelled")
                raise
            time.sleep(action.get("block_ms", 0) / 1000)
            if "forward" in action:
                self.app.publish(action["forward"], "forwarded")
            if "result" in action:
                self.app.result(action["result"], 2)
            if to := action.get("enqueue") or action.get("detach"):
                self.app.publisher().publish(to, "enqueued")
            if "commit" in action:
                ack = None if "ackless" in action else message
                with self.app.transaction(ack=ack) as transaction:
                    transaction.publish(action["commit"], "committed")
            if "reply" in action:
                self.app.reply(message, action["reply"])
            if "complete" in action:
                self.app.complete(message, action["complete"], content_type=courant.JSON)
            end_action(action)

        return handle

    def work(self, command: Fields) -> None:
        layers = [middleware(layer) for layer in command.get("middleware", [])]
        register = self.app.worker(command["from"], middleware=layers, **worker_options(command))
        register(self._handler(command))
        self.app.run()

    def status(self, command: Fields) -> Fields:
        return job_status(self.app.job_status(command["id"]))

    def cancel(self, command: Fields) -> Fields:
        return {"canceled": self.app.cancel(command["id"])}

    def job_result(self, command: Fields) -> Fields:
        return received(self.app.result(command["id"], timeout(command)))

    def declare(self, command: Fields) -> None:
        self.app.declare(command["to"], **queue_settings(command))

    def bind(self, command: Fields) -> None:
        self.app.bind(command["from"], command["to"])

    def delete(self, command: Fields) -> None:
        self.app.delete(command["to"])

    def purge(self, command: Fields) -> Fields:
        return {"count": self.app.purge(command["to"])}

    def stats(self, command: Fields) -> Fields:
        stats = self.app.stats(command["to"])
        return {"ready": stats.ready, "unacked": stats.unacked}

    def list(self, _: Fields) -> Fields:
        return {"queues": [queue.name for queue in self.app.list()]}

    def explain(self, command: Fields) -> Fields:
        findings = self.app.explain(command["to"])
        return {"sentences": [finding.sentence for finding in findings]}

    def test_broker(self, _: Fields) -> None:  # noqa: PT019
        from courant.testing import Broker  # noqa: PLC0415 - It would slow down every start.

        self.broker = Broker()
        atexit.register(self.broker.close)
        self.app = courant.connect(self.broker.url)

    def test_jobs(self, command: Fields) -> Fields:
        jobs = self.broker.jobs(command["to"])
        return {"jobs": [{"data": job.data, "state": job.state} for job in jobs]}

    def test_advance(self, command: Fields) -> None:
        self.broker.advance(command["ms"] / 1000)

    def test_deliver_twice(self, _: Fields) -> None:  # noqa: PT019
        self.broker.deliver_twice()

    def test_run_all(self, command: Fields) -> Fields:
        try:
            return {"count": self.broker.run_all({command["from"]: self._handler(command)})}
        except RuntimeError as error:
            return {"raised": str(error)}

    def test_call(self, command: Fields) -> Fields:
        try:
            self.broker.call(self._handler(command), command["json"])
        except RuntimeError as error:
            return {"raised": str(error)}
        return {}


def main() -> None:
    driver = Driver()
    for line in sys.stdin:
        command = json.loads(line)
        try:
            emit(ok=getattr(driver, command["op"])(command) or {})
        except courant.CourantError as error:
            emit(error=failure(error))


if __name__ == "__main__":
    main()
