"""A sample orchestrator database, with the tables as its manual and its users' questions show them.

It has only the tables that the import reads or must leave untouched. Times are in UTC.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from sqlalchemy import Connection, inspect, text

MASTER, REPLICA = ("db1.example", 3306), ("db2.example", 3307)

_TABLES = (
    """CREATE TABLE database_instance (hostname varchar(128) NOT NULL, port int NOT NULL,
    last_checked timestamp NOT NULL, last_seen timestamp NULL, server_id int NOT NULL,
    version varchar(128) NOT NULL, master_host varchar(128) NOT NULL, master_port int NOT NULL,
    cluster_name varchar(128) NOT NULL, PRIMARY KEY (hostname, port))""",
    """CREATE TABLE candidate_database_instance (hostname varchar(128) NOT NULL, port int NOT NULL,
    last_suggested timestamp NOT NULL, promotion_rule varchar(16) NOT NULL, PRIMARY KEY (hostname, port))""",
    """CREATE TABLE database_instance_downtime (hostname varchar(128) NOT NULL, port int NOT NULL,
    downtime_active tinyint NULL, begin_timestamp timestamp NOT NULL, end_timestamp timestamp NULL,
    owner varchar(128) NOT NULL, reason text NOT NULL, PRIMARY KEY (hostname, port))""",
    """CREATE TABLE database_instance_tags (hostname varchar(128) NOT NULL, port int NOT NULL,
    tag_name varchar(128) NOT NULL, tag_value varchar(128) NOT NULL, last_updated timestamp NOT NULL,
    PRIMARY KEY (hostname, port, tag_name))""",
    "CREATE TABLE global_recovery_disable (disable_recovery tinyint NOT NULL PRIMARY KEY)",
    """CREATE TABLE cluster_alias_override (cluster_name varchar(128) NOT NULL, alias varchar(128) NOT NULL,
    PRIMARY KEY (cluster_name))""",
    """CREATE TABLE topology_recovery (recovery_id integer NOT NULL, hostname varchar(128) NOT NULL,
    port int NOT NULL, uid varchar(128), analysis varchar(128), cluster_name varchar(128),
    cluster_alias varchar(128), in_active_period tinyint, start_active_period timestamp NULL,
    end_recovery timestamp NULL, is_successful tinyint, successor_hostname varchar(128),
    successor_port int, slave_hosts text, acknowledged tinyint, PRIMARY KEY (recovery_id))""",
    """CREATE TABLE database_instance_maintenance (hostname varchar(128) NOT NULL, port int NOT NULL,
    maintenance_active tinyint NULL, begin_timestamp timestamp NULL, end_timestamp timestamp NULL,
    owner varchar(128) NOT NULL, reason text NOT NULL)""",
    "CREATE TABLE database_instance_pool (hostname varchar(128), port int, pool varchar(128))",
    "CREATE TABLE hostname_unresolve (hostname varchar(128), unresolved_hostname varchar(128))",
    "CREATE TABLE audit (audit_id integer NOT NULL PRIMARY KEY)",
)


def make_tables(
    connection: Connection, master: tuple[str, int] = MASTER, replica: tuple[str, int] = REPLICA
) -> None:
    """Create and fill the tables.

    Recoveries are disabled, the replica has one registration of each kind, and the master has been promoted.
    """
    now = datetime.now(UTC)

    def at(hours: float) -> str:
        return (now + timedelta(hours=hours)).strftime("%Y-%m-%d %H:%M:%S")

    for statement in _TABLES:
        connection.execute(text(statement))
    (host, port), (other, other_port) = master, replica
    cluster = f"{host}:{port}"
    known = "INSERT INTO database_instance VALUES"
    downtime = "INSERT INTO database_instance_downtime VALUES"
    maintenance = "INSERT INTO database_instance_maintenance VALUES"
    recovered = (
        f"'DeadMaster', 'db0.example:3306', 'shop', 1, '{at(-0.5)}', '{at(-0.5)}', 1, '{host}', {port}, "
        f"'{cluster},{other}:{other_port}'"
    )
    for statement in (
        f"{known} ('{host}', {port}, '{at(0)}', '{at(0)}', 1, '8.4.6', '', 0, '{cluster}')",
        f"{known} ('{other}', {other_port}, '{at(0)}', '{at(0)}', 2, '8.4.6', '{host}', {port}, '{cluster}')",
        f"{known} ('', 0, '{at(0)}', NULL, 0, '', '', 0, '')",
        f"INSERT INTO candidate_database_instance VALUES ('{other}', {other_port}, '{at(-1)}', 'must_not')",
        f"{downtime} ('{other}', {other_port}, 1, '{at(-1)}', '{at(5)}', 'ann', 'disk''s end')",
        f"{downtime} ('{host}', {port}, 1, '{at(-2)}', '{at(-1)}', 'ann', 'over')",
        f"{downtime} ('db3.example', 3306, NULL, '{at(-2)}', '{at(5)}', 'ann', 'ended')",
        f"INSERT INTO database_instance_tags VALUES ('{other}', {other_port}, 'role', 'backup', '{at(-9)}')",
        f"INSERT INTO cluster_alias_override VALUES ('{cluster}', 'shop')",
        "INSERT INTO cluster_alias_override VALUES ('db0.example:3306', 'shop')",
        f"INSERT INTO topology_recovery VALUES (1, 'db0.example', 3306, '1:a', {recovered}, 1)",
        f"INSERT INTO topology_recovery VALUES (2, 'db0.example', 3306, '2:b', {recovered}, 0)",
        f"{maintenance} ('{other}', {other_port}, 1, '{at(-1)}', '{at(2)}', 'bob', 'a/b')",
        f"{maintenance} ('{other}', {other_port}, NULL, '{at(-3)}', '{at(3)}', 'bob', 'ended')",
        f"INSERT INTO database_instance_pool VALUES ('{other}', {other_port}, 'reads')",
        "INSERT INTO audit VALUES (1)",
        "INSERT INTO global_recovery_disable VALUES (1)",
    ):
        connection.exec_driver_sql(statement)


def content(connection: Connection) -> dict[str, list[tuple[object, ...]]]:
    """Return all rows of orchestrator's tables, for comparison."""
    names = [statement.split()[2] for statement in _TABLES]
    assert set(names) <= set(inspect(connection).get_table_names())
    return {
        name: [tuple(row) for row in connection.exec_driver_sql(f"SELECT * FROM {name}")] for name in names
    }
