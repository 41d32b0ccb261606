"""Faster pickling for data classes that actors exchange in large numbers.

By default, unpickling a frozen data class with slots looks up its fields for every object. That takes 40
microseconds per instance, or 40 ms for 1,000 servers, and blocks each gateway several times a second. This
module looks up the fields once per class.
"""

from __future__ import annotations

from dataclasses import fields
from operator import attrgetter
from typing import Any, TypeVar

__all__ = ["fast_pickle"]

T = TypeVar("T")


def fast_pickle(kind: type[T]) -> type[T]:
    """Speed up pickling of a frozen data class with slots and at least 2 fields. Use above ``@dataclass``."""
    names = [field.name for field in fields(kind)]  # type: ignore[arg-type]
    assert len(names) > 1  # attrgetter returns no tuple for a single name
    values_of = attrgetter(*names)
    setters = [getattr(kind, name).__set__ for name in names]  # slot descriptors bypass the frozen check

    def getstate(self: T) -> tuple[Any, ...]:
        values: tuple[Any, ...] = values_of(self)
        return values

    def setstate(self: T, values: tuple[Any, ...]) -> None:
        for put, value in zip(setters, values, strict=True):
            put(self, value)

    kind.__getstate__ = getstate  # type: ignore[attr-defined]
    kind.__setstate__ = setstate  # type: ignore[attr-defined]
    return kind
