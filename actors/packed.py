"""Serializes large call arguments with the standard pickler, which is faster than Ray's.

Ray's pickler can also send functions and classes, and checks every object for them. For a value that consists
of thousands of objects, those checks take as long as the pickling itself.
"""

from __future__ import annotations

import pickle
from typing import Any, cast


class Packed[T]:
    """A wrapper that unpickles as the value that it contains."""

    __slots__ = ("value",)

    def __init__(self, value: T) -> None:
        self.value = value

    def __reduce__(self) -> tuple[Any, ...]:
        return pickle.loads, (pickle.dumps(self.value, protocol=5),)


def packed[T](value: T) -> T:
    """Wrap a value for use as the argument or the result of a remote call. It is not usable locally."""
    return cast(T, Packed(value))
