"""Recognises a result that differs from the previous one only in a few values of unchanged length.

Between two polls of a busy server, positions and counters advance and the rest of a result stays the same.
Reading just those values is several times faster than parsing the rows.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from functools import lru_cache
from itertools import chain, pairwise

__all__ = ["Cell", "ResultPattern", "TextRow"]

TextRow = dict[str, str | None]
Cell = tuple[int, str]
"""A row number and a column name."""


class ResultPattern:
    """The rows of a result as bytes, with gaps for the values that change."""

    __slots__ = ("_fixed", "_layout", "cells")

    def __init__(self, body: bytes, spans: Mapping[Cell, tuple[int, int]]) -> None:
        """``spans`` holds the start and end offsets in ``body`` of each value that may change."""
        self.cells = tuple(sorted(spans, key=spans.__getitem__))
        edges = (0, *chain.from_iterable(spans[cell] for cell in self.cells), len(body))
        self._layout = _layout(tuple(end - start for start, end in pairwise(edges)))
        self._fixed = self._layout.unpack(body)[::2]

    def read(self, data: bytes, at: int, before: list[TextRow]) -> list[TextRow] | None:
        """Return the rows at the offset, or None if they do not match. Unchanged objects are reused."""
        if len(data) - at < self._layout.size:
            return None
        parts = self._layout.unpack_from(data, at)
        if parts[::2] != self._fixed:
            return None
        rows = before
        for (number, name), value in zip(self.cells, parts[1::2], strict=True):
            text = value.decode("utf-8", "replace")
            if text != before[number][name]:
                if rows is before:
                    rows = before.copy()
                if rows[number] is before[number]:
                    rows[number] = before[number].copy()
                rows[number][name] = text
        return rows


@lru_cache(maxsize=1024)
def _layout(sizes: tuple[int, ...]) -> struct.Struct:
    return struct.Struct("".join(f"{size}s" for size in sizes))
