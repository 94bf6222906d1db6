"""Messages of `mosquitto_pub` to `mosquitto_sub`, whatever happens to the broker.

None is missing, and with quality 2 none comes twice.
"""

from __future__ import annotations

import subprocess
import sys
import time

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


if __name__ == "__main__":
    main(int(sys.argv[1]), 1)
    main(int(sys.argv[1]), 2)
