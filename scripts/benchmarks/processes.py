"""The CPU and memory use of a node's processes, for the benchmarks."""

from __future__ import annotations

import contextlib
import os
import re
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

TICKS = os.sysconf("SC_CLK_TCK")
_KIND = re.compile(r"ray::(Probe|TopologyActor|LeaderActor|Gateway)")
_TITLES = {
    "Probe": "each probe",
    "TopologyActor": "Topology",
    "LeaderActor": "Leader (with its raft member)",
    "Gateway": "gateway",
}
_OTHERS = "Ray and the supervisor"


@dataclass(frozen=True, slots=True)
class Usage:
    """The resource use of one process.

    ``ticks`` is its CPU time since it started, and ``waited`` the seconds that its threads have waited for a
    CPU. Memory is in MiB.
    """

    kind: str
    ticks: int
    waited: float
    rss: float
    pss: float

    @property
    def is_actor(self) -> bool:
        return self.kind != _OTHERS


def tree(root: int) -> list[int]:
    children: defaultdict[int, list[int]] = defaultdict(list)
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                parent = int((entry / "stat").read_text().rpartition(")")[2].split()[1])
            except OSError:  # the process has exited
                continue
            children[parent].append(int(entry.name))
    found = [root]
    for pid in found:
        found += children[pid]
    return found


def cpu_seconds(root: int) -> float:
    """Return the user and system time of a process tree, including children that have exited."""
    total = 0
    for pid in tree(root):
        try:
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        except OSError:
            continue
        total += sum(map(int, fields[11:15]))
    return total / TICKS


def usage_by_pid(root: int) -> dict[int, Usage]:
    """Return the resource use of each process in a process tree."""
    found = {}
    for pid in tree(root):
        try:
            title = Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
            stat = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            rollup = Path(f"/proc/{pid}/smaps_rollup").read_text()
        except OSError:  # the process has exited
            continue
        kind = _KIND.match(title)
        sizes = dict(re.findall(r"^(Rss|Pss):\s+(\d+) kB", rollup, re.MULTILINE))
        if not sizes:
            continue
        found[pid] = Usage(
            _TITLES[kind[1]] if kind else _OTHERS,
            int(stat[11]) + int(stat[12]),
            _waited(pid),
            int(sizes["Rss"]) / 1024,
            int(sizes["Pss"]) / 1024,
        )
    return found


def _waited(pid: int) -> float:
    total = 0
    for thread in Path(f"/proc/{pid}/task").glob("*/schedstat"):
        with contextlib.suppress(OSError):  # the thread has exited
            total += int(thread.read_text().split()[1])
    return total / 1e9


def memory_by_kind(root: int) -> dict[str, list[float]]:
    """Return the proportional set size (PSS) in MiB of each process in the tree, by kind of process."""
    found: defaultdict[str, list[float]] = defaultdict(list)
    for use in usage_by_pid(root).values():
        found[use.kind].append(use.pss)
    return found
