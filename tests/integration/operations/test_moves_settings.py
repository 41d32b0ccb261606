"""Every setting and filter of a replication channel survives a change of source."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.changes.replica_moves import Moves, running_topology, without_gtid

_ON_MYSQL = (
    "STOP REPLICA",
    "CHANGE REPLICATION SOURCE TO SOURCE_HEARTBEAT_PERIOD = 7.5, SOURCE_CONNECT_RETRY = 3, "
    "SOURCE_RETRY_COUNT = 17, SOURCE_DELAY = 1, SOURCE_COMPRESSION_ALGORITHMS = 'zlib,uncompressed', "
    "SOURCE_SSL = 1, SOURCE_TLS_VERSION = 'TLSv1.3', SOURCE_TLS_CIPHERSUITES = 'TLS_AES_256_GCM_SHA384', "
    "SOURCE_BIND = '127.0.0.1', REQUIRE_ROW_FORMAT = 1",
    "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ('nowhere.%')",
    "START REPLICA",
)
_ON_MARIADB = (
    "STOP SLAVE",
    "SET GLOBAL replicate_wild_ignore_table = 'nowhere.%'",
    "CHANGE MASTER TO MASTER_HEARTBEAT_PERIOD = 7.5, MASTER_CONNECT_RETRY = 3, MASTER_DELAY = 1, "
    "IGNORE_SERVER_IDS = (4711), IGNORE_DOMAIN_IDS = (4712)",
    "START SLAVE",
)
_SOURCE_SPECIFIC_COLUMNS = {"HOST", "PORT", "Host", "Port", "Master_log_name", "Master_log_pos", "Uuid"}


@pytest.fixture(scope="module", params=["mysql", "mariadb", "position"])
def topology(request: pytest.FixtureRequest) -> Iterator[MySQLTopology]:
    program = request.getfixturevalue("mariadbd" if request.param == "mariadb" else "mysqld")
    if request.param == "position":
        program = without_gtid(program)
    with running_topology(program, TopologySpec(replicas=2)) as topology:
        yield topology


def _settings(moves: Moves) -> dict[str, Any]:
    """Read the channel settings of replica b directly from the server."""
    server = moves.servers["b"]
    if moves.mariadb:
        (row,) = server.query("SHOW ALL SLAVES STATUS")
        names = (
            "Connect_Retry", "Slave_heartbeat_period", "SQL_Delay", "Master_User", "Using_Gtid",
            "Replicate_Wild_Ignore_Table", "Replicate_Ignore_Server_Ids", "Replicate_Ignore_Domain_Ids",
        )  # fmt: skip
        return {name: row[name] for name in names}
    found = {"filter": moves.channel("b")["Replicate_Wild_Ignore_Table"]}
    for table in (
        "mysql.slave_master_info",
        "performance_schema.replication_connection_configuration",
        "performance_schema.replication_applier_configuration",
    ):
        (row,) = server.query(f"SELECT * FROM {table}")
        found |= {name: value for name, value in row.items() if name not in _SOURCE_SPECIFIC_COLUMNS}
    return found


@pytest.mark.long
async def test_moves_preserve_every_channel_setting(topology: MySQLTopology) -> None:
    moves = Moves.fresh(topology)
    moves.servers["b"].execute(*(_ON_MARIADB if moves.mariadb else _ON_MYSQL))
    before = _settings(moves)
    for command, tree in (("relocate b a", "a>m b>a"), ("repoint b a", "a>m b>a"), ("move-up b", "a>m b>m")):
        await moves(command)
        assert moves.tree() == tree
        assert _settings(moves) == before, command
