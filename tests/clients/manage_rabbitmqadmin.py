"""Manages a broker with an unmodified rabbitmqadmin.

Arguments: the port of the HTTP listener, and the path of rabbitmqadmin.
"""

import json
import subprocess
import sys
import tempfile
from typing import Any

PORT, PROGRAM = sys.argv[1:]


def admin(line: str, *more: str) -> str:
    command = [sys.executable, PROGRAM, "--host=127.0.0.1", f"--port={PORT}", "--vhost=shop"]
    return subprocess.check_output([*command, *line.split(), *more], text=True)


def rows(line: str) -> Any:
    return json.loads(admin(f"--format=raw_json {line}"))


def topology() -> list[Any]:
    return [
        rows("list queues name type durable arguments policy"),
        rows("list exchanges name type durable"),
        rows("list bindings"),
        rows("list policies"),
    ]


def main() -> None:
    admin("declare vhost name=shop")
    empty = topology()
    admin("declare exchange name=events type=topic")
    admin("declare queue name=orders queue_type=quorum", 'arguments={"x-max-length":10}')
    admin("declare binding source=events destination=orders routing_key=order.#")
    admin("declare policy name=day pattern=^orders", 'definition={"message-ttl":86400000}')
    declared = topology()
    assert declared[0][0]["type"] == "quorum" and declared[0][0]["policy"] == "day", declared

    for payload in ["a", "b", "c"]:
        output = admin(f"publish exchange=events routing_key=order.new payload={payload}")
        assert output.strip() == "Message published", output
    assert "NOT routed" in admin("publish exchange=events routing_key=other payload=x")
    assert rows("get queue=orders ackmode=ack_requeue_false")[0]["payload"] == "a"
    assert [it["payload"] for it in rows("get queue=orders count=5")] == ["b", "c"]
    assert rows("list queues messages") == [{"messages": 2}]
    admin("purge queue name=orders")
    assert rows("get queue=orders") == []

    lists = "connections channels consumers users vhosts permissions nodes parameters"
    for name in [*lists.split(), "operator_policies", "vhost_limits"]:
        admin(f"list {name}")
    assert "rabbitmq_version" in admin("show overview")

    with tempfile.NamedTemporaryFile() as file:
        admin("export", file.name)
        binding = "source=events destination_type=queue destination=orders"
        admin(f"delete binding {binding} properties_key=order.%23")
        admin("delete queue name=orders")
        admin("delete exchange name=events")
        admin("delete policy name=day")
        assert topology() == empty
        admin("import", file.name)
    assert topology() == declared


if __name__ == "__main__":
    main()
