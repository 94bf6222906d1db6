"""Messages of `mosquitto_pub` to `mosquitto_sub`, whatever happens to the broker.

No message is missing, and at QoS 2 none arrives twice. A Mosquitto bridge with default settings
forwards messages in both directions.
"""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

COUNT = 1000
WITHIN = 60


def main(port: int, qos: int) -> None:
    """Sends a line for each number, and reads them."""
    common = ["-h", "127.0.0.1", "-p", str(port), "-t", f"lines/{qos}", "-q", str(qos), "-c"]
    subscribe = ["mosquitto_sub", *common, "-i", f"lines-{qos}"]
    # It leaves a session behind.
    subprocess.run([*subscribe, "-E"], check=True, timeout=WITHIN)
    command = ["mosquitto_pub", *common, "-l", "-i", f"pub-{qos}"]
    publisher = subprocess.Popen(command, stdin=subprocess.PIPE, text=True)
    assert publisher.stdin
    subscriber = subprocess.Popen(subscribe, stdout=subprocess.PIPE, text=True)
    assert subscriber.stdout
    for number in range(COUNT):
        print(number, file=publisher.stdin, flush=True)
        if number == COUNT // 2:
            print("half", flush=True)
        time.sleep(0.001)
    heard: list[int] = []
    while len(set(heard)) < COUNT:
        heard.append(int(subscriber.stdout.readline() or sys.exit("it hears no more")))
    assert qos < 2 or len(heard) == COUNT, f"{len(heard) - COUNT} came twice"
    publisher.stdin.close()
    publisher.wait(WITHIN)
    subscriber.terminate()
    subscriber.wait(WITHIN)


def client(name: str, port: int, *arguments: str) -> str:
    """Runs `mosquitto_pub` or `mosquitto_sub`, and returns its output."""
    command = [f"mosquitto_{name}", "-h", "127.0.0.1", "-p", str(port), *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=WITHIN).stdout


def forward(source: int, target: int, topic: str) -> None:
    """Checks that a retained message crosses the bridge once, and is retained on the other side."""
    sides = [(port, ["-t", topic, "-q", "1", "-c", "-i", topic]) for port in (source, target)]
    for port, session in sides:
        client("sub", port, *session, "-E")
    client("pub", source, "-t", topic, "-q", "1", "-r", "-m", "x")
    for port in (target, source):
        assert client("sub", port, "-t", topic, "-C", "1", "-W", "10") == "x\n", f"{topic} is lost"
    for port, session in sides:
        flags = client("sub", port, *session, "-W", "1", "-F", "%r").split()
        assert sorted(flags) == ["0", "1"], f"{topic} has these retain flags: {flags}"


def bridge(port: int) -> None:
    """Starts a Mosquitto that bridges to the broker."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", int(os.environ.get("MOSQUITTO_PORT", "0"))))
        own = probe.getsockname()[1]
    program = shutil.which("mosquitto", path=f"{os.environ['PATH']}:/usr/sbin")
    assert program, "mosquitto is not installed"
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "mosquitto.conf")
        path.write_text(
            f"listener {own} 127.0.0.1\nallow_anonymous true\n"
            f"connection edge\naddress 127.0.0.1:{port}\ntopic bridged/# both 1\n"
        )
        mosquitto = subprocess.Popen([program, "-c", path], stderr=subprocess.DEVNULL)
        try:
            state = client("sub", port, "-t", "$SYS/broker/connection/+/state", "-C", "1")
            assert state == "1\n", f"the bridge's state is {state!r}"
            forward(own, port, "bridged/up")
            forward(port, own, "bridged/down")
        finally:
            mosquitto.terminate()
            mosquitto.wait(WITHIN)


if __name__ == "__main__":
    main(int(sys.argv[1]), 1)
    main(int(sys.argv[1]), 2)
    bridge(int(sys.argv[1]))
