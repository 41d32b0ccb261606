"""Participants in a lease election, each in its own process, and the log of their actions as leader."""

from __future__ import annotations

import contextlib
import signal
import subprocess
import sys
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path

from services.store.backend import Backend
from tests.election.seat_process import Act, read_acts
from tests.support.backends.stores import encode_backend
from tests.support.waiting import MARGIN, wait_until

ROOT = Path(__file__).parents[3]
PATIENCE = 30.0


class ElectionProcesses:
    """A set of election processes. Each uses ``backend``, unless it is started with another one."""

    def __init__(self, backend: Backend, folder: Path, *, length: float, renew: float) -> None:
        self.backend = backend
        self.log = folder / "acts"
        self._length, self._renew = length, renew
        self.describe: Callable[[], str] = lambda: ""  # more to report in a failure
        self.started: list[subprocess.Popen[str]] = []

    def start(
        self, node: str, lock: str = "no-lock", length: float = 0.0, backend: Backend | None = None
    ) -> subprocess.Popen[str]:
        command = [sys.executable, "-W", "error", "-m", "tests.election.seat_process"]
        store, length = encode_backend(backend or self.backend), length or self._length
        arguments = [store, str(self.log), node, lock, str(length), str(self._renew)]
        process = subprocess.Popen([*command, *arguments], cwd=ROOT, stdout=subprocess.PIPE, text=True)
        self.started.append(process)
        assert process.stdout is not None
        assert process.stdout.readline() == "ready\n"
        return process

    def acts(self) -> list[Act]:
        return read_acts(self.log)

    def await_act(self, condition: Callable[[Act], bool], patience_seconds: float = PATIENCE) -> Act:
        """Wait for the first logged action that meets the condition, and return it."""
        return wait_until(
            lambda: next(filter(condition, self.acts()), None),
            patience_seconds,
            lambda: f"{self.acts()[-3:]} {self.describe()}",
        )

    def last_deadline(self, term: int) -> float:
        return max(act.deadline for act in self.acts() if act.term == term)

    def kill_all(self) -> None:
        for process in self.started:
            with contextlib.suppress(ProcessLookupError):
                process.send_signal(signal.SIGCONT)
                process.kill()
            process.wait(10 * MARGIN)
            if process.stdout is not None:
                process.stdout.close()

    def assert_one_at_a_time(self) -> list[Act]:
        """Assert that leaders never overlapped, and return the first action of each term, in order.

        Each term must belong to one process, which must not act after its deadline or in a newer term.
        """
        acts = self.acts()
        for earlier, later in pairwise(acts):
            assert earlier.term <= later.term, f"{earlier} and {later} overlap"
        assert [act for act in acts if act.at >= act.deadline] == []
        firsts: dict[int, Act] = {}
        for act in acts:
            first = firsts.setdefault(act.term, act)
            assert first.pid == act.pid, f"term {act.term} was given to two: {first}, {act}"
        return list(firsts.values())
