"""Builds the result of a poll from a simulated server."""

from __future__ import annotations

from typing import Any

from services.model.coordinates import BinlogCoordinates
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY
from services.model.reported_replica import ReportedReplica
from tests.simulation.recoveries.gtids import uuid_of
from tests.simulation.recoveries.servers import Server, Servers, lossless

_CANNOT_CONNECT = 2003
_PURGED = 1236
_DUPLICATE_KEY = 1062
_SEMI_SYNC_DEFAULTS = lossless(1)


def template(servers: Servers, server: Server) -> Instance:
    """Return an instance with the fields that never change between polls."""
    return Instance(
        key=server.key,
        server_id=server.number,
        server_uuid="" if server.is_mariadb else uuid_of(server.number),
        version="10.11.8-MariaDB" if server.is_mariadb else "8.4.3",
        flavor="MariaDB" if server.is_mariadb else "MySQL",
        binlog_format="ROW",
        log_bin_enabled=True,
        log_replica_updates_enabled=True,
        gtid_mode="" if server.is_mariadb else "ON",
        relay_log_recovery=server.relay_log_recovery,
        semi_sync_available=True,
        semi_sync_priority=min(1, servers.wait_count),
        data_center="here",
        promotion_rule=server.promotion_rule,
    )


def facts(servers: Servers, server: Server, now: float) -> dict[str, Any]:
    source = server.source
    errno = _CANNOT_CONNECT if server.receiver is ThreadState.OTHER else _PURGED * server.is_refused
    return {
        "read_only": server.read_only,
        "super_read_only": server.read_only and not server.is_mariadb,
        "uptime_seconds": int(now - server.started_at),
        "self_coordinates": BinlogCoordinates("binlog.000001", 4 + 100 * server.logged.bit_count()),
        "master_key": source.key if source is not None else NO_KEY,
        "source_host": source.name if source is not None else "",
        "master_server_id": server.source_id,
        "predecessor": None,  # a promotion sets it, and no probe reports it
        "receiver_state": server.receiver,
        "applier_state": server.applier,
        "last_io_errno": errno,
        "last_io_error": "error connecting to source" if errno else "",
        "last_sql_errno": _DUPLICATE_KEY * server.is_broken,
        "replication_lag_seconds": 0 if source is not None else None,
        "sql_delay_seconds": 3600 * server.is_delayed,
        "has_replication_filters": server.is_filtered,
        "replication_filters": "ignore_table=app.t" * server.is_filtered,
        **_gtids(servers, server),
        **_semi_sync(servers, server),
    }


def _gtids(servers: Servers, server: Server) -> dict[str, Any]:
    gtids, source = servers.gtids, server.source
    if server.is_mariadb:
        return {
            "gtid_binlog_state": gtids.text(server.logged),
            "gtid_slave_pos": gtids.position(server.applied),
            "gtid_io_pos": gtids.position(server.applied | server.retrieved) if source is not None else "",
            "gtid_binlog_start": gtids.text(server.purged),
            "using_mariadb_gtid": source is not None,
        }
    return {
        "executed_gtid_set": gtids.text(server.executed),
        "retrieved_gtid_set": gtids.text(server.retrieved),
        "gtid_purged": gtids.text(server.purged),
        "master_uuid": uuid_of(source.number) if source is not None else "",
        "using_oracle_gtid": source is not None,
    }


def _semi_sync(servers: Servers, server: Server) -> dict[str, Any]:
    settings, connected = server.semi_sync or _SEMI_SYNC_DEFAULTS, servers.connected_to(server)
    return {
        "registered_replicas": tuple(
            ReportedReplica(hostname=replica.name, port=3306, server_id=replica.number)
            for replica in connected
        ),
        "semi_sync_master_enabled": server.semi_sync is not None,
        "semi_sync_master_status": server.semi_sync is not None,
        "semi_sync_master_timeout_ms": settings.timeout_ms,
        "semi_sync_master_wait_count": 0 if server.is_mariadb else settings.wait_count,
        "semi_sync_master_wait_point": settings.wait_point,
        "semi_sync_master_wait_no_replica": settings.wait_no_replica,
        "semi_sync_master_clients": sum(replica.connected_to_acknowledge for replica in connected),
        "semi_sync_replica_enabled": server.acknowledges,
        "semi_sync_replica_status": server.receiver is ThreadState.RUNNING
        and server.connected_to_acknowledge,
    }
