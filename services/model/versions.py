"""Parses and compares server versions, and identifies the product from a version string.

Version numbers of different flavours are not comparable: MariaDB 10.11 is neither newer nor older than MySQL
8.4. Check ``is_mariadb`` or the flavour before comparing them.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import lru_cache, total_ordering

_NUMBERS = re.compile(r"[0-9]{1,9}(?:\.[0-9]{1,9}){0,3}(?![0-9])")
_HANDSHAKE_PREFIX = "5.5.5-"  # MariaDB 10 and 11 put it before their version in the handshake


@total_ordering
@dataclass(frozen=True, slots=True, eq=False)
class Version:
    """A server version, compared by its numbers only: 9.7.4-2 equals 9.7.4, and 8.4 equals 8.4.0."""

    text: str
    """The version string as the server reported it."""
    numbers: tuple[int, ...]
    """The leading numbers, such as (9, 7, 4) for ``9.7.4-2``. A version without any sorts as the oldest."""

    @classmethod
    def parse(cls, text: str) -> Version:
        """Parse ``@@version`` or the version in a handshake. This never raises an error."""
        return _parse_version(text)

    def __str__(self) -> str:
        return self.text

    def __eq__(self, other: object) -> bool:
        return self._sort_key == other._sort_key if isinstance(other, Version) else NotImplemented

    def __lt__(self, other: object) -> bool:
        return self._sort_key < other._sort_key if isinstance(other, Version) else NotImplemented

    def __hash__(self) -> int:
        return hash(self._sort_key)

    @property
    def major(self) -> str:
        """Return the first two numbers, such as "9.7", or "" if there are none."""
        return ".".join(str(number) for number in self.numbers[:2])

    @property
    def is_mariadb(self) -> bool:
        return "mariadb" in self.text.lower()

    @property
    def is_maxscale(self) -> bool:
        return "maxscale" in self.text.lower()

    @property
    def _sort_key(self) -> tuple[int, ...]:
        numbers = self.numbers
        while numbers and numbers[-1] == 0:
            numbers = numbers[:-1]
        return numbers


@lru_cache(maxsize=1024)
def _parse_version(text: str) -> Version:
    """Parse a version. The result is cached, because planning compares every pair of servers."""
    rest = text.strip()
    if "mariadb" in rest.lower():
        rest = rest.removeprefix(_HANDSHAKE_PREFIX)
    match = _NUMBERS.match(rest)
    return Version(text, tuple(int(number) for number in match[0].split(".")) if match else ())


def flavor(version: str, version_comment: str) -> str:
    """Return the API's name for the product, given ``@@version`` and ``@@version_comment``.

    The result is the first match of "MariaDB", "Percona", "MaxScale" and "MySQL" (including NDB). It is
    "unknown" if there is no version number, as with the ``Unknown`` of a server that was never reached.
    """
    parsed = Version.parse(version)
    if parsed.is_mariadb:
        return "MariaDB"
    if "percona" in version_comment.lower():
        return "Percona"
    if parsed.is_maxscale:
        return "MaxScale"
    return "MySQL" if parsed.numbers else "unknown"
