"""Represents the transactions of a replica without GTID as its source's binary log up to a position.

Two prefixes are comparable only if they belong to the same sequence of log files.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from services.model.coordinates import BinlogCoordinates, IncomparableCoordinatesError
from services.model.transactions import Bounds, TransactionSet, intervals_of

_POSITION_BITS = 48


@dataclass(frozen=True, slots=True, repr=False)
class LogPrefix(TransactionSet):
    """A binary log up to a given position. Create one with ``up_to`` or with a set operation."""

    EMPTY: ClassVar[LogPrefix]

    _runs: tuple[tuple[str, Bounds], ...]  # by the base name of the files

    @classmethod
    def up_to(cls, coordinates: BinlogCoordinates) -> LogPrefix:
        """Build a prefix. Raises IncomparableCoordinatesError unless given a numbered binary log file."""
        if coordinates.is_empty:
            return cls.EMPTY
        number = coordinates.file_number
        if number is None or coordinates.is_detached or coordinates.is_relay:
            raise IncomparableCoordinatesError(f"{coordinates} is not a position in a numbered binary log")
        base = coordinates.log_file.rpartition(".")[0]
        return cls(((base, (0, (number << _POSITION_BITS) + coordinates.log_pos + 1)),))

    def __str__(self) -> str:
        return ", ".join(
            (f"from {_position_text(base, start)} " if start else "") + f"up to {_position_text(base, end)}"
            for base, bounds in self._runs
            for start, end in intervals_of(bounds)
        )

    def __repr__(self) -> str:
        return f"<LogPrefix {self}>"

    @property
    def count(self) -> int:
        """Return a lower bound on the number of transactions, since positions do not reveal the number."""
        return len(self._runs)

    @property
    def size(self) -> int:
        """Return the size in bytes. A range that spans several files counts as larger than any file."""
        return sum(end - start for _, bounds in self._runs for start, end in intervals_of(bounds))


LogPrefix.EMPTY = LogPrefix(())


def _position_text(base: str, bound: int) -> str:
    number, position = divmod(bound - 1, 1 << _POSITION_BITS)
    return f"{base}.{number:06d}:{position}"
