"""Runs a worker's handlers on threads."""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable

from .._core import django_db, outputs
from .._core.base import CLEANUP_SECONDS
from .._core.consumer import Consumer, runs_in_child
from .._core.handlers import check_result
from .._core.publishing import handled
from ..errors import ConfigError, Reject
from ..message import Message
from .link import Link


class Worker:
    """A running worker, with its own connection and `concurrency` threads."""

    def __init__(self, consumer: Consumer, on_end: Callable[[Worker], object]) -> None:
        self._consumer, self._on_end = consumer, on_end
        self._link = Link(consumer.session)
        self._changed = threading.Condition(self._link.lock)
        self._ended, self._pid = threading.Event(), os.getpid()
        consumer.on_change = self._dispatch

    def _start(self, timeout: float) -> None:
        threading.Thread(target=self._supervise, name="courant-worker", daemon=True).start()
        try:
            for _ in range(self._consumer.spec.concurrency):
                threading.Thread(target=self._handle, name="courant-handler", daemon=True).start()
            self._link.run(self._consumer.started(), timeout)
        except BaseException:
            self._begin_stop()
            raise

    def stop(self) -> None:
        """Shuts the worker down within its `grace`, and returns when it has stopped.

        A handler can call this too, in which case it returns at once.
        """
        message = handled.get()
        if message and runs_in_child(message) and self._pid != os.getpid():
            raise ConfigError(
                "cannot stop a worker from the handler of a worker with processes, because the "
                "handler runs in another process: call the client's stop() instead"
            )
        self._begin_stop()
        if not message or message._consumer is not self._consumer:
            self._ended.wait()

    def wait(self) -> None:
        """Blocks until the worker has stopped, and raises the error that stopped it, if any."""
        self._ended.wait()
        if self._consumer.error:
            raise self._consumer.error

    def __enter__(self) -> Worker:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _begin_stop(self, *, cancel: bool = False) -> None:
        with self._link.lock:
            self._consumer.stop()
            if cancel:
                self._consumer.cancel_running()

    def _dispatch(self) -> None:
        consumer = self._consumer
        self._changed.notify(
            consumer.spec.concurrency if consumer.is_stopping else len(consumer.waiting)
        )

    def _supervise(self) -> None:
        consumer, link = self._consumer, self._link
        try:
            link.run(consumer.stopping(), None)
            link.run(consumer.grace_period(), consumer.spec.grace)
            link.run(consumer.cleanup_period(), CLEANUP_SECONDS)
            link.close()
        finally:
            self._release()
            self._ended.set()
            self._on_end(self)

    def _release(self) -> None:
        """Ends the worker's processes, if it has any."""

    def _handle(self) -> None:
        consumer, lock = self._consumer, self._link.lock
        message: Message | None = None
        error: BaseException | None = None
        while True:
            with lock:
                if message is not None:
                    consumer.finish(message, error)
                while (message := consumer.take()) is None:
                    if consumer.is_stopping:
                        return
                    self._changed.wait()
            error = run_handler(consumer, message)


def run_handler(consumer: Consumer, message: Message) -> BaseException | None:
    """Runs one job on this thread, and logs and returns its exception."""
    handled.set(message)
    error: BaseException | None = None
    if django_db.MODULE in sys.modules:
        django_db.close_connections(old=True, broken=True)
    try:
        if consumer.tracer is None:
            result = consumer.spec.invoke(message)
        else:
            with consumer.tracer.handling(consumer.spec.source, message):
                result = consumer.spec.invoke(message)
        if result is not None:
            check_result(result)
        if message._outputs:
            outputs.wait(message, is_final=True)
    except Reject as reject:
        error = reject
        try:
            outputs.wait(message, is_final=True)
        except BaseException as raised:
            error = outputs.instead_of_reject(message, reject, raised)
    except BaseException as raised:
        error = raised
    outputs.close(message)
    if error is not None:
        consumer.log_failure(message, error)
    if django_db.MODULE in sys.modules:
        django_db.close_connections(old=True, broken=False)
    return error
