"""The transactions of a replica without GTID: its source's binary log, up to a file and position.

Two are comparable only if they are of one sequence of files.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from services.model.coordinates import BinlogCoordinates, IncomparableCoordinatesError
from services.model.transactions import Bounds, TransactionSet, intervals_of

__all__ = ["LogPrefix"]

_POSITION_BITS = 48


@dataclass(frozen=True, slots=True, repr=False)
class LogPrefix(TransactionSet):
    """The beginning of a binary log. Made by ``up_to`` and by operations on others."""

    EMPTY: ClassVar[LogPrefix]

    _runs: tuple[tuple[str, Bounds], ...]  # by the base name of the files

    @classmethod
    def up_to(cls, coordinates: BinlogCoordinates) -> LogPrefix:
        """Raises IncomparableCoordinatesError for coordinates that are no place in a numbered log."""
        if coordinates.is_empty:
            return cls.EMPTY
        number = coordinates.file_number
        if number is None or coordinates.is_detached or coordinates.is_relay:
            raise IncomparableCoordinatesError(f"{coordinates} is not a place in a numbered binary log")
        base = coordinates.log_file.rpartition(".")[0]
        return cls(((base, (0, (number << _POSITION_BITS) + coordinates.log_pos + 1)),))

    def __str__(self) -> str:
        return ", ".join(
            (f"from {_place(base, start)} " if start else "") + f"up to {_place(base, end)}"
            for base, bounds in self._runs
            for start, end in intervals_of(bounds)
        )

    def __repr__(self) -> str:
        return f"<LogPrefix {self}>"

    @property
    def count(self) -> int:
        """A lower bound: how many transactions lie between two positions is not known."""
        return len(self._runs)

    @property
    def size(self) -> int:
        """In bytes; larger than any file if it spans several."""
        return sum(end - start for _, bounds in self._runs for start, end in intervals_of(bounds))


LogPrefix.EMPTY = LogPrefix(())


def _place(base: str, bound: int) -> str:
    number, position = divmod(bound - 1, 1 << _POSITION_BITS)
    return f"{base}.{number:06d}:{position}"
