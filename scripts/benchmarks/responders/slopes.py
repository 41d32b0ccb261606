"""What more servers cost, from measurements of several sizes."""

from __future__ import annotations

from collections.abc import Mapping
from statistics import linear_regression

__all__ = ["Costs", "print_slopes"]

Costs = Mapping[str, tuple[float, float]]
"""By kind of process: percent of a core, and MiB."""
_PER, _FORECAST = 1000, 10_000


def print_slopes(found: Mapping[int, Costs]) -> None:
    """``found`` by number of servers: at least two sizes. The forecast assumes that costs grow evenly."""
    print(f"\n{'':<32}{'% of a core':>24}{'PSS, MiB':>24}")
    print(f"{'':<32}" + 2 * f"{f'each {_PER:,}':>12}{f'at {_FORECAST:,}':>12}")
    for kind in sorted(set.intersection(*map(set, found.values()))):
        line = f"{kind:<32}"
        for place in (0, 1):
            slope, start = linear_regression(list(found), [costs[kind][place] for costs in found.values()])
            line += f"{slope * _PER:>12.1f}{start + slope * _FORECAST:>12.0f}"
        print(line)
