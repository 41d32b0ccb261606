"""Builds each client from the manual's snippet, runs it, and reads its results.

A client gets DB_HOSTS, DB_PORT, DB_USER, DB_PASSWORD, FIRST_ROW, THREADS and DEFAULTS in its environment.
Each thread writes a row every 5 ms, and prints the time, the row, and ``ok`` or an error code.
"""

from __future__ import annotations

import itertools
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from services.sandbox.binaries import cache_directory
from services.sandbox.processes import spawn

_OWN = Path(__file__).parent
_PAGE = _OWN.parents[2] / "docs" / "deploy" / "applications.md"
_JARS = [
    f"/usr/share/java/{name}.jar" for name in ("mariadb-java-client", "HikariCP", "slf4j-api", "slf4j-nop")
]
_PACKAGES = "default-jdk-headless libhikaricp-java libmariadb-java npm php-cli php-mysql"
_ENV = "/usr/bin/env"
_FIRST_ROWS = itertools.count(10**9, 10**9)
RUNTIMES = ("python", "java", "node", "php")
DIRECT = (sys.executable, str(_OWN / "direct.py"))
THREADS = 2


def _snippet(language: str) -> str:
    (text,) = re.findall(rf"(?s)```{language}\n(.*?)```", _PAGE.read_text())
    return text


def build(runtime: str, folder: Path, driver_jar: str = "") -> list[str]:
    """Return the command of a client, which must run in ``folder``."""
    if runtime == "python":
        (folder / "snippet.py").write_text(_snippet("python"))
        return [sys.executable, shutil.copy(_OWN / "app.py", str(folder))]
    if runtime == "java":
        (folder / "Database.java").write_text(_snippet("java"))
        path = ":".join([".", driver_jar or _JARS[0], *_JARS[1:]])
        _run(["javac", "-cp", path, "-d", ".", "Database.java", str(_OWN / "App.java")], folder)
        driver = "mysql" if Path(driver_jar).name.startswith("mysql") else "mariadb"
        return [_ENV, f"DRIVER={driver}", "java", "-XX:TieredStopAtLevel=1", "-cp", path, "App"]
    if runtime == "node":
        modules = cache_directory() / "clients" / "node_modules"
        if not (modules / "mysql2").exists():
            _run(["npm", "install", "--prefix", str(modules.parent), "--no-audit", "mysql2@3"], folder)
        (folder / "app.js").write_text(_snippet("js") + (_OWN / "app.js").read_text())
        return [_ENV, f"NODE_PATH={modules}", "node", "app.js"]
    _run(["php", "-r", "mysqli_init();"], folder)
    (folder / "snippet.php").write_text(f"<?php\n{_snippet('php')}")
    return [_ENV, "php", str(_OWN / "app.php")]


def _run(command: Sequence[str], folder: Path) -> None:
    try:
        subprocess.run(command, cwd=folder, check=True, stdout=subprocess.DEVNULL, timeout=300)
    except (OSError, subprocess.SubprocessError) as error:
        sys.exit(f"bench: {error}\nOn Debian, the clients need: apt-get install {_PACKAGES}")


class Attempt(NamedTuple):
    at: float
    row: int
    outcome: str


class Client:
    def __init__(self, command: Sequence[str], folder: Path, environment: Mapping[str, str]) -> None:
        first = next(_FIRST_ROWS)
        self.log, self._offset = folder / f"{first}.log", 0
        self._attempts: list[Attempt] = []
        values = {**os.environ, **environment, "FIRST_ROW": str(first), "THREADS": str(THREADS)}
        self._process = spawn(
            command, log=self.log, directory=folder, die_with_parent=True, environment=values
        )

    def attempts(self) -> list[Attempt]:
        """Return the attempts since the last `forget`."""
        assert self._process.poll() is None, self.log.read_text()[-2000:]
        with self.log.open("rb") as file:
            file.seek(self._offset)
            text = file.read().rpartition(b"\n")[0]
        self._offset += len(text)
        lines = re.findall(r"(?m)^([\d.E]+) (\d+) (\S+)$", text.decode(errors="replace"))
        self._attempts += (Attempt(float(at), int(row), outcome) for at, row, outcome in lines)
        return self._attempts

    def forget(self) -> None:
        self.attempts().clear()

    def has_written_since(self, moment: float) -> bool:
        return any(attempt.at > moment and attempt.outcome == "ok" for attempt in self.attempts()[-20:])

    def stop(self) -> None:
        self._process.kill()
        self._process.wait(10)
