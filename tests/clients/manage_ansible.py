"""Manages a virtual host, a user and its permissions with Ansible's community.rabbitmq.

Arguments: the path of the binary, and the directory with Ansible's programs.
"""

import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import pika.exceptions

import single
from single import Broker

BINARY, PROGRAMS = sys.argv[1:]
PASSWORD = "the password of app"


def play(broker: Broker, pattern: str, state: str = "present") -> int:
    """Runs the playbook, and returns the number of tasks that changed something."""
    variables = {
        "ansible_python_interpreter": f"{PROGRAMS}/python",
        "http_port": str(broker.ports["http"]),
        "admin": single.ADMIN,
        "admin_password": single.PASSWORD,
        "password": PASSWORD,
        "pattern": pattern,
        "state": state,
    }
    playbook = str(Path(__file__).with_suffix(".yml"))
    command = [f"{PROGRAMS}/ansible-playbook", "-i", "localhost,", "-e", json.dumps(variables)]
    with tempfile.TemporaryDirectory() as home:
        env = {"LC_ALL": "C.UTF-8", "NO_PROXY": "127.0.0.1", "ANSIBLE_HOME": home}
        result = subprocess.run(
            [*command, playbook],
            env=os.environ | env | {"ANSIBLE_REMOTE_TEMP": home},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=False,
            text=True,
        )
    changed = re.search(r"changed=(\d+)", result.stdout)
    assert result.returncode == 0 and changed, result.stdout + result.stderr
    return int(changed[1])


def can_use(broker: Broker, queue: str) -> bool:
    with broker.pika("app", PASSWORD, "shop") as connection:
        channel = connection.channel()
        try:
            channel.queue_declare(queue, durable=True)
        except pika.exceptions.ChannelClosedByBroker as error:
            assert error.reply_code == 403, error
            return False
        channel.confirm_delivery()
        channel.basic_publish("", queue, b"job")
        return bool(channel.basic_get(queue, auto_ack=True)[2] == b"job")


def main() -> None:
    with single.running(BINARY) as broker:
        assert play(broker, r"^orders\..*") == 2
        assert play(broker, r"^orders\..*") == 0
        assert can_use(broker, "orders.new") and not can_use(broker, "invoices")

        broker.restart()
        assert play(broker, r"^orders\..*") == 0
        assert play(broker, "^(orders|invoices)") == 1
        assert can_use(broker, "invoices")

        assert play(broker, ".*", "absent") == 1
        with contextlib.suppress(pika.exceptions.ProbableAuthenticationError):
            broker.pika("app", PASSWORD, "shop")
            raise AssertionError("the deleted user can log in")
    print("Ansible: a second run changes nothing", file=sys.stderr)


if __name__ == "__main__":
    main()
