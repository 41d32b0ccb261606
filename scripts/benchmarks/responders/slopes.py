"""Estimate the cost of additional servers from measurements at several fleet sizes."""

from __future__ import annotations

from collections.abc import Mapping
from statistics import linear_regression

Costs = Mapping[str, tuple[float, float]]
"""The percentage of a core and the MiB that each kind of process uses."""
_PER, _FORECAST = 1000, 10_000


def print_slopes(found: Mapping[int, Costs]) -> None:
    """Print a linear forecast from ``found``, which has the costs of at least two fleet sizes."""
    print(f"\n{'':<32}{'% of a core':>24}{'PSS, MiB':>24}")
    print(f"{'':<32}" + 2 * f"{f'each {_PER:,}':>12}{f'at {_FORECAST:,}':>12}")
    for kind in sorted(set.intersection(*map(set, found.values()))):
        line = f"{kind:<32}"
        for column in (0, 1):
            slope, start = linear_regression(list(found), [costs[kind][column] for costs in found.values()])
            line += f"{slope * _PER:>12.1f}{start + slope * _FORECAST:>12.0f}"
        print(line)
