"""Follows docs/getting-started/amqp-worker.md against a new broker, once for each language.

Usage: first_worker.py COURANT PAGE. The programs, the commands and the expected output all come
from the page. Only the port is replaced.
"""

import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

COURANT, PAGE = sys.argv[1], Path(sys.argv[2]).read_text()
LANGUAGES = ["Python", "Node.js", "Go"]
PROGRAMS = {"courant": COURANT, "python": sys.executable}
# Go takes the client library from Debian's package instead of downloading a module.
GO_ENV = {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode"}
TIMEOUT = 60


def section(title: str) -> str:
    return PAGE.split(f"\n## {title}\n")[1].split("\n## ")[0]


def blocks(text: str, language: str) -> list[str]:
    found: list[str] = re.findall(rf"^```{language}\n(.*?)^```", text, re.DOTALL | re.MULTILINE)
    assert found, f"the section has no {language} block"
    return found


def masked(output: str) -> list[list[str]]:
    """Returns the words of each line, without times and message IDs."""
    output = re.sub(r"\d{4}-\d\d-\d\dT[\d:.]+Z|\b\w+000\w{3}\b", "*", output)
    return [line.split() for line in output.splitlines()]


def kill(process: "subprocess.Popen[str]") -> None:
    """Kills a command's process group, which includes the program that `go run` starts."""
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)


class Shell:
    """Runs the page's commands in a directory."""

    def __init__(self, directory: str) -> None:
        self.directory = directory
        inherited = {k: v for k, v in os.environ.items() if not k.startswith("COURANT_")}
        self.env = inherited | {"PYTHONUNBUFFERED": "1", "COURANT_ADDR": "127.0.0.1:0"}
        self.env |= GO_ENV | {"GOTMPDIR": directory}

    @contextlib.contextmanager
    def start(self, line: str) -> Iterator["subprocess.Popen[str]"]:
        """Starts a command, which is killed at the end of the block or after the timeout."""
        program, *arguments = shlex.split(line)
        command = [PROGRAMS.get(program, program), *arguments]
        with subprocess.Popen(
            command,
            cwd=self.directory,
            env=self.env,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        ) as process:
            watchdog = threading.Timer(TIMEOUT, kill, [process])
            watchdog.start()
            try:
                yield process
            finally:
                watchdog.cancel()
                kill(process)

    def run(self, line: str) -> str:
        with self.start(line) as process:
            output = process.communicate()[0]
            assert process.returncode == 0, f"{line} exited with {process.returncode}"
            return output


def read_line(process: "subprocess.Popen[str]") -> str:
    assert process.stdout
    line: str = process.stdout.readline()
    assert line, f"{process.args!r} ended early"
    return line


def ready_port(broker: "subprocess.Popen[str]", protocol: str) -> str:
    while not (ready := re.match(rf"{protocol} \w+ ready on [\d.]+:(\d+)", read_line(broker))):
        pass
    return ready[1]


def save_programs(text: str, directory: str, port: str) -> None:
    programs = re.findall(r"^Save the \w+ as `(.+?)`.*?^```\w+\n(.*?)^```", text, re.S | re.M)
    assert len(programs) == 2, "expected a publisher and a worker"
    for name, source in programs:
        assert source.count("5672") == 1, f"{name} must name the port, so that it can be replaced"
        path = Path(directory, name)
        path.parent.mkdir(exist_ok=True)
        path.write_text(source.replace("5672", port))


def lint_go(shell: Shell) -> None:
    unformatted = shell.run("gofmt -l .")
    assert not unformatted, f"gofmt would change:\n{unformatted}"
    shell.run("go vet ./...")


def follow(language: str, shell: Shell) -> None:
    for line in "".join(blocks(section("Create the queue"), "sh")).splitlines():
        shell.run(line)
    publish, work = "".join(blocks(section(language), "sh")).splitlines()
    shell.run(publish)
    result = section("Check the result")
    expected = blocks(result, "text")[0].splitlines(keepends=True)
    with shell.start(work) as worker:
        printed = [read_line(worker) for _ in expected]
        assert printed == expected, printed
        # The worker prints its last line before it sends the nack.
        while "max-attempts" not in shell.run("courant dlq ls queue:emails"):
            assert worker.poll() is None, "the last job was not dead-lettered"
    for block in blocks(result, "console"):
        command, shown = block.removeprefix("$ ").split("\n", 1)
        output = shell.run(command)
        assert masked(output) == masked(shown), f"{command} printed:\n{output}"


def main() -> None:
    titles = re.findall(r"^## (.+)", PAGE, re.MULTILINE)
    with_programs = [title for title in titles if "\nSave the " in section(title)]
    assert with_programs == LANGUAGES, f"add the new language to this test: {with_programs}"
    serve = "courant serve --log error --native 127.0.0.1:0 --amqp 127.0.0.1:0"
    for language in LANGUAGES:
        # Node.js looks for node_modules in the parents of this directory.
        with tempfile.TemporaryDirectory(dir=Path(__file__).parent) as directory:
            shell = Shell(directory)
            with shell.start(f"{serve} --mqtt off --http off") as broker:
                shell.env["COURANT_ADDR"] = f"127.0.0.1:{ready_port(broker, 'native')}"
                save_programs(section(language), directory, ready_port(broker, "amqp"))
                if language == "Go":
                    lint_go(shell)
                follow(language, shell)
        print(f"amqp-worker.md works with {language}", file=sys.stderr)


if __name__ == "__main__":
    main()
