"""Each promise in tests/promises.md is tested on real servers in every run of CI."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest

from tests.runner.parts import CORE_IDS, CORE_TESTS, WITHOUT_LONG
from tests.support.paths import ROOT
from tests.unit.cited_tests import cited_tests, missing_tests

TESTS = (ROOT / "tests" / "promises.md").read_text(encoding="utf-8")
GATES = ("Write gate", "Delete gate")
BACKENDS = (
    "SQLite",
    "MySQL backend",
    "MariaDB backend",
    "Active-active pair",
    "Galera",
    "Group Replication",
    "Raft",
)


def test_each_guarantee_gate_and_backend_cites_at_least_one_test() -> None:
    promises = re.findall(r"^\* \*\*([A-Z])\*\* \S", TESTS, re.MULTILINE)
    setups = re.findall(r"^\| (\d+) \| ", TESTS, re.MULTILINE)
    cited = cited_tests(TESTS)
    assert list(cited) == [
        *promises,
        *setups,
        *GATES,
        "Readers of the binary log",
        *BACKENDS,
        "Released stores",
    ]
    assert len(promises) > 20 and setups
    assert all(cited.values())


def test_all_cited_tests_exist() -> None:
    assert missing_tests(TESTS) == []


def test_the_default_part_names_a_test_of_each_of_the_four_promises_and_two_gates() -> None:
    guarantees = (ROOT / "docs" / "concepts" / "guarantees.md").read_text(encoding="utf-8")
    assert list(CORE_TESTS) == [*re.findall(r"^\d\. \*\*(.+?)\.\*\*", guarantees, re.MULTILINE), *GATES]
    assert missing_tests(" ".join(f"`{test.partition('[')[0]}`" for test in CORE_IDS)) == []


@pytest.mark.slow
@pytest.mark.extended
def test_ci_runs_the_first_test_of_each_entry_on_real_servers() -> None:
    first = {entry: tests[0] for entry, tests in cited_tests(TESTS).items()}
    marks = f"{WITHOUT_LONG} and essential and real_servers"
    tests = {*first.values(), *(test.partition("[")[0] for test in CORE_IDS)}
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "-m", marks, *tests]
    collected = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=600, check=True)
    lines = collected.stdout.splitlines()
    cases = {
        entry: [line for line in lines if line.partition("[")[0] == test] for entry, test in first.items()
    }

    assert [entry for entry in first if not cases[entry]] == []
    assert set(CORE_IDS) <= set(lines)
    required = {
        "Released stores": ["mariadb"],
        "MariaDB backend": ["mariadb"],
        "Galera": ["galera"],
        "Group Replication": ["group-"],
    }
    for entry, words in required.items():
        assert [word for word in words if not any(word in case for case in cases[entry])] == [], entry
