"""Union, difference and comparison of transaction sets, for the GTIDs of all flavours.

The transactions of each source are stored as a strictly increasing tuple of bounds, ``start, end, start, end,
…``, with exclusive ends. A number is in the set if an odd number of bounds is less than or equal to it. No
operation iterates over single transactions, so a range of 2^62 transactions takes only two numbers.
"""

from __future__ import annotations

import operator
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

Bounds = tuple[int, ...]
_SENTINEL = 1 << 128  # greater than any bound


@dataclass(frozen=True, slots=True, repr=False)
class TransactionSet:
    """An immutable, hashable set of transactions.

    ``|``, ``-`` and ``&`` are union, difference and intersection. ``>=``, ``>``, ``<=`` and ``<`` test
    inclusion, which is only a partial order. All operations are linear in the number of intervals. A set is
    true if it is not empty. Sets of different flavours cannot be combined.
    """

    _runs: tuple[tuple[Any, Bounds], ...]
    """The bounds of each source, sorted by source. Every source occurs once and has at least one interval."""

    def __bool__(self) -> bool:
        return bool(self._runs)

    def __or__[S: TransactionSet](self: S, other: S) -> S:
        return self._combined(other, operator.or_)

    def __and__[S: TransactionSet](self: S, other: S) -> S:
        return self._combined(other, operator.and_)

    def __sub__[S: TransactionSet](self: S, other: S) -> S:
        return self._combined(other, operator.gt)  # True > False: in this set, but not in the other

    def __ge__[S: TransactionSet](self: S, other: S) -> bool:
        return self.contains(other)

    def __le__[S: TransactionSet](self: S, other: S) -> bool:
        return other.contains(self)

    def __gt__[S: TransactionSet](self: S, other: S) -> bool:
        return self != other and self.contains(other)

    def __lt__[S: TransactionSet](self: S, other: S) -> bool:
        return self != other and other.contains(self)

    def contains[S: TransactionSet](self: S, other: S) -> bool:
        """Return whether this set has every transaction of ``other``, like ``GTID_SUBSET(other, self)``."""
        mine = dict(self._runs)
        return all(_covers(mine.get(source, ()), bounds) for source, bounds in other._runs)

    @property
    def is_empty(self) -> bool:
        return not self._runs

    @property
    def count(self) -> int:
        """Return the number of transactions, which may exceed 64 bits."""
        return sum(end - start for _, bounds in self._runs for start, end in intervals_of(bounds))

    def single_line(self) -> str:
        return str(self).replace("\n", "")

    def intervals(self) -> dict[Any, list[tuple[int, int]]]:
        """Return the half-open intervals of each source."""
        return {source: list(intervals_of(bounds)) for source, bounds in self._runs}

    def _combined[S: TransactionSet](self: S, other: S, keep: Callable[[bool, bool], bool]) -> S:
        if type(other) is not type(self):
            raise TypeError(f"cannot combine {type(self).__name__} and {type(other).__name__}")
        if self._runs == other._runs:  # fast path for the usual case
            return self if keep(True, True) else type(self)(())
        if not other._runs:
            return self if keep(True, False) else other
        if not self._runs:
            return other if keep(False, True) else self
        mine, theirs = dict(self._runs), dict(other._runs)
        runs = (
            (source, _combine(mine.get(source, ()), theirs.get(source, ()), keep))
            for source in sorted(mine.keys() | theirs.keys())
        )
        return type(self)(tuple(run for run in runs if run[1]))


def bounds_of(intervals: Iterable[tuple[int, int]]) -> Bounds:
    """Flatten half-open intervals into a sorted tuple of bounds, merging those that overlap or touch."""
    bounds: list[int] = []
    for start, end in sorted(intervals):
        if not bounds or start > bounds[-1]:
            bounds += (start, end)
        elif end > bounds[-1]:
            bounds[-1] = end
    return tuple(bounds)


def intervals_of(bounds: Bounds) -> Iterator[tuple[int, int]]:
    return zip(bounds[::2], bounds[1::2], strict=True)


def _combine(left: Bounds, right: Bounds, keep: Callable[[bool, bool], bool]) -> Bounds:
    """Merge two tuples of bounds, keeping the numbers for which ``keep(in_left, in_right)`` is true.

    ``keep(False, False)`` must be false.
    """
    if left == right or not left or not right:
        return (left or right) if keep(bool(left), bool(right)) else ()
    left, right = (*left, _SENTINEL), (*right, _SENTINEL)
    at_left = at_right = 0  # the number of bounds passed; odd means inside an interval
    kept: list[int] = []
    while (bound := min(left[at_left], right[at_right])) != _SENTINEL:
        at_left += left[at_left] == bound
        at_right += right[at_right] == bound
        if keep(at_left % 2 == 1, at_right % 2 == 1) != (len(kept) % 2 == 1):
            kept.append(bound)
    return tuple(kept)


def _covers(outer: Bounds, inner: Bounds) -> bool:
    if outer == inner:  # fast path for the usual case
        return True
    at = 0
    for start, end in intervals_of(inner):
        at = bisect_right(outer, start, at)
        if at % 2 == 0 or outer[at] < end:
            return False
    return True
