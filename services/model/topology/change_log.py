"""Tracks which keys have changed, for readers that each catch up at their own pace."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable


class ChangeLog[K: Hashable]:
    """A log of changed keys. ``number`` counts the changes, and each reader remembers the last one it saw."""

    def __init__(self, limit: int = 100_000) -> None:
        self.number = 0
        self._limit = limit
        self._discarded_up_to = 0
        """The change number up to which entries have been discarded."""
        self._numbers: dict[K, int] = {}  # the last change number of each key, oldest first

    def note(self, keys: Iterable[K]) -> None:
        self.number += 1
        for key in keys:
            self._numbers.pop(key, None)
            self._numbers[key] = self.number
        while len(self._numbers) > self._limit:
            self._discarded_up_to = self._numbers.pop(next(iter(self._numbers)))

    def since(self, number: int) -> Collection[K] | None:
        """Return the keys changed after the given number, or None if those entries were discarded."""
        if number < self._discarded_up_to:
            return None
        changed: list[K] = []
        for key in reversed(self._numbers):
            if self._numbers[key] <= number:
                break
            changed.append(key)
        return changed
