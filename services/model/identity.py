"""Tells whether the server at an address is still the one that a decision was made for."""

from __future__ import annotations

from dataclasses import dataclass

from services.model.gtid_text import format_gtids, parse_gtids
from services.model.instance import Instance
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    name: str
    """The ``server_uuid``, or on MariaDB the ``server_id``."""
    executed: TransactionSet


def identity_name(server_id: int, server_uuid: str) -> str:
    return server_uuid or f"server_id {server_id}"


def identity_of(server: Instance) -> Identity:
    return Identity(
        name=identity_name(server.server_id, "") if server.is_mariadb else server.server_uuid,
        executed=parse_gtids(server.executed, mariadb=server.is_mariadb),
    )


def why_other_server(expected: Identity, found: Identity) -> str:
    """Return how the server differs from the expected one, or "" if it is that one, with all its data."""
    if found.name != expected.name:
        return f"another server has taken its address: it is {found.name}, and was {expected.name}"
    executed = found.executed
    if isinstance(executed, MariadbGtidSet):  # a position has only the last GTID of each domain
        executed = MariadbGtidSet.reached(
            str(executed), MariadbGtidSet.parse(f"{expected.executed},{executed}")
        )
    if missing := expected.executed - executed:
        return f"it was replaced or has lost data: it no longer has {format_gtids(missing)}"
    return ""
