"""The parts of the test suite. Every test is in one part, and a part should take at most 30 minutes."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from tests.support.paths import ROOT

_TESTS = ROOT / "tests"


@dataclass(frozen=True, slots=True)
class Part:
    """The tests in the files and folders ``paths`` that match the marker expression ``marks``."""

    name: str
    paths: tuple[Path, ...]
    marks: str = "long and not essential"

    def targets(self) -> list[Path]:
        """Return the paths for pytest. A file that another part lists is left out of its folder."""
        if self is DEFAULT:
            return list(self.paths)
        listed = {path for part in PARTS.values() for path in part.paths}
        found = (
            file for path in self.paths for file in sorted(path.rglob("test_*.py")) if file not in listed
        )
        return [*(path for path in self.paths if not path.is_dir()), *found]

    def test_files(self) -> list[str]:
        """Return the files of its tests, as paths from the root of the checkout."""
        files = (
            file for path in self.targets() for file in (path.rglob("test_*.py") if path.is_dir() else [path])
        )
        return [file.relative_to(ROOT).as_posix() for file in files]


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

DEFAULT = Part("default", (_TESTS,), "(essential or not long)")
PARTS = {
    part.name: part
    for part in (
        DEFAULT,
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
        Part("actors", _folders("chaos")),
        Part("chaos", _files("chaos", "chaos")),
        Part("trials", _folders("trials")),
        Part("simulation", _folders("simulation", "property", "unit")),
    )
}
