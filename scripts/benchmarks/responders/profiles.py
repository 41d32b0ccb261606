"""Profile a node's actors with py-spy, which is installed with Ray."""

from __future__ import annotations

import subprocess
import sys
from collections import Counter
from collections.abc import Mapping
from pathlib import Path

_RATE = 50
_MOST = 25


def profile(processes: Mapping[int, str], folder: Path, seconds: int) -> None:
    """Sample processes, given as pid and kind, in parallel. Only threads that hold the GIL count.

    For each process, write its stacks in the format of flamegraph.pl, and a list of the costliest functions.
    """
    folder.mkdir(parents=True, exist_ok=True)
    program = Path(sys.executable).with_name("py-spy")
    running = {}
    for pid, kind in processes.items():
        stacks = folder / f"{kind.split()[-1]}-{pid}.stacks"
        options = ["--gil", "--nonblocking", "--function", "--rate", str(_RATE), "--format", "raw"]
        options += ["--duration", str(seconds), "--output", str(stacks), "--pid", str(pid)]
        running[stacks] = subprocess.Popen(
            [program, "record", *options], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
    for stacks, process in running.items():
        process.wait(seconds + 60)
        if stacks.exists():
            stacks.with_suffix(".txt").write_text(_summary(stacks.read_text(), seconds))


def _summary(stacks: str, seconds: int) -> str:
    self_samples, total_samples = Counter[str](), Counter[str]()
    for line in stacks.splitlines():
        stack, _, times = line.rpartition(" ")
        functions = stack.split(";")
        self_samples[functions[-1]] += int(times)
        total_samples.update(dict.fromkeys(functions, int(times)))
    lines = [
        f"{sum(self_samples.values()) / _RATE / seconds:.1%} of a core; of that, in the function itself:"
    ]
    whole = max(1, sum(self_samples.values()))
    for title, counted in (("", self_samples), ("with what it calls:", total_samples)):
        if title:
            lines.append(title)
        lines += [f"{times / whole:7.1%} {function}" for function, times in counted.most_common(_MOST * 2)]
    return "\n".join([*lines, ""])
