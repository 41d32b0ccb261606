"""Tells whether the server at an address is still the one that a decision was made for."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from services.model.gtid_text import format_gtids, parse_gtids
from services.model.instance import Instance
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet

_BY_SERVER_ID = "server_id "


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    name: str
    """The ``server_uuid``, or on MariaDB the ``server_id``."""
    executed: TransactionSet


def identity_name(server_id: int, server_uuid: str) -> str:
    return server_uuid or f"{_BY_SERVER_ID}{server_id}"


def identity_of(server: Instance) -> Identity:
    return Identity(
        name=identity_name(server.server_id, "") if server.is_mariadb else server.server_uuid,
        executed=parse_gtids(server.executed, mariadb=server.is_mariadb),
    )


def why_other_server(expected: Identity, found: Identity, cluster: Iterable[Identity] = ()) -> str:
    """Return how the server differs from the expected one, or "" if it is that one, with all its data."""
    if found.name != expected.name:
        return f"another server has taken its address: it is {found.name}, and was {expected.name}"
    executed = found.executed
    if isinstance(executed, MariadbGtidSet) and isinstance(expected.executed, MariadbGtidSet):
        # A position has only the last GTID of each domain. It implies others only if a member sent it.
        members = {_server_id(member) for member in cluster}
        received = executed.without([_server_id(found)])
        executed |= MariadbGtidSet.reached(str(received), expected.executed, members)
    if missing := expected.executed - executed:
        return f"it was replaced or has lost data: it no longer has {format_gtids(missing)}"
    return ""


def _server_id(identity: Identity) -> int:
    return int(identity.name.removeprefix(_BY_SERVER_ID)) if identity.name.startswith(_BY_SERVER_ID) else 0
