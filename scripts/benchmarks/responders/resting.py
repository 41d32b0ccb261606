"""Measure what a node needs for a fleet at rest, by kind of process: ``scripts/bench fleet --against``."""

from __future__ import annotations

import tempfile
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path

from scripts.benchmarks.comparison import Figures
from scripts.benchmarks.harness import Service, wait_for
from scripts.benchmarks.processes import TICKS, usage_by_pid
from scripts.benchmarks.responders.fleet import Fleet

_KNOWN_SECONDS = 900.0
_SETTLE_SECONDS = 45.0
"""After its first polls, a node stores and analyses the new servers, and tests each cluster's login."""
_NODE = "the node"
_RECOVERABLE = {"RecoverMasterClusterFilters": ["*"]}
"""A node predicts only the failovers that it may perform. None starts, because no server fails here."""


def resting_figures(
    fleets: Sequence[Fleet], settings: Mapping[str, object], folder: Path, seconds: int
) -> Figures:
    """Run a node for each fleet in turn, the smallest first. With several, add the cost of more servers."""
    measured = {fleet.size: _measure(fleet, settings, folder, seconds) for fleet in fleets}
    figures: dict[str, list[float]] = {}
    small, large = min(measured), max(measured)
    if large > small:
        for kind, cpu in measured[large][0].items():
            more = (cpu - measured[small][0][kind]) * 1000 / (large - small)
            figures[f"ms/s for each 1,000: {kind}"] = [more]
    for size, (by_kind, memory) in measured.items():
        figures[f"{size} servers: ms/s"], figures[f"{size} servers: MiB"] = [by_kind[_NODE]], [memory]
    return figures


def _measure(
    fleet: Fleet, settings: Mapping[str, object], folder: Path, seconds: int
) -> tuple[Counter[str], float]:
    """Return the milliseconds of CPU time a second by kind of process, and the MiB of the whole node."""
    began = time.monotonic()
    service = Service(Path(tempfile.mkdtemp(dir=folder)), {**settings, **fleet.settings, **_RECOVERABLE})

    def is_polled() -> bool:
        return all(times and times[-1] > began for times in fleet.polls().values())

    try:
        wait_for("a poll of each", is_polled, 1.0, _KNOWN_SECONDS)
        time.sleep(_SETTLE_SECONDS)
        before = usage_by_pid(service.pid)
        time.sleep(seconds)
        after = usage_by_pid(service.pid)
    finally:
        service.stop()
    used = Counter[str]()
    for pid, use in after.items():
        ticks = use.ticks - (before[pid].ticks if pid in before else 0)
        used.update(dict.fromkeys((_NODE, use.kind), round(1000 * ticks / TICKS / seconds)))
    return used, sum(use.pss for use in after.values())
