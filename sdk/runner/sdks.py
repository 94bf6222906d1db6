"""Reads each SDK's checks.json, and installs the toolchains that it lists."""

import asyncio
import json
import os
import shlex
import shutil
from collections.abc import Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatch
from pathlib import Path

from .process import CheckError, clean_environment, shell

SDK_DIRECTORY = Path(__file__).resolve().parent.parent
ROOT = SDK_DIRECTORY.parent


@dataclass
class DriverSpec:
    """An entry of `drivers`."""

    name: str
    sdk: "Sdk" = field(repr=False)
    run: str
    listener: str = "native"
    schemes: Sequence[str] = ("courant", "courants")
    parallel: int = 1000
    service: str = ""
    skip: dict[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        for pattern, reason in self.skip.items():
            if not reason.strip():
                raise CheckError(f"the driver {self.name} skips {pattern} without a reason")
        self.slots = asyncio.Semaphore(self.parallel)
        self.env = dict(self.sdk.env)

    def skip_reason(self, scenario: str) -> str | None:
        return next((why for glob, why in self.skip.items() if fnmatch(scenario, glob)), None)


class Sdk:
    """One directory with a checks.json."""

    def __init__(self, directory: Path, binary: Path) -> None:
        checks = json.loads((directory / "checks.json").read_text())
        self.name = directory.name
        self.directory = directory
        self.work = ROOT / "target/sdk" / self.name
        self.apt: list[str] = checks.pop("apt", [])
        self.conda: list[str] = checks.pop("conda", [])
        self.workers: list[str] = checks.pop("workers", [])
        self.commands: dict[str, list[str]] = {
            stage: checks.pop(stage, []) for stage in ("setup", "lint", "test", "package", "bench")
        }
        self.env = clean_environment()
        self.env.update(ROOT=str(ROOT), WORK=str(self.work), COURANT_BIN=str(binary))
        if self.conda:
            self.env["PATH"] = f"{self.work}/conda/bin{os.pathsep}{self.env['PATH']}"
        drivers = checks.pop("drivers", {})
        self.drivers = [DriverSpec(name, self, **entry) for name, entry in drivers.items()]
        if checks:
            raise CheckError(f"{directory}/checks.json has unknown keys: {', '.join(checks)}")

    async def install_conda(self) -> None:
        prefix, wanted = self.work / "conda", "\n".join(self.conda)
        stamp = prefix / "installed.txt"
        if not self.conda or (stamp.exists() and stamp.read_text() == wanted):
            return
        if not shutil.which("micromamba"):
            raise CheckError(f"install micromamba, which provides {', '.join(self.conda)}")
        shutil.rmtree(prefix, ignore_errors=True)
        create = "micromamba create -q -y --override-channels -c conda-forge -p"
        await shell(f"{create} {shlex.join([str(prefix), *self.conda])}", ROOT, self.env)
        stamp.write_text(wanted)


async def install_apt(packages: list[str]) -> None:
    """Installs the Debian packages that are missing, as root or with sudo."""
    if not packages:
        return
    env = clean_environment()
    query = "dpkg-query -W -f '${db:Status-Status} ${Package}\\n' " + shlex.join(packages)
    installed = (await shell(f"{query} 2>/dev/null || true", ROOT, env)).splitlines()
    missing = shlex.join(name for name in packages if f"installed {name}" not in installed)
    if not missing:
        return
    if not shutil.which("apt-get"):
        raise CheckError(f"this machine has no apt-get, which is needed to install {missing}")
    apt = "env DEBIAN_FRONTEND=noninteractive apt-get -q -o DPkg::Lock::Timeout=300"
    if os.geteuid():
        apt = f"sudo -n {apt}"
    if lock := os.environ.get("SDK_APT_LOCK"):
        apt = f"flock {shlex.quote(lock)} {apt}"
    install = f"{apt} install -y --no-install-recommends {missing}"
    await shell(f"{install} || {{ {apt} update && {install}; }}", ROOT, env)
