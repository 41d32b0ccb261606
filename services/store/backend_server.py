"""Identifies the server behind a backend connection, and checks that it belongs to its group's majority."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

import pymysql

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.store.errors import StoreUnavailableError

_VARIABLES = (
    "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('server_uuid', 'server_id', 'hostname', 'port', "
    "'group_replication_group_name', 'wsrep_cluster_address')"
)
_GALERA = "SHOW GLOBAL STATUS LIKE 'wsrep_cluster_status'"
_GROUP = "SELECT group_replication_get_communication_protocol()"
"""Fails unless the member is online and in the majority. Unlike the group's tables, it needs no privilege."""
_ER_CANT_INITIALIZE_UDF = 1123


@dataclass(frozen=True, slots=True, kw_only=True)
class BackendServer:
    server_uuid: str
    server_id: int
    hostname: str
    port: int
    is_in_group: bool

    def among(self, watched: Iterable[Instance]) -> frozenset[InstanceKey]:
        """Find this server among the monitored servers, unless its group keeps the store up without it."""
        return frozenset() if self.is_in_group else frozenset(db.key for db in watched if self._matches(db))

    def _matches(self, server: Instance) -> bool:
        if self.server_uuid:
            return server.server_uuid == self.server_uuid
        return (server.server_id, server.reported_hostname, server.key.port) == (
            self.server_id,
            self.hostname,
            self.port,
        )


def identify_server(cursor: Any, name: str) -> BackendServer:
    """Identify the connected server. Raises StoreUnavailableError if it is a member outside its group.

    Such a member would act as a separate store. Only new connections need this check, because a running
    member that leaves its group rejects writes by itself.
    """
    cursor.execute(_VARIABLES)
    values = dict(cursor.fetchall())
    group, galera = values.get("group_replication_group_name"), values.get("wsrep_cluster_address")
    if group and not _is_in_majority(cursor):
        raise StoreUnavailableError(
            f"the store {name} is not used because it is not an online member of its group's majority: run "
            "START GROUP_REPLICATION on it, or unset group_replication_group_name if it is standalone"
        )
    if galera and not _is_in_primary_component(cursor):
        raise StoreUnavailableError(
            f"the store {name} is not used because it is outside the primary component of its Galera "
            "cluster: restart it as a member, or unset wsrep_cluster_address if it is standalone"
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
        if error.args[0] != _ER_CANT_INITIALIZE_UDF:
            raise
        return False
    return True


def _is_in_primary_component(cursor: Any) -> bool:
    cursor.execute(_GALERA)
    return dict(cursor.fetchall()).get("wsrep_cluster_status") == "Primary"
