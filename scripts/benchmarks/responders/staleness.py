"""Compute the age of each server's last poll throughout a period."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from itertools import pairwise

_STEP_SECONDS = 0.25


def ages(polls: Mapping[str, Sequence[float]], began: float, ended: float) -> list[float]:
    """Return the sorted poll ages of all servers, sampled every 0.25 s. Each needs an earlier poll."""
    found = []
    moments = [began + _STEP_SECONDS * step for step in range(int((ended - began) / _STEP_SECONDS))]
    for times in polls.values():
        index = bisect_right(times, began)
        for moment in moments:
            while index < len(times) and times[index] <= moment:
                index += 1
            found.append(moment - times[index - 1])
    return sorted(found)


def quantile(ordered: Sequence[float], share: float) -> float:
    return ordered[min(len(ordered) - 1, int(len(ordered) * share))]


def longest_pauses(
    polls: Mapping[str, Sequence[float]], began: float, ended: float
) -> list[tuple[float, str]]:
    """Return each server's longest time without a poll in this period, the longest first."""
    found = []
    for name, times in polls.items():
        edges = [began, *(at for at in times if began < at < ended), ended]
        found.append((max(after - before for before, after in pairwise(edges)), name))
    return sorted(found, reverse=True)
