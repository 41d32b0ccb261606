"""Parses the GTIDs of a server in the format of its flavour."""

from __future__ import annotations

from services.model.gtid import GtidSet
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet

__all__ = ["parse_gtids"]


def parse_gtids(text: str, *, mariadb: bool) -> TransactionSet:
    """A GTID set of MySQL, or a state or position of MariaDB. Raises GtidSyntaxError."""
    return MariadbGtidSet.parse(text) if mariadb else GtidSet.parse(text)
