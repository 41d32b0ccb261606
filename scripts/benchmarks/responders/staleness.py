"""How old the last poll of each server is, at all moments of a time."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from itertools import pairwise

__all__ = ["ages", "longest_pauses", "quantile"]

_STEP_SECONDS = 0.25


def ages(polls: Mapping[str, Sequence[float]], began: float, ended: float) -> list[float]:
    """Sorted; of each server at each quarter of a second in between. All were polled before."""
    found = []
    moments = [began + _STEP_SECONDS * step for step in range(int((ended - began) / _STEP_SECONDS))]
    for times in polls.values():
        place = bisect_right(times, began)
        for moment in moments:
            while place < len(times) and times[place] <= moment:
                place += 1
            found.append(moment - times[place - 1])
    return sorted(found)


def quantile(ordered: Sequence[float], share: float) -> float:
    return ordered[min(len(ordered) - 1, int(len(ordered) * share))]


def longest_pauses(
    polls: Mapping[str, Sequence[float]], began: float, ended: float
) -> list[tuple[float, str]]:
    """Of each server in this time, the longest first."""
    found = []
    for name, times in polls.items():
        within = [began, *(at for at in times if began < at < ended), ended]
        found.append((max(after - before for before, after in pairwise(within)), name))
    return sorted(found, reverse=True)
