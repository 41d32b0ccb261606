"""Parses, formats and compares MySQL GTID sets.

A set is written ``uuid:1-3:7:tag:1-5,\\nuuid:9`` (tags since MySQL 8.3). Parsing and formatting match
MySQL 9.7, which tests/property/test_gtid_against_server.py verifies. In short:

* Entries are separated by commas. Blank entries, and ASCII white space around any part, are ignored.
* UUIDs (with dashes, with dashes and braces, or as 32 digits) and tags are case-insensitive.
* A tag applies to the intervals that follow it, up to the next tag or comma.
* An interval that ends before it starts is empty, and so is a UUID or a tag without intervals.
* The output is in lower case, with one entry per UUID, sorted by UUID and joined by a comma and a newline.
  Within an entry, untagged intervals come first, then tags in ASCII order. Adjacent intervals are merged.

``services.model.transactions`` implements the set operations. ``services.model.mariadb_gtid`` handles
MariaDB's GTIDs (``0-1-100``), which are positions rather than sets.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from itertools import groupby
from typing import ClassVar, NamedTuple

from services.model.transactions import Bounds, TransactionSet, bounds_of, intervals_of

MAX_GNO = 2**63 - 2
"""The highest transaction number that a server accepts in a set."""

MAX_TEXT_LENGTH = 4 * 1024 * 1024
"""The input limit in characters. It allows about 400,000 intervals, which take a second to parse."""

_SPACE = " \t\n\v\f\r"
_INTERVAL = re.compile(rf"[{_SPACE}]*([0-9]+)[{_SPACE}]*(?:-[{_SPACE}]*([0-9]+)[{_SPACE}]*)?")
_TAG = re.compile(rf"[{_SPACE}]*([A-Za-z_][A-Za-z0-9_]{{0,31}})[{_SPACE}]*")
_DASHED = r"[0-9A-Fa-f]{8}(?:-[0-9A-Fa-f]{4}){3}-[0-9A-Fa-f]{12}"
_UUID = re.compile(rf"{_DASHED}|\{{{_DASHED}\}}|[0-9A-Fa-f]{{32}}")

_MAX_DIGITS = len(str(MAX_GNO))


class GtidSyntaxError(ValueError):
    """Raised when a string is not a valid GTID set. The message quotes the invalid part."""


class GtidSource(NamedTuple):
    """The origin of a transaction: a server UUID and an optional tag. Each pair is numbered from 1."""

    uuid: str
    tag: str


@dataclass(frozen=True, slots=True, repr=False)
class GtidSet(TransactionSet):
    """A set of MySQL transactions. Create one with ``parse`` or with a set operation."""

    EMPTY: ClassVar[GtidSet]

    _runs: tuple[tuple[GtidSource, Bounds], ...]

    @classmethod
    @lru_cache(maxsize=64)  # the servers of a cluster are compared with the same few sets
    def parse(cls, text: str) -> GtidSet:
        """Parse a GTID set as MySQL does; "" is the empty set. Raises GtidSyntaxError."""
        if len(text) > MAX_TEXT_LENGTH:
            raise GtidSyntaxError(
                f"the GTID set starting with {_quote(text)} is too long: {len(text)} characters,"
                f" but the limit is {MAX_TEXT_LENGTH}"
            )
        parsed: dict[GtidSource, list[tuple[int, int]]] = {}
        for piece in text.split(","):
            if stripped := piece.strip(_SPACE):
                _parse_entry(stripped, parsed)
        return cls(tuple((source, bounds_of(parsed[source])) for source in sorted(parsed) if parsed[source]))

    def __str__(self) -> str:
        """Format the set as MySQL does in ``@@gtid_executed``."""
        pieces = []
        for uuid, runs in groupby(self._runs, key=lambda run: run[0].uuid):
            parts = [uuid]
            for source, bounds in runs:
                if source.tag:
                    parts.append(source.tag)
                parts += (f"{s}-{e - 1}" if e - s > 1 else str(s) for s, e in intervals_of(bounds))
            pieces.append(":".join(parts))
        return ",\n".join(pieces)

    def __repr__(self) -> str:
        return f"GtidSet.parse({_quote(str(self))})"

    def iter_gtids(self) -> Iterator[str]:
        """Yield every GTID in the set, as ``uuid:5`` or ``uuid:tag:5``."""
        for source, bounds in self._runs:
            prefix = ":".join(filter(None, source))
            for start, end in intervals_of(bounds):
                yield from (f"{prefix}:{number}" for number in range(start, end))

    def sources(self) -> frozenset[GtidSource]:
        """Return the (uuid, tag) pairs that have at least one transaction in the set."""
        return frozenset(source for source, _ in self._runs)

    def only(self, uuids: Iterable[str]) -> GtidSet:
        """Return the transactions of the given servers, with any tag. UUIDs must be in the dashed form."""
        wanted = _normalize_uuids(uuids)
        return GtidSet(tuple(run for run in self._runs if run[0].uuid in wanted))

    def without(self, uuids: Iterable[str]) -> GtidSet:
        """Return the set without the given servers' transactions, with any tag. UUIDs must have dashes."""
        unwanted = _normalize_uuids(uuids)
        return GtidSet(tuple(run for run in self._runs if run[0].uuid not in unwanted))


GtidSet.EMPTY = GtidSet(())


def _parse_entry(piece: str, parsed: dict[GtidSource, list[tuple[int, int]]]) -> None:
    """Parse one entry, such as ``uuid:1-3:tag:5``, and add its half-open intervals to ``parsed``."""
    uuid_text, *parts = piece.split(":")
    uuid_text = uuid_text.strip(_SPACE)
    if not _UUID.fullmatch(uuid_text):
        raise GtidSyntaxError(
            f"{_quote(piece)} does not begin with a server's UUID: expected uuid:1-5 or uuid:tag:1-5"
        )
    digits = uuid_text.strip("{}").replace("-", "").lower()
    uuid = "-".join((digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:]))
    intervals = parsed.setdefault(GtidSource(uuid, ""), [])
    for part in parts:
        if match := _INTERVAL.fullmatch(part):
            first, last = match.groups()
            start = _parse_number(first, piece, lowest=1)
            end = start + 1 if last is None else _parse_number(last, piece, lowest=0) + 1
            if start < end:
                intervals.append((start, end))
        elif match := _TAG.fullmatch(part):
            intervals = parsed.setdefault(GtidSource(uuid, match[1].lower()), [])
        else:
            raise GtidSyntaxError(
                f"{_quote(part)} in {_quote(piece)} is neither an interval (7 or 1-5) nor a tag"
                " (up to 32 letters, digits and underscores, not beginning with a digit)"
            )


def _parse_number(digits: str, piece: str, *, lowest: int) -> int:
    # Check the length first: int() takes quadratic time on a long string, or rejects it.
    if len(digits) > _MAX_DIGITS:
        digits = digits.lstrip("0") or "0"
    if len(digits) > _MAX_DIGITS or not lowest <= (number := int(digits)) <= MAX_GNO:
        raise GtidSyntaxError(
            f"{_quote(digits)} in {_quote(piece)} is out of range: transactions are numbered 1 to {MAX_GNO}"
        )
    return number


def _normalize_uuids(uuids: Iterable[str]) -> frozenset[str]:
    assert not isinstance(uuids, str), "expected a collection of UUIDs, not a single UUID"
    return frozenset(uuid.strip(_SPACE).lower() for uuid in uuids)


def _quote(text: str) -> str:
    """Quote and truncate a string for use in a message."""
    return repr(text if len(text) <= 100 else text[:97] + "...")
