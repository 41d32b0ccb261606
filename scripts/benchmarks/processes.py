"""What the processes of a service use; for the benchmarks."""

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
class Use:
    """Of one process. ``ticks`` of processor time since its start; ``waited`` are the seconds for which its
    threads had to wait for a processor; memory in MiB."""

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
            except OSError:  # it has ended meanwhile
                continue
            children[parent].append(int(entry.name))
    found = [root]
    for pid in found:
        found += children[pid]
    return found


def processor_seconds(root: int) -> float:
    """User and system time of all processes of the tree that live, and of their children that ended."""
    total = 0
    for pid in tree(root):
        try:
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        except OSError:
            continue
        total += sum(map(int, fields[11:15]))
    return total / TICKS


def uses(root: int) -> dict[int, Use]:
    """Of all processes of the tree, by their ids."""
    found = {}
    for pid in tree(root):
        try:
            title = Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
            stat = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            rollup = Path(f"/proc/{pid}/smaps_rollup").read_text()
        except OSError:  # it has ended meanwhile
            continue
        kind = _KIND.match(title)
        sizes = dict(re.findall(r"^(Rss|Pss):\s+(\d+) kB", rollup, re.MULTILINE))
        if not sizes:
            continue
        found[pid] = Use(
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
        with contextlib.suppress(OSError):  # the thread has ended meanwhile
            total += int(thread.read_text().split()[1])
    return total / 1e9


def memory_by_kind(root: int) -> dict[str, list[float]]:
    """MiB of each process of the tree, by what it is. Shared memory counts in parts (PSS)."""
    found: defaultdict[str, list[float]] = defaultdict(list)
    for use in uses(root).values():
        found[use.kind].append(use.pss)
    return found
