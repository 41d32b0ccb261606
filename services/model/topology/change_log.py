"""Remembers what has changed since a given moment, for readers that each catch up at their own pace."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable
from typing import Generic, TypeVar

__all__ = ["ChangeLog"]

K = TypeVar("K", bound=Hashable)


class ChangeLog(Generic[K]):
    """``number`` counts the changes: a reader keeps the one that it has caught up with."""

    def __init__(self, limit: int = 100_000) -> None:
        self.number = 0
        self._limit = limit
        self._forgotten = 0
        """Up to this number it is not known any more what changed."""
        self._numbers: dict[K, int] = {}  # the last change of each, oldest first

    def note(self, keys: Iterable[K]) -> None:
        """These have changed now."""
        self.number += 1
        for key in keys:
            self._numbers.pop(key, None)
            self._numbers[key] = self.number
        while len(self._numbers) > self._limit:
            self._forgotten = self._numbers.pop(next(iter(self._numbers)))

    def since(self, number: int) -> Collection[K] | None:
        """What has changed since then; None if that is not known any more."""
        if number < self._forgotten:
            return None
        found: list[K] = []
        for key in reversed(self._numbers):
            if self._numbers[key] <= number:
                break
            found.append(key)
        return found
