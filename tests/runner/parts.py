"""The parts of the test suite. Every test is in one part, and a part should take at most 30 minutes."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from tests.support.paths import ROOT

_TESTS = ROOT / "tests"
WITHOUT_LONG = "(essential or not long)"
_BY_FILE = ("--dist", "loadfile", "--no-loadscope-reorder")

CORE_TESTS = {
    "One master acknowledges writes": (
        "integration/failover/test_fences.py::test_a_paused_leader_changes_nothing_after_it_resumes[freeze]",
        "integration/healing/test_deposed.py::test_a_paused_master_is_fenced_when_it_resumes",
    ),
    "No acknowledged write is lost": (
        "integration/failover/test_recovery_rules_common.py::"
        "test_failover_is_refused_if_a_semi_sync_replica_is_unreachable[mysql-is down]",
    ),
    "No only copy is deleted": (
        "integration/healing/test_delete_gate.py::"
        "test_writes_after_the_failover_are_saved_and_shown_but_not_deleted[mysql]",
    ),
    "Writes resume, or a refusal names the command that resumes them": (
        "integration/failover/test_resumption.py::"
        "test_the_next_leader_finishes_a_recovery_interrupted_in_any_stage[writable, not journalled yet]",
    ),
    "Write gate": (
        "integration/failover/test_write_gate.py::"
        "test_the_old_master_stays_read_only_after_a_manual_promotion[mysql]",
    ),
    "Delete gate": (
        "integration/healing/test_rebuild.py::test_a_master_that_crashed_under_load_is_rebuilt[mysql]",
    ),
}
"""The default part's tests of each promise and gate. They use MySQL, which is fetched without root."""
CORE_IDS = tuple(f"tests/{test}" for tests in CORE_TESTS.values() for test in tests)
DEFAULT_FOLDERS = ("tests/unit/", "tests/simulation/", "tests/store/")
"""The default part has their tests, except those that are marked `long` or `extended`, or need a server."""


@dataclass(frozen=True, slots=True)
class Part:
    """The tests in the files and folders ``paths`` that match the marker expression ``marks``."""

    name: str
    paths: tuple[Path, ...]
    marks: str = "long and not essential"

    def targets(self) -> list[Path]:
        """Return the paths for pytest. A file that another long part lists is left out of its folder."""
        if self in (DEFAULT, EXTENDED):
            return list(self.paths)
        listed = {path for part in PARTS.values() if part is not DEFAULT for path in part.paths}
        found = (
            file for path in self.paths for file in sorted(path.rglob("test_*.py")) if file not in listed
        )
        return [*(path for path in self.paths if not path.is_dir()), *found]

    def rounds(self) -> list[tuple[str, ...]]:
        """Return pytest's options for the parallel tests, and then for those that need an idle machine."""
        if self is DEFAULT:
            return [("-m", self.marks, "--numprocesses", "2", *_BY_FILE)]
        # Each node of `extended` runs on Ray, so more than three would only delay each other.
        workers = ("3",) if self is EXTENDED else ("9", "-p", "tests.runner.admission")
        parallel = ("-m", f"{self.marks} and not alone", "--numprocesses", *workers, *_BY_FILE)
        return [parallel, ("-m", f"{self.marks} and alone")]


def _folders(*names: str) -> tuple[Path, ...]:
    return tuple(_TESTS / name for name in names)


def _files(folder: str, *names: str) -> tuple[Path, ...]:
    return tuple(_TESTS / folder / f"test_{name}.py" for name in names)


_WRITE_GATE = ("write_gate", "write_gate_groups", "unfinished_work", "read_only_masters", "manual_work")
_REBUILD = (
    "delete_gate",
    "rebuild",
    "rebuild_after_restore",
    "rebuild_donors",
    "saved_transactions",
    "unsaved_data",
)
_DURABILITY = ("durability", "discarded_relay_logs", "lost_relay_logs", "unsynced_relay_logs")

_CORE_FILES = dict.fromkeys(test.partition("::")[0] for test in CORE_IDS)

DEFAULT = Part("default", tuple(ROOT / path for path in (*_CORE_FILES, *DEFAULT_FOLDERS)), "default")
EXTENDED = Part("extended", (_TESTS,), f"{WITHOUT_LONG} and not default")
PARTS = {
    part.name: part
    for part in (
        DEFAULT,
        EXTENDED,
        Part("failover", _folders("integration/failover")),
        Part("write-gate", _files("integration/failover", *_WRITE_GATE)),
        Part("rebuild", _files("integration/healing", *_REBUILD)),
        Part("durability", _files("integration/healing", *_DURABILITY)),
        Part("healing", _folders("integration/healing")),
        Part("brief-faults", _folders("integration/brief_faults")),
        Part("sites", _folders("integration/sites")),
        Part("rewind", _folders("integration/rewind")),
        Part(
            "operations", _folders("integration/operations", "integration/repairs", "integration/topologies")
        ),
        Part("routine", _folders("integration/routine")),
        Part("setup", _folders("integration/setup")),
        Part("monitoring", _folders("integration/monitoring", "integration/silent_master")),
        Part("integrations", _folders("integration/integrations", "integration/compatibility")),
        Part("api", _folders("integration/api", "browser")),
        Part("backends", _folders("integration/backends", "election", "store")),
        Part("raft", _folders("integration/raft")),
        Part("deployment", _folders("integration/deployment", "integration/sandbox", "integration/security")),
        Part(
            "installation",
            _files(
                "integration/deployment",
                "mariadb_rebuild",
                "image",
                "systemd",
                "packages",
                "kubernetes",
                "virtual_ip",
            ),
        ),
        Part("first-month", _folders("integration/first_month")),
        Part("actors", _folders("chaos")),
        Part("chaos", _files("chaos", "chaos")),
        Part("trials", _folders("trials")),
        Part("simulation", _folders("simulation", "property", "unit")),
    )
}
