"""GTIDs of simulated transactions, in MySQL or MariaDB format. A set is an int with a bit per transaction."""

from __future__ import annotations

from functools import cache

from services.model.gtid_text import parse_gtids
from services.model.transactions import TransactionSet


def uuid_of(server_id: int) -> str:
    return f"{server_id:08x}-0000-0000-0000-000000000000"


class Gtids:
    def __init__(self, *, mariadb: bool) -> None:
        self.mariadb = mariadb
        self._all: list[tuple[int, int, int]] = []  # domain, server id and sequence number, by bit
        self._texts: dict[int, str] = {0: ""}
        self._bits_by_gtid: dict[tuple[int, int, int], int] = {}
        self._reused: set[tuple[int, int, int]] = set()

    def _gtids_of(self, transactions: int) -> list[tuple[int, int, int]]:
        return [gtid for at, gtid in enumerate(self._all) if transactions >> at & 1]

    def new(self, server_id: int, logged: int, domain: int = 0) -> int:
        """Return the next transaction of a server whose binary log contains ``logged``."""
        if self.mariadb:
            earlier = [number for of, _, number in self._gtids_of(logged) if of == domain]
        else:
            earlier = [number for _, by, number in self._gtids_of(logged) if by == server_id]
        gtid, bit = (domain, server_id, max(earlier, default=0) + 1), 1 << len(self._all)
        self._all.append(gtid)
        if gtid in self._bits_by_gtid:
            self._reused.add(gtid)
        self._bits_by_gtid[gtid] = self._bits_by_gtid.get(gtid, 0) | bit
        return bit

    def with_same_gtids(self, transactions: int) -> int:
        """Add the transactions that have the same GTIDs: a restored server reuses numbers."""
        for gtid in self._reused:
            if transactions & self._bits_by_gtid[gtid]:
                transactions |= self._bits_by_gtid[gtid]
        return transactions

    def text(self, transactions: int) -> str:
        """Format the transactions as a MySQL GTID set or a MariaDB binlog state."""
        if transactions not in self._texts:
            self._texts[transactions] = (self._state if self.mariadb else self._set)(transactions)
        return self._texts[transactions]

    def position(self, transactions: int) -> str:
        """Return the MariaDB GTID position: the last GTID of each domain."""
        return ",".join(map(_format_gtid, {gtid[0]: gtid for gtid in self._gtids_of(transactions)}.values()))

    def _state(self, transactions: int) -> str:
        return ",".join(map(_format_gtid, {gtid[:2]: gtid for gtid in self._gtids_of(transactions)}.values()))

    def _set(self, transactions: int) -> str:
        by_server: dict[int, list[int]] = {}
        for _, server_id, number in self._gtids_of(transactions):
            by_server.setdefault(server_id, []).append(number)
        pieces = []
        for server_id, numbers in by_server.items():
            numbers.sort()
            is_whole = numbers[-1] - numbers[0] == len(numbers) - 1
            inside = f"{numbers[0]}-{numbers[-1]}" if is_whole else ":".join(map(str, numbers))
            pieces.append(f"{uuid_of(server_id)}:{inside}")
        return ",".join(pieces)

    def parse(self, text: str) -> int:
        named = parse_gtids(text, mariadb=self.mariadb)
        return sum(1 << at for at, gtid in enumerate(self._all) if _single(gtid, self.mariadb) <= named)


def _format_gtid(gtid: tuple[int, int, int]) -> str:
    return f"{gtid[0]}-{gtid[1]}-{gtid[2]}"


@cache
def _single(gtid: tuple[int, int, int], mariadb: bool) -> TransactionSet:
    """Return the set of this transaction alone. A plain MariaDB GTID would include all earlier ones."""
    _, server_id, number = gtid
    text = f"{_format_gtid(gtid)}..{number}" if mariadb else f"{uuid_of(server_id)}:{number}"
    return parse_gtids(text, mariadb=mariadb)
