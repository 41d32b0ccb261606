"""The parts of the test suite. Each takes at most 30 minutes on two cores, and every test is in one part."""

from __future__ import annotations

from dataclasses import dataclass

__all__ = ["DEFAULT", "PARTS", "Part"]


@dataclass(frozen=True, slots=True)
class Part:
    """The tests below ``paths`` that match the marker expression ``marks``."""

    name: str
    paths: tuple[str, ...]
    marks: str = "long and not essential"


def _integration(*names: str) -> tuple[str, ...]:
    return tuple(f"tests/integration/{name}" for name in names)


DEFAULT = Part("default", ("tests",), "(essential or not long)")
PARTS = {
    part.name: part
    for part in (
        DEFAULT,
        Part("failover", _integration("failover")),
        Part("healing", _integration("healing")),
        Part("operations", _integration("operations", "repairs", "topologies")),
        Part("monitoring", _integration("monitoring", "silent_master", "integrations")),
        Part("interfaces", (*_integration("api", "compatibility"), "tests/browser")),
        Part("backends", (*_integration("backends"), "tests/election", "tests/store")),
        Part("raft", _integration("raft")),
        Part("deployment", _integration("deployment", "sandbox")),
        Part("chaos", ("tests/chaos",)),
        Part("trials", ("tests/trials",)),
        Part("simulation", ("tests/simulation", "tests/property", "tests/unit")),
    )
}
