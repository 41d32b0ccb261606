"""Parses GTIDs in either MySQL or MariaDB format."""

from __future__ import annotations

from services.model.gtid import GtidSet
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet

_MAX_SHOWN = 1000


def parse_gtids(text: str, *, mariadb: bool) -> TransactionSet:
    """Parse a MySQL GTID set, or a MariaDB GTID state or position. Raises GtidSyntaxError."""
    return MariadbGtidSet.parse(text) if mariadb else GtidSet.parse(text)


def format_gtids(transactions: TransactionSet) -> str:
    """Format a GTID set for a message, on one line and shortened if it is long."""
    text = transactions.single_line()
    return text if len(text) <= _MAX_SHOWN else f"{text[:_MAX_SHOWN]}…"
