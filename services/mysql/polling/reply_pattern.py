"""Recognises a reply that differs from an earlier one only in chosen values, without parsing it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import lru_cache

from services.mysql.protocol.text_protocol import NULL, MalformedError, Result, read_int

Cell = tuple[int, int, str]
"""The numbers of a result and of a row, and the name of a column."""
Gaps = Callable[[int, int], Collection[str]]
"""Returns the columns whose values may change, given the numbers of a result and of a row."""

_LENGTH_BYTES = 3
"""A packet begins with its length, which changes with the length of any value in it."""
_END_BYTES = 5
_SHARED_BYTES = range(200, 2**14)


class ReplyPattern:
    """The bytes of a reply, with gaps. ``cells`` names the gaps, in the order of their values."""

    __slots__ = ("_steps", "cells", "end")

    def __init__(self, results: Sequence[Result], gaps: Gaps) -> None:
        steps: list[tuple[bytes, int, bool]] = []
        cells: list[Cell] = []
        fixed = b""
        for piece in _pieces(results, gaps):
            if isinstance(piece, bytes):
                fixed += piece
                continue
            steps.append((_shared(fixed), len(fixed) + (0 if piece else _LENGTH_BYTES), bool(piece)))
            cells += [piece] if piece else []
            fixed = b""
        self._steps = (*steps, (_shared(fixed), len(fixed), False))
        self.cells = tuple(cells)
        self.end = fixed[-_END_BYTES:]
        """The last bytes, whose status flags say that no other result follows."""

    def read(self, reply: bytes) -> list[bytes | None] | None:
        """Return the values in the gaps, or None if the reply differs anywhere else."""
        values: list[bytes | None] = []
        at, has_at = 0, reply.startswith
        try:
            for fixed, size, has_value in self._steps:
                if not has_at(fixed, at):
                    return None
                at += size
                if not has_value:
                    continue
                length, start = reply[at], at + 1
                if length == NULL:
                    at = start
                    values.append(None)
                    continue
                if length > NULL:
                    length, start = read_int(reply, at)
                at = start + length
                values.append(reply[start:at])
        except IndexError, MalformedError:
            return None
        return values if at == len(reply) else None


def _pieces(results: Sequence[Result], gaps: Gaps) -> Iterator[bytes | Cell | None]:
    """Yield the fixed bytes, each cell that may change, and None for the length of its row."""
    for number, result in enumerate(results):
        body, done = result.body, 0
        yield result.head
        for row, start in enumerate((0, *result.ends)[:-1]):
            if not (changing := gaps(number, row)):
                continue
            yield from (body[done:start], None)
            done, at = start + _LENGTH_BYTES, start + _LENGTH_BYTES + 1
            for name in result.names:
                length, value = (0, at + 1) if body[at] == NULL else read_int(body, at)
                if name in changing:
                    yield from (body[done:at], (number, row, name))
                    done = value + length
                at = value + length
        yield body[done:]


def _shared(fixed: bytes) -> bytes:
    """Most of a reply is the same on all servers of a version, and would take 10 KiB for each of them."""
    return _first_equal(fixed) if len(fixed) in _SHARED_BYTES else fixed


@lru_cache(maxsize=512)
def _first_equal(fixed: bytes) -> bytes:
    return fixed
