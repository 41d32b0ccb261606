"""A pytest plugin that records each result at once, so that an interrupted run can continue.

With ``--progress FOLDER``, tests that are listed in ``FOLDER/passed`` are deselected, and tests that pass are
added to that file with their duration. Skipped tests are appended to ``FOLDER/skipped``, and failures to
``FOLDER/failures.log``.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from pathlib import Path
from typing import Any

import pytest

PASSED = "passed"
SKIPPED = "skipped"
FAILURES = "failures.log"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--progress", type=Path, metavar="FOLDER", help="record results, and skip passed tests")


def pytest_configure(config: pytest.Config) -> None:
    folder = config.getoption("--progress")
    if folder is None:
        return
    if hasattr(config, "workerinput"):
        config.pluginmanager.register(_Deselector(config.workerinput[PASSED]))
    else:
        folder.mkdir(parents=True, exist_ok=True)
        config.pluginmanager.register(_Deselector(list(read_durations(folder))))
        config.pluginmanager.register(_Recorder(folder))


def _lines(file: Path) -> list[str]:
    return file.read_text(encoding="utf-8").splitlines() if file.exists() else []


def read_durations(folder: Path) -> dict[str, float]:
    """Return the seconds of each test that has passed."""
    pairs = (line.split(" ", 1) for line in _lines(folder / PASSED))
    return {test: float(seconds) for seconds, test in pairs}


def count_skips(folder: Path) -> dict[str, int]:
    """Count the skipped tests by their reason. A continued run tries each of them again."""
    reasons = dict(line.split("\t", 1) for line in _lines(folder / SKIPPED))
    for test in read_durations(folder):
        reasons.pop(test, None)
    return dict(sorted(Counter(reasons.values()).items()))


class _Deselector:
    def __init__(self, passed: list[str]) -> None:
        self._passed = frozenset(passed)

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        """Give all xdist workers the same list: they must collect the same tests, although the file grows."""
        node.workerinput[PASSED] = sorted(self._passed)

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid in self._passed])
        items[:] = [item for item in items if item.nodeid not in self._passed]


class _Recorder:
    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._phases: defaultdict[str, list[pytest.TestReport]] = defaultdict(list)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._phases[report.nodeid].append(report)
        if report.failed:
            sections = "".join(f"--- {title}\n{text}\n" for title, text in report.sections)
            self._append(FAILURES, f"FAILED {report.nodeid}\n{report.longreprtext}\n{sections}")
        if report.skipped:
            reason = report.wasxfail if hasattr(report, "wasxfail") else report.longrepr[-1]
            self._append(SKIPPED, f"{report.nodeid}\t{' '.join(reason.removeprefix('Skipped:').split())}")
        if report.when == "teardown":
            phases = self._phases.pop(report.nodeid)
            if len(phases) == 3 and all(phase.passed for phase in phases):  # setup, call and teardown
                self._append(PASSED, f"{sum(phase.duration for phase in phases):.2f} {report.nodeid}")

    def _append(self, name: str, text: str) -> None:
        with (self._folder / name).open("a", encoding="utf-8", errors="backslashreplace") as file:
            print(text, file=file)
