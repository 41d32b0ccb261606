"""Simulate systemd for one shipped unit file: run its commands, and restart it when it exits.

Only the features that the units use are implemented: the commands and their order, the prefix ``-``, ``$``
expansion, environment files, KillMode=mixed, Restart=always, RestartSec and TimeoutStopSec. Absolute paths in
a unit are mapped to the test's folders.
"""

from __future__ import annotations

import re
import shlex
import signal
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from services.host.processes import Process
from services.sandbox.processes import spawn
from tests.support.nodes.node import ProcessTracker
from tests.support.waiting import wait_until

UNITS = Path(__file__).parents[3] / "deploy" / "systemd"
_COMMAND_SECONDS = 240


class Unit:
    """A parsed unit file. ``paths`` maps prefixes of absolute paths to their replacements in the test."""

    def __init__(self, file: Path, paths: Mapping[str, str]) -> None:
        text = re.sub(r"\\\n\s*", " ", file.read_text())
        lines = [line for line in text.splitlines() if line and line[0] not in "#;["]
        self._paths = paths
        self._values: dict[str, list[str]] = {}
        for line in lines:
            name, _, value = line.partition("=")
            self._values.setdefault(name, []).append(value)

    def get(self, name: str) -> str:
        return self._values[name][-1]

    def seconds(self, name: str) -> float:
        found = re.fullmatch(r"([0-9.]+)(ms|s)?", self.get(name))
        assert found is not None, f"{name}={self.get(name)}"
        return float(found[1]) / (1000 if found[2] == "ms" else 1)

    def commands(self, name: str, environment: Mapping[str, str]) -> list[tuple[bool, list[str]]]:
        """Return, for each command of this directive, whether it may fail, and its arguments."""
        return [
            (line.startswith("-"), self._words(line.lstrip("-"), environment))
            for line in self._values.get(name, [])
        ]

    def _words(self, line: str, environment: Mapping[str, str]) -> list[str]:
        for path, here in self._paths.items():
            line = line.replace(path, here)
        words: list[str] = []
        for word in shlex.split(line):
            if re.fullmatch(r"\$[A-Z_]+", word):  # split into words, unlike ${NAME}
                words += environment.get(word[1:], "").split()
            else:
                expanded = re.sub(r"\$\{([A-Z_]+)\}", lambda found: environment[found[1]], word)
                words.append(expanded.replace("$$", "$"))
        return words


def environment_of(file: Path, paths: Mapping[str, str], **changed: str) -> dict[str, str]:
    """Return the variables of an environment file, with paths mapped and ``changed`` values replaced."""
    values = {}
    for line in file.read_text().splitlines():
        if line and not line.startswith("#"):
            name, _, value = line.partition("=")
            for path, here in paths.items():
                value = value.replace(path, here)
            values[name] = value
    assert changed.keys() <= values.keys(), "only what is there may be changed"
    return {**values, **changed}


class SupervisedUnit:
    """A unit that is kept running until ``stop``."""

    def __init__(
        self,
        unit: Unit,
        environment: Mapping[str, str],
        folder: Path,
        name: str,
        command_prefix: Sequence[str] = (),
    ) -> None:
        self._within = command_prefix
        self.tracker = ProcessTracker()
        self.output = folder / f"{name}.log"
        self.restarts = 0
        self.spared: set[int] = set()  # pids that survive until ``stop``, as if outside the cgroup
        self._unit = unit
        self._folder = folder
        self._values = environment
        self._environment = {**self.tracker.environment, **environment}
        self._main: subprocess.Popen[bytes] | None = None
        self._active = threading.Event()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._supervise, name=name, daemon=True)

    def start(self) -> SupervisedUnit:
        self._thread.start()
        return self

    @property
    def is_active(self) -> bool:
        """Return whether the unit has started, including ExecStartPost, and is still running."""
        return self._active.is_set()

    @property
    def main(self) -> Process:
        assert self._main is not None
        return Process.of(self._main.pid)

    @property
    def log_text(self) -> str:
        return self.output.read_text(errors="replace") if self.output.exists() else ""

    def wait_active(self, seconds: float) -> None:
        wait_until(lambda: self.is_active, seconds, lambda: self.log_text)

    def stop(self) -> None:
        """Stop the unit as ``systemctl stop`` does, and wait until all its processes are gone."""
        self._stop.set()
        if self._thread.is_alive():
            self._thread.join(_COMMAND_SECONDS)
        self.tracker.kill_all()
        wait_until(lambda: not self.tracker.processes(), 20, self.tracker.processes)

    def die(self) -> None:
        """Kill all processes at once without a restart, as if the host had failed."""
        self.tracker.kill_all()
        self.stop()

    def _supervise(self) -> None:
        while not self._stop.is_set():
            if self._start_unit():
                self._active.set()
                assert self._main is not None
                while self._main.poll() is None and not self._stop.wait(0.02):
                    pass
                self._active.clear()
            self._stop_unit()
            if not self._stop.wait(self._unit.seconds("RestartSec")):
                self.restarts += 1

    def _start_unit(self) -> bool:
        if not all(self._run(name) for name in ("ExecStartPre",)):
            return False
        ((_, words),) = self._unit.commands("ExecStart", self._values)
        self._main = spawn(
            [*self._within, *words],
            log=self.output,
            directory=self._folder,
            die_with_parent=True,
            environment=self._environment,
        )
        self.tracker.session = self._main.pid
        return self._run("ExecStartPost")

    def _run(self, name: str, **more: str) -> bool:
        for may_fail, words in self._unit.commands(name, self._values):
            with self.output.open("ab") as output:
                process = subprocess.Popen(
                    [*self._within, *words],
                    stdout=output,
                    stderr=output,
                    env={**self._environment, **more},
                    cwd=self._folder,
                )
            deadline = time.monotonic() + _COMMAND_SECONDS
            while process.poll() is None:
                ended = name == "ExecStartPost" and self._main is not None and self._main.poll() is not None
                if ended or time.monotonic() > deadline or (self._stop.is_set() and name != "ExecStop"):
                    process.kill()
                time.sleep(0.02)
            if process.returncode != 0 and not may_fail:
                return False
        return True

    def _stop_unit(self) -> None:
        """Send SIGTERM to the main process and, after its exit or the timeout, SIGKILL to all others."""
        assert self._unit.get("KillMode") == "mixed"
        if self._main is None:
            return
        alive = self._main.poll() is None
        self._run("ExecStop", **({"MAINPID": str(self._main.pid)} if alive else {}))
        with suppress(subprocess.TimeoutExpired):
            self._main.terminate()
            self._main.wait(self._unit.seconds("TimeoutStopSec"))
        for pid in self._cgroup_pids():
            with suppress(ProcessLookupError):
                Process.of(pid).signal(signal.SIGKILL)
        self._main.wait(10)
        wait_until(lambda: not self._cgroup_pids(), 10, self._cgroup_pids)
        self.tracker.session = 0  # the session id may be reused

    def _cgroup_pids(self) -> set[int]:
        return set(self.tracker.processes()) - self.spared
