"""Parses GTIDs in either MySQL or MariaDB format."""

from __future__ import annotations

from services.model.gtid import GtidSet
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet

__all__ = ["parse_gtids"]


def parse_gtids(text: str, *, mariadb: bool) -> TransactionSet:
    """Parse a MySQL GTID set, or a MariaDB GTID state or position. Raises GtidSyntaxError."""
    return MariadbGtidSet.parse(text) if mariadb else GtidSet.parse(text)
