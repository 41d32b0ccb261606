"""Works out from binary log events which client connections wrote a series of transactions."""

from __future__ import annotations

from services.mysql.binlogs.row_events import decompress_payload
from services.mysql.binlogs.row_images import UnreadableEventError

_BODY = 19
_WITH_THREAD_ID = frozenset({2, 18, 165})
"""Event types: query, the statement of LOAD DATA, and MariaDB's compressed query."""
_PAYLOAD, _MARIADB_GTID = 40, 162
_HAS_COMMIT_ID = 2
_MAX_TRACKED_CONNECTIONS = 100_001
"""One more than the maximum value of ``max_connections``."""


class ClientTracker:
    """Call `begin` with each transaction's GTID event, and `feed` with its other events."""

    def __init__(self) -> None:
        self.commit_groups: int | None = None
        """The number of group commits that wrote the transactions. Only MariaDB logs this."""
        self._transactions = self._identified = 0
        self._awaits_id = self._has_repeated = False
        self._connections: set[bytes] = set()
        self._commit_id = b""

    @property
    def share_a_connection(self) -> bool | None:
        """Return whether one connection wrote two of the transactions, or None if the events do not tell."""
        if self._has_repeated or self._transactions <= 1:
            return self._has_repeated
        return False if self._identified == self._transactions else None

    def begin(self, event: bytes) -> None:
        self._transactions += 1
        self._awaits_id = True
        if event[4] == _MARIADB_GTID:
            has_id = event[_BODY + 12] & _HAS_COMMIT_ID  # a transaction that commits alone has none
            commit_id = event[_BODY + 13 : _BODY + 21] if has_id else b""
            self.commit_groups = (self.commit_groups or 0) + (not has_id or commit_id != self._commit_id)
            self._commit_id = commit_id

    def feed(self, event: bytes) -> None:
        if not self._awaits_id:
            return
        if event[4] == _PAYLOAD:
            event = _start_of_payload(event)
        if len(event) < _BODY + 4 or event[4] not in _WITH_THREAD_ID:
            return
        connection = event[5:9] + event[_BODY : _BODY + 4]  # server ID and thread ID
        self._awaits_id = False
        self._identified += 1
        self._has_repeated |= connection in self._connections
        if len(self._connections) < _MAX_TRACKED_CONNECTIONS:
            self._connections.add(connection)


def _start_of_payload(event: bytes) -> bytes:
    """Return the first bytes of a compressed transaction, which begins with BEGIN, or b"" if unreadable."""
    try:
        return decompress_payload(event, _BODY + 4)
    except UnreadableEventError:
        return b""
