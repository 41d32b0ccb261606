"""Identifies the server behind a backend connection, and checks that it belongs to its group's majority."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

import pymysql

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.store.errors import StoreUnavailableError

__all__ = ["BackendServer", "checked_server"]

_VARIABLES = (
    "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('server_uuid', 'server_id', 'hostname', 'port', "
    "'group_replication_group_name', 'wsrep_cluster_address')"
)
_GALERA = "SHOW GLOBAL STATUS LIKE 'wsrep_cluster_status'"
_GROUP = "SELECT group_replication_get_communication_protocol()"
"""Fails unless the member is online in a majority. Unlike the group's tables, it needs no privilege."""
_FUNCTION_REFUSES = 1123


@dataclass(frozen=True, slots=True, kw_only=True)
class BackendServer:
    server_uuid: str
    server_id: int
    hostname: str
    port: int
    is_in_group: bool

    def among(self, watched: Iterable[Instance]) -> frozenset[InstanceKey]:
        """Find it among the watched servers, unless its group keeps the store available without it."""
        return frozenset() if self.is_in_group else frozenset(one.key for one in watched if self._is(one))

    def _is(self, server: Instance) -> bool:
        if self.server_uuid:
            return server.server_uuid == self.server_uuid
        return (server.server_id, server.reported_hostname, server.key.port) == (
            self.server_id,
            self.hostname,
            self.port,
        )


def checked_server(cursor: Any, name: str) -> BackendServer:
    """Raises StoreUnavailableError for a member outside its group: it would be a separate store.

    A running member that leaves its group refuses writes by itself, so only new connections are checked.
    """
    cursor.execute(_VARIABLES)
    values = dict(cursor.fetchall())
    group, galera = values.get("group_replication_group_name"), values.get("wsrep_cluster_address")
    if group and not _is_in_majority(cursor):
        raise StoreUnavailableError(
            f"the store {name} is not an online member of the majority of its replication group, and is not "
            "used: run START GROUP_REPLICATION there, or unset group_replication_group_name if it has none"
        )
    if galera and not _is_in_primary_component(cursor):
        raise StoreUnavailableError(
            f"the store {name} is outside the primary component of its Galera cluster, and is not used: "
            "restart it as a member, or unset wsrep_cluster_address if it has none"
        )
    return BackendServer(
        server_uuid=values.get("server_uuid", ""),
        server_id=int(values["server_id"]),
        hostname=values["hostname"],
        port=int(values["port"]),
        is_in_group=bool(group or galera),
    )


def _is_in_majority(cursor: Any) -> bool:
    try:
        cursor.execute(_GROUP)
    except pymysql.err.MySQLError as error:
        if error.args[0] != _FUNCTION_REFUSES:
            raise
        return False
    return True


def _is_in_primary_component(cursor: Any) -> bool:
    cursor.execute(_GALERA)
    return dict(cursor.fetchall()).get("wsrep_cluster_status") == "Primary"
