"""Binary log coordinates: a log file and a byte position in it.

Files are ordered by their numeric suffix. A string comparison would wrongly sort ``mysql-bin.1000000``
before ``mysql-bin.999999``.
"""

from __future__ import annotations

import re

from services.model.value import Value

_MAX_POSITION = 2**63 - 1
INNODB_BINLOG_SUFFIX = ".ibb"
"""MariaDB's InnoDB-based binary logs are named ``binlog-000001.ibb``, and most event offsets are 0."""
_NUMBERED_FILE = re.compile(
    r"(?P<base>.+)(?:\.|(?P<innodb>-))(?P<number>[0-9]{1,19})(?(innodb)\.ibb)", re.DOTALL
)
_POSITION = re.compile(r"[0-9]{1,19}")


class InvalidCoordinatesError(ValueError):
    """Raised when a string is not a valid ``file:position``."""


class IncomparableCoordinatesError(ValueError):
    """Raised when two coordinates cannot be ordered because they belong to different log sequences."""


class BinlogCoordinates(Value, frozen=True):
    """A position in a binary log, or in a relay log if ``is_relay`` is set.

    ``log_pos`` is in bytes. Equality compares the fields and never raises. Ordering is by file number, then
    by position. It raises IncomparableCoordinatesError, rather than guess which server is ahead, unless both
    sides have the same base name and log type, and neither is empty or detached.
    """

    log_file: str
    log_pos: int
    is_relay: bool = False

    def __str__(self) -> str:
        return f"{self.log_file}:{self.log_pos}"

    def __le__(self, other: BinlogCoordinates) -> bool:
        return self < other or self == other

    def __gt__(self, other: BinlogCoordinates) -> bool:
        return not self <= other

    def __ge__(self, other: BinlogCoordinates) -> bool:
        return not self < other

    def __lt__(self, other: object) -> bool:
        if not isinstance(other, BinlogCoordinates):
            return NotImplemented
        if self.is_relay != other.is_relay:
            raise IncomparableCoordinatesError(f"{self} and {other}: only one is a relay log position")
        base, number = self._base_and_number()
        other_base, other_number = other._base_and_number()
        if base != other_base:
            raise IncomparableCoordinatesError(
                f"{self} and {other}: {base!r} and {other_base!r} are different log file sequences"
            )
        # The file name breaks the tie between x.1 and x.000001, to keep the order consistent with ==.
        return (number, self.log_pos, self.log_file) < (other_number, other.log_pos, other.log_file)

    @classmethod
    def parse(cls, text: str, *, is_relay: bool = False) -> BinlogCoordinates:
        """Parse coordinates in the form ``file:position``.

        Raises InvalidCoordinatesError if a part is missing or the position is not within 0..2^63-1.
        """
        log_file, colon, position = text.strip().rpartition(":")
        if not colon:
            raise InvalidCoordinatesError(f"no position in {text!r}: expected file:position")
        if not _POSITION.fullmatch(position) or int(position) > _MAX_POSITION:
            raise InvalidCoordinatesError(f"the position in {text!r} is not a number within 0..2^63-1")
        if not log_file and int(position) != 0:
            raise InvalidCoordinatesError(f"no file name in {text!r}: expected file:position")
        return cls(log_file, int(position), is_relay)

    @property
    def is_empty(self) -> bool:
        """Return whether the file name is empty: binary logging is off, or nothing has been read yet."""
        return not self.log_file

    @property
    def is_detached(self) -> bool:
        """Return whether the file name was prefixed with ``//`` to keep the replica from replicating."""
        return self.log_file.startswith("//")

    @property
    def file_number(self) -> int | None:
        """Return the numeric suffix of the file name, or None if it has none."""
        match = _NUMBERED_FILE.fullmatch(self.log_file)
        return int(match["number"]) if match else None

    def _base_and_number(self) -> tuple[str, int]:
        match = _NUMBERED_FILE.fullmatch(self.log_file)
        if match is None or self.is_detached:
            raise IncomparableCoordinatesError(
                f"{str(self)!r} cannot be compared: it is not a position in a numbered log file"
            )
        return match["base"], int(match["number"])


NO_COORDINATES = BinlogCoordinates("", 0)
"""The placeholder for unknown coordinates, or for a server without a binary log."""
