"""Installs the package from a wheel and from a git URL, and runs the README's programs."""

import os
import re
import shutil
import subprocess
import sys
import threading
import venv
from pathlib import Path

PACKAGE = Path(__file__).resolve().parent.parent
PROJECT = Path(os.environ["PROJECT"])
README = (PACKAGE / "README.md").read_text()
PYTHON = PROJECT / "venv/bin/python"


def run(*command: str | Path) -> None:
    subprocess.run(command, cwd=PROJECT, check=True, timeout=120)


def pip(*arguments: str | Path) -> None:
    run(sys.executable, "-m", "pip", "--quiet", *arguments)


def install() -> None:
    """Builds the wheel from a git URL, as pip does to install one, and installs only that wheel."""
    repository = PROJECT / "repository"
    shutil.copytree(
        PACKAGE, repository / "sdk/python", ignore=shutil.ignore_patterns("__pycache__")
    )
    git = ("git", "-C", repository, "-c", "user.name=test", "-c", "user.email=test@example.com")
    run(*git, "init", "--quiet")
    run(*git, "add", ".")
    run(*git, "commit", "--quiet", "--no-verify", "--no-gpg-sign", "--message", "test")
    requirement = re.findall(r'^pip install "(.+)"$', README, re.MULTILINE)[0]
    pip("wheel", "--no-build-isolation", requirement.replace("URL", repository.as_uri()))
    shutil.rmtree(repository)
    venv.create(PROJECT / "venv", symlinks=True)
    pip("--python", PYTHON, "install", "--no-index", *PROJECT.glob("courant_client-*.whl"))
    assert list(PROJECT.glob("venv/lib/*/site-packages/courant/py.typed"))


def block(page: str, language: str) -> str:
    return page.split(f"```{language}\n")[1].split("```", maxsplit=1)[0]


def check_worker(name: str, expected: str) -> None:
    run(PYTHON, "publish.py")
    with subprocess.Popen(
        [PYTHON, "-u", name], cwd=PROJECT, stdout=subprocess.PIPE, text=True
    ) as worker:
        watchdog = threading.Timer(60, worker.kill)
        watchdog.start()
        assert worker.stdout
        printed = worker.stdout.readline()
        worker.terminate()
        status = worker.wait()
        watchdog.cancel()
    assert (printed, status) == (expected, 0), f"{name} printed {printed!r} and exited {status}"


def main() -> None:
    install()
    programs = re.findall(r"as\s`(\w+\.py)`:\n\n```python\n(.*?)```", README, re.DOTALL)
    assert len(programs) == README.count("```python"), "each example needs a file name"
    for name, source in programs:
        (PROJECT / name).write_text(source)
    check_worker("worker.py", block(README, "text"))
    check_worker("worker_async.py", block(README, "text"))
    (PROJECT / "front_page.py").write_text(
        block((PACKAGE / "../../README.md").read_text(), "python")
    )
    (PROJECT / "publish.py").write_text(
        "import courant; courant.connect().publish('queue:orders', b'hello')"
    )
    check_worker("front_page.py", "shipping hello\n")
    run(PYTHON, "publish_many.py")
    run(PYTHON, "-c", "import test_orders; test_orders.test_an_order_is_handled()")


if __name__ == "__main__":
    main()
