"""Derives transaction sets from MariaDB's GTID states and positions.

A GTID is ``domain-server-sequence``. A *state* (``gtid_binlog_state``) has the highest sequence number for
each domain and server. A *position* (``gtid_slave_pos``, ``Gtid_IO_Pos``) has only the last transaction of
each domain. Both are written ``0-1-100,0-2-150,1-1-7``.

Both are interpreted as sets by two rules, which hold for MariaDB servers that replicate from one another:

1. A replica that has a transaction from a server also has that server's earlier transactions in the domain.
   So ``0-1-100`` stands for sequence numbers 1 to 100 of server 1 in domain 0.
2. Within one history, a domain's sequence numbers increase regardless of which server assigns them. So a
   position implies more transactions if its history is known (see ``MariadbGtidSet.reached``).

A set difference may not start at 1. It is written ``0-1-101..105``, a notation that only orchestray uses.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from functools import lru_cache
from itertools import groupby
from typing import ClassVar, NamedTuple

from services.model.gtid import GtidSyntaxError
from services.model.transactions import Bounds, TransactionSet, bounds_of, intervals_of

MAX_SEQUENCE = 2**64 - 1
_MAX_ID = 2**32 - 1
_MAX_TEXT_LENGTH = 1024 * 1024
_GTID_PATTERN = re.compile(r"([0-9]{1,10})-([0-9]{1,10})-([0-9]{1,20})(?:\.\.([0-9]{1,20}))?")


class MariadbSource(NamedTuple):
    """The origin of a transaction: a replication domain and a server id."""

    domain: int
    server: int


@dataclass(frozen=True, slots=True, repr=False)
class MariadbGtidSet(TransactionSet):
    """A set of MariaDB transactions. Create one with ``parse``, ``reached`` or a set operation."""

    EMPTY: ClassVar[MariadbGtidSet]

    _runs: tuple[tuple[MariadbSource, Bounds], ...]

    @classmethod
    @lru_cache(maxsize=64)  # the servers of a cluster are compared with the same few states
    def parse(cls, text: str) -> MariadbGtidSet:
        """Parse a state, a position or ``str()`` output; "" is the empty set. Raises GtidSyntaxError."""
        if len(text) > _MAX_TEXT_LENGTH:
            raise GtidSyntaxError(f"the MariaDB GTID state is too long: {len(text)} characters")
        parsed: dict[MariadbSource, list[tuple[int, int]]] = {}
        for piece in filter(None, (part.strip() for part in text.split(","))):
            source, interval = _parse_gtid(piece)
            parsed.setdefault(source, []).append(interval)
        runs = ((source, bounds_of(i for i in parsed[source] if i[0] < i[1])) for source in sorted(parsed))
        return cls(tuple(run for run in runs if run[1]))

    @classmethod
    def reached(cls, position: str, history: MariadbGtidSet, masters: Collection[int] = ()) -> MariadbGtidSet:
        """Return the transactions of a replica at ``position`` whose source has executed ``history``.

        Later transactions from the servers in ``masters`` count as part of the history. In a domain where the
        position is outside the history, the result has only the transactions of the position's own server.
        """
        at = cls.parse(position)
        known = dict(history._runs)
        if (
            len(known) == len(at._runs) == 1
            and at._runs[0][0] in known
            and at._runs[0][1] == (1, at._runs[0][1][-1])
        ):
            return at  # only one server has ever written
        before: dict[MariadbSource, Bounds] = {}
        for source, bounds in at._runs:
            if source not in known and source.server not in masters:
                continue
            for other, others in known.items():
                if other.domain == source.domain:
                    limit = cls(((other, (1, bounds[-1])),))
                    shared = dict((limit & cls(((other, others),)))._runs).get(other, ())
                    before[other] = max(before.get(other, ()), shared)
        return at | cls(tuple(sorted((source, bounds) for source, bounds in before.items() if bounds)))

    def position_before(self) -> str:
        """Return the position that precedes these transactions in each of their domains."""
        first = sorted((source.domain, bounds[0], source.server) for source, bounds in self._runs)
        earliest = (next(runs) for _, runs in groupby(first, key=lambda run: run[0]))
        return ",".join(f"{domain}-{server}-{start - 1}" for domain, start, server in earliest)

    def __str__(self) -> str:
        return ",".join(
            f"{source.domain}-{source.server}-{_format_interval(start, end)}"
            for source, bounds in self._runs
            for start, end in intervals_of(bounds)
        )

    def __repr__(self) -> str:
        return f"MariadbGtidSet.parse({str(self)[:100]!r})"

    @property
    def count(self) -> int:
        """Return a lower bound on the number of transactions, counting each number once per domain."""
        total = 0
        for _, runs in groupby(self._runs, key=lambda run: run[0].domain):
            merged = bounds_of(interval for _, bounds in runs for interval in intervals_of(bounds))
            total += sum(end - start for start, end in intervals_of(merged))
        return total

    def in_domains_of(self, other: MariadbGtidSet) -> MariadbGtidSet:
        """Return the transactions in the domains that also occur in ``other``."""
        domains = {source.domain for source, _ in other._runs}
        return MariadbGtidSet(tuple(run for run in self._runs if run[0].domain in domains))

    def with_history_before(self, server: int, history: MariadbGtidSet) -> MariadbGtidSet:
        """Add what a former source, ``server``, had logged before its last transaction in this set.

        Only origins that this set lacks entirely are added: a reset of the binary logs forgets them.
        """
        position = MariadbGtidSet(tuple(run for run in (self & history)._runs if run[0].server == server))
        known = dict(self._runs)
        earlier = self.reached(str(position), history)._runs
        return self | MariadbGtidSet(tuple(run for run in earlier if run[0] not in known))

    def without(self, servers: Iterable[int]) -> MariadbGtidSet:
        unwanted = frozenset(servers)
        return MariadbGtidSet(tuple(run for run in self._runs if run[0].server not in unwanted))


MariadbGtidSet.EMPTY = MariadbGtidSet(())


def _format_interval(start: int, end: int) -> str:
    if start == 1:
        return str(end - 1)
    return f"{start}..{end - 1}"


def _parse_gtid(piece: str) -> tuple[MariadbSource, tuple[int, int]]:
    match = _GTID_PATTERN.fullmatch(piece)
    if match is None:
        raise GtidSyntaxError(
            f"{piece[:100]!r} is not a MariaDB GTID: expected domain-server-sequence, such as 0-1-100"
        )
    domain, server, first, last = (int(part) if part else 0 for part in match.groups())
    if domain > _MAX_ID or server > _MAX_ID or max(first, last) > MAX_SEQUENCE:
        raise GtidSyntaxError(f"{piece[:100]!r} is out of range: domain and server 2^32-1, sequence 2^64-1")
    if match[4] is None:
        return MariadbSource(domain, server), (1, first + 1)
    return MariadbSource(domain, server), (max(1, first), last + 1)
