"""Read a server's replication state directly, independently of the node's polls."""

from __future__ import annotations

import pymysql

from services.model.gtid import GtidSet
from services.mysql.dialect import modern_columns
from services.sandbox.server import MySQLServer

_SOURCE_SETTINGS = "rpl\\_semi\\_sync\\_%"


def state_of(server: MySQLServer) -> dict[str, object]:
    channel = modern_columns((server.query("SHOW REPLICA STATUS") or [{}])[0])
    variables = server.query(f"SHOW GLOBAL VARIABLES LIKE '{_SOURCE_SETTINGS}'")
    return {
        "read_only": server.variable("read_only"),
        "super_read_only": server.query("SHOW GLOBAL VARIABLES LIKE 'super_read_only'"),
        "source": (channel.get("Source_Host"), channel.get("Source_Port"), channel.get("Auto_Position")),
        "by_gtid": channel.get("Using_Gtid"),  # MariaDB
        "receives": channel.get("Replica_IO_Running") in ("Yes", "Connecting", "Preparing"),
        "applies": channel.get("Replica_SQL_Running"),
        **{row["Variable_name"]: row["Value"] for row in variables},
    }


def replicates_from(server: MySQLServer, source: MySQLServer) -> bool:
    channels = [modern_columns(row) for row in server.query("SHOW REPLICA STATUS")]
    return [(c["Source_Port"], c["Replica_IO_Running"], c["Replica_SQL_Running"]) for c in channels] == [
        (source.port, "Yes", "Yes")
    ]


def has_executed(server: MySQLServer, executed: str) -> bool:
    return GtidSet.parse(server.variable("gtid_executed")) >= GtidSet.parse(executed)


def is_reachable(server: MySQLServer) -> bool:
    try:
        server.query("SELECT 1", timeout_seconds=1)
    except pymysql.MySQLError, OSError:
        return False
    return True
