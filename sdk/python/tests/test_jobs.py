"""Job status, cancel and results, beyond the shared scenarios."""

import asyncio
import json
import math
import os
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import pytest
from conftest import DEADLINE, wait_for

import courant
import courant.aio
from courant._core import jobs
from courant._core.calls import Call, Flow, advance
from courant._core.session import Session
from courant._core.wire import Command
from courant.testing import Broker

DAY_MS = 86_400_000


def echo(app: courant.Client, queue: str) -> courant.Worker:
    return app.start_worker(queue, lambda data, message: app.complete(message, data))


def test_the_status_describes_a_dead_letter(app: courant.Client, queue: str) -> None:
    def reject(_: str) -> None:
        raise courant.Reject("no address")

    id, name = app.publish(queue, "job").id, queue.removeprefix("queue:")
    with app.start_worker(queue, reject), pytest.raises(courant.NoResultError) as raised:
        app.result(id)
    assert str(raised.value) == f"job {id} has no result: it was dead-lettered"
    status = raised.value.status
    assert [(each.queue, each.first_id) for each in status.copies] == [(f"{name}/dead", id)]
    event = status.events[0]
    assert (event.event, event.queue, event.reason) == ("failed", name, "no address")
    assert status.since <= event.time


def test_a_queue_selects_one_copy(app: courant.Client) -> None:
    app.declare("topic:copies")
    for name in "ab":
        app.declare("topic:copies", subscriber=name)
    due = datetime.fromtimestamp(int(datetime.now().timestamp()) + 3600, timezone.utc)
    id = app.publish("topic:copies", "job", deliver_at=due).id
    assert app.cancel(id, "queue:copies/a")
    assert app.job_status(id, "queue:copies/a").state == "canceled"
    (copy,) = app.job_status(id).copies
    assert (copy.queue, copy.state, copy.until) == ("copies/b", "delayed", due)


def test_results_keep_their_types(app: courant.Client, queue: str) -> None:
    with echo(app, queue):
        for value in (None, "é", b"", {"a": [1]}, b"\xff" * (1 << 20)):
            assert app.result(app.publish(queue, value).id).data == value


def test_misuse_of_complete_is_an_error(app: courant.Client, queue: str) -> None:
    errors: list[str] = []

    def handle(message: courant.Message) -> None:
        for value in (bytes((1 << 20) + 1), "first", "second"):
            try:
                app.complete(message, value)
            except courant.ConfigError as error:
                errors.append(str(error))

    with app.start_worker(queue, handle):
        assert app.result(app.publish(queue, "job").id).data == "first"
    assert "1,048,577 bytes" in errors[0]
    assert "already acked" in errors[1]
    with pytest.raises(courant.ConfigError, match="must come from the worker"):
        app.complete(courant.Message("job"), 1)


def test_a_result_can_have_an_infinite_header(app: courant.Client, queue: str) -> None:
    with pytest.raises(courant.NoResultError, match="consume permission"):
        app.result("1234")
    app.declare(f"{queue}/results")
    id, headers = app.publish(queue, "job").id, {"limit": -math.inf}

    def handle(message: courant.Message) -> None:
        with app.transaction(ack=message) as transaction:
            transaction.publish(f"{queue}/results", 1, correlation_id=id, headers=headers)

    with app.start_worker(queue, handle):
        assert app.result(id).headers == headers


@pytest.mark.parametrize("is_during_complete", [False, True])
def test_a_canceled_job_cannot_complete(
    app: courant.Client, queue: str, is_during_complete: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    app.declare(f"{queue}/results")
    id, stopped = app.publish(queue, "job").id, threading.Event()

    def cancel(session: Session, *_: object) -> Flow[None]:
        yield from jobs.cancel(session, id, None)

    def handle(message: courant.Message) -> None:
        if is_during_complete:
            monkeypatch.setattr(jobs, "_declare", cancel)
        else:
            app.cancel(id)
        with pytest.raises(courant.HandlerCancelledError):
            app.complete(message, 1)
        stopped.set()

    with app.start_worker(queue, handle):
        assert stopped.wait(DEADLINE)
    with pytest.raises(courant.NoResultError, match="it was canceled"):
        app.result(id)


@pytest.mark.parametrize("is_applied", [True, False])
def test_a_second_complete_remembers_a_commit_that_timed_out(
    app: courant.Client, queue: str, is_applied: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    id, request = app.publish(queue, "job").id, Session.request
    unknown: list[bool] = []

    def time_out(session: Session, command: Command, *args: Any, **options: Any) -> Call:
        if command != Command.COMMIT or unknown:
            return request(session, command, *args, **options)
        if is_applied:
            request(session, command, *args, **options)
        call = Call("response")
        call.was_sent = True
        call.time_out(0, "")
        return call

    def handle(message: courant.Message) -> None:
        for value in ["again"] if unknown else ["first", "second"]:
            try:
                app.complete(message, value)
            except courant.CourantError as error:
                unknown.append(error.outcome_unknown)
            if is_applied:
                app.result(id)

    monkeypatch.setattr(Session, "request", time_out)
    with app.start_worker(queue, handle, lease=3):
        assert app.result(id).data == ("first" if is_applied else "again")
    assert unknown == ([True] if is_applied else [True, True])


def test_result_polls_take_turns(app: courant.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    polls: dict[str, Call] = {}

    def hold(_: Command, body: bytes, **__: Any) -> Call:
        return polls.setdefault(json.loads(body)["id"], Call("response"))

    with monkeypatch.context() as patch:
        patch.setattr(app._session, "request", hold)
        flows = {id: jobs.result(app._session, id, 1) for id in "abcdefgh"}
        calls = {id: advance(flow, None) for id, flow in flows.items()}
        for id in "ae":
            calls[id].time_out(1, "")
            with pytest.raises(courant.TimedOutError):
                advance(flows[id], calls[id])
        assert "".join(polls) == "abcd"
        assert not calls["f"].is_done
        polls["a"].finish(b"{}")
        flows["f"].close()
        for id in "hg":
            advance(flows[id], calls[id])
        assert "".join(polls) == "abcdg"


def test_a_handler_continues_after_complete(
    broker: Broker, queue: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async def handle(message: courant.Message) -> None:
            await app.complete(message, [1], content_type=courant.MSGPACK)
            await asyncio.sleep(1.2)
            finished.set()

        finished = asyncio.Event()
        async with courant.aio.connect(broker.url) as app:
            await app.start_worker(queue, handle, lease=3)
            result = await app.result((await app.publish(queue, "job")).id)
            assert (result.content_type, result.data) == (courant.MSGPACK, [1])
            await asyncio.wait_for(finished.wait(), DEADLINE)

    asyncio.run(main())
    assert [each.message for each in caplog.records if each.name == "courant"] == []


@pytest.mark.parametrize("declare", [False, True])
def test_a_missing_results_queue_gets_a_ttl(broker: Broker, queue: str, declare: bool) -> None:
    results = f"{queue}/results"
    with courant.connect(broker.url, declare=declare) as app, echo(app, queue):
        app.declare(results, message_ttl=600)
        for ttl in (600_000, DAY_MS):
            assert app.result(app.publish(queue, ttl).id).data == ttl
            assert app.stats(results).settings["message_ttl"] == ttl
            app.delete(results)


def test_a_result_outlasts_a_restart_and_needs_no_configure_permission(tmp_path: Path) -> None:
    command = [os.environ.get("COURANT_BIN", "courant"), "user", "token"]
    lines = subprocess.check_output(command, text=True).splitlines()
    token, hashed = (line.split()[-1] for line in lines)
    config = tmp_path / "courant.toml"
    template = (
        "[native]\nauto_declare = true\n"
        "[[users]]\nname = 'app'\ntoken_hashes = ['{}']\nroles = ['{}']\n"
        "[[roles]]\nname = 'jobs'\nnamespace = '/'\nconsume = ['#']\npublish = ['#']\n"
    )
    config.write_text(template.format(hashed, "admin"))
    with Broker("--config", str(config)) as broker, courant.connect(broker.url, token=token) as app:
        id = app.publish("queue:q", "deleted").id
        with echo(app, "queue:q"):
            app.result(id)
            app.delete("queue:q/results")
            id = app.publish("queue:q", "before").id
            app.result(id)
        assert app.stats("queue:q/results").settings["message_ttl"] == DAY_MS
        config.write_text(template.format(hashed, "jobs"))
        broker.kill()
        broker.start()
        assert app.result(id).data == "before"
        with echo(app, "queue:q"):
            assert app.result(app.publish("queue:q", "after").id).data == "after"


def test_closing_the_client_ends_the_wait(app: courant.Client, queue: str) -> None:
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(app.result, app.publish(queue, "job").id, 2 * DEADLINE)
        wait_for(lambda: app._session._sleepers)
        app.close()
        assert isinstance(waiting.exception(DEADLINE), courant.ClosedError)


def test_a_result_follows_the_job_that_its_key_had(app: courant.Client, queue: str) -> None:
    id = app.publish(queue, "old", dedup=queue).id
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(app.result, f"key:{queue}", DEADLINE)
        wait_for(lambda: app._session._sleepers)
        app.cancel(id)
        app.publish(queue, "new", dedup=queue)
        with pytest.raises(courant.NoResultError, match=f"job key:{queue} .* canceled"):
            waiting.result()
