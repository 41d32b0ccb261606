"""Poll results by flavour, version and service. Every field has a non-default value.

Servers that the tests cannot run are described only here, and ``ORIGINS`` gives the source of each result.
``REAL`` lists the results recorded from real servers, which integration tests compare with those servers.
"""

from __future__ import annotations

import re
from typing import Any

from services.mysql.dialect import dialect_for
from services.mysql.polling.poll_queries import Topic, poll_queries

SERVERS = {
    "MySQL 5.7": ("5.7.44-log", "MySQL Community Server (GPL)"),
    "MySQL 8.0.11": ("8.0.11", "MySQL Community Server - GPL"),
    "MySQL 8.0.40": ("8.0.40", "MySQL Community Server - GPL"),
    "Percona 8.0.39": ("8.0.39-30", "Percona Server (GPL), Release 30, Revision 41ebc5d9"),
    "MySQL 8.4": ("8.4.3", "MySQL Community Server - GPL"),
    "MySQL 9.7": ("9.7.4-2", "(Debian)"),
    "MariaDB 10.4": ("10.4.34-MariaDB-log", "MariaDB Server"),
    "MariaDB 10.11": ("10.11.18-MariaDB-0+deb12u1-log", "Debian 12"),
    "MariaDB 10.5": ("10.5.23-MariaDB-0+deb11u1-log", "Debian 11"),
    "MariaDB 11.8": ("11.8.9-MariaDB-0+deb13u1 from Debian-log", "Debian"),
    "MariaDB 12.3": ("12.3.1-MariaDB-log", "MariaDB Server"),
}
REAL = frozenset({"MySQL 9.7", "MariaDB 10.5", "MariaDB 10.11", "MariaDB 11.8"})
_MANUAL = "put together from the manual of that version, and from what newer and older real servers say"
ORIGINS = {
    **dict.fromkeys(REAL, "said by a real server, then shortened"),
    "MySQL 5.7": _MANUAL,
    "MySQL 8.0.11": _MANUAL,
    "MySQL 8.0.40": _MANUAL,
    "Percona 8.0.39": _MANUAL,
    "MySQL 8.4": _MANUAL,
    "MariaDB 10.4": _MANUAL,
    "MariaDB 12.3": "as 11.8; read_only from MariaDB's manual, Server System Variables, and from MDEV-36425",
    "Amazon RDS for MariaDB": "Amazon RDS User Guide, mysql.rds_replica_status, the example",
    "Percona XtraDB Cluster": "its manual, Percona XtraDB Cluster strict mode, Explicit table locking",
}

RDS_REPLICA_STATUS: dict[str, Any] = {
    "Replica_IO_State": "Waiting for master to send event", "Source_Host": "10.0.0.5",
    "Source_User": "rdsrepladmin", "Source_Port": 3306, "Connect_Retry": 60,
    "Source_Log_File": "mysql-bin-changelog.003988", "Read_Source_Log_Pos": 405,
    "Relay_Log_File": "relaylog.011024", "Relay_Log_Pos": 657,
    "Relay_Source_Log_File": "mysql-bin-changelog.003988", "Replica_IO_Running": "Yes",
    "Replica_SQL_Running": "Yes", "Replicate_Do_DB": "", "Replicate_Ignore_DB": "", "Replicate_Do_Table": "",
    "Replicate_Ignore_Table": "mysql.rds_sysinfo,mysql.rds_history,mysql.rds_replication_status",
    "Replicate_Wild_Do_Table": "", "Replicate_Wild_Ignore_Table": "", "Last_Errno": 0, "Last_Error": "",
    "Skip_Counter": 0, "Exec_Source_Log_Pos": 405, "Relay_Log_Space": 1016, "Source_SSL_Allowed": "No",
    "Seconds_Behind_Master": 0, "Last_IO_Errno": 0, "Last_IO_Error": "", "Last_SQL_Errno": 0,
    "Last_SQL_Error": "", "Replicate_Ignore_Server_Ids": "", "Source_Server_Id": 807509301,
    "Using_Gtid": "Slave_Pos", "Gtid_IO_Pos": "0-807509301-3980", "SQL_Delay": 0,
}  # fmt: skip
"""This row mixes old and new column names, and has no column for the connection name."""

UUID, SOURCE_UUID, OTHER_UUID = (f"{n}1111111-0000-0000-0000-000000000001" for n in (1, 2, 3))

_STATUS: dict[str, Any] = {
    "Source_Host": "127.0.0.3", "Source_User": "repl", "Source_Port": 3308, "Connect_Retry": 60,
    "Source_Log_File": "binlog.000003", "Read_Source_Log_Pos": 200, "Relay_Log_File": "relay-west.000004",
    "Relay_Log_Pos": 44, "Relay_Source_Log_File": "binlog.000002", "Replica_IO_Running": "Connecting",
    "Replica_SQL_Running": "Yes", "Replicate_Do_DB": "app", "Replicate_Ignore_DB": "",
    "Replicate_Do_Table": "", "Replicate_Ignore_Table": "", "Replicate_Wild_Do_Table": "",
    "Replicate_Wild_Ignore_Table": "", "Exec_Source_Log_Pos": 100, "Source_SSL_Allowed": "Yes",
    "Source_SSL_CA_File": "/ca.pem", "Source_SSL_CA_Path": "/cas", "Source_SSL_Cert": "/cert.pem",
    "Source_SSL_Cipher": "AES", "Source_SSL_Key": "/key.pem", "Seconds_Behind_Source": 7,
    "Source_SSL_Verify_Server_Cert": "Yes", "Last_IO_Errno": 2003, "Last_IO_Error": "error connecting",
    "Last_SQL_Errno": 1062, "Last_SQL_Error": "duplicate entry", "Source_Server_Id": 5, "SQL_Delay": 60,
    "Source_SSL_Crl": "/crl.pem", "Source_SSL_Crlpath": "/crls",
}  # fmt: skip
_MYSQL = {
    "Source_UUID": SOURCE_UUID, "Retrieved_Gtid_Set": f"{SOURCE_UUID}:1-9,\n{OTHER_UUID}:1",
    "Auto_Position": 1, "Channel_Name": "west", "Source_TLS_Version": "TLSv1.3",
}  # fmt: skip
_MYSQL_8 = {"Source_public_key_path": "/public.pem", "Get_Source_public_key": 1}
_MARIADB = {"Using_Gtid": "Slave_Pos", "Gtid_IO_Pos": "0-5-9", "Replicate_Do_Domain_Ids": ""}


def _old_columns(row: dict[str, Any]) -> dict[str, Any]:
    """Rename the columns to those of MariaDB and of MySQL before 8.0.22."""
    names = {"Get_Source_public_key": "Get_master_public_key"}
    return {
        names.get(name, re.sub("Replica_", "Slave_", name.replace("Source", "Master"))): value
        for name, value in row.items()
    }


def _rows(values: dict[str, str]) -> list[dict[str, str]]:
    return [{"Variable_name": name, "Value": value} for name, value in values.items()]


def _semi_sync(source: str, replica: str, *, counts: bool) -> tuple[list[Any], list[Any]]:
    variables = {
        f"rpl_semi_sync_{source}_enabled": "ON",
        f"rpl_semi_sync_{source}_timeout": "10000",
        f"rpl_semi_sync_{source}_wait_point": "AFTER_SYNC",
        f"rpl_semi_sync_{source}_wait_no_{replica}": "OFF",
        f"rpl_semi_sync_{replica}_enabled": "ON",
    }
    if counts:
        variables[f"rpl_semi_sync_{source}_wait_for_{replica}_count"] = "2"
    status = {
        f"Rpl_semi_sync_{source}_status": "ON",
        f"Rpl_semi_sync_{source}_clients": "3",
        f"Rpl_semi_sync_{source}_no_tx": "4",
        f"Rpl_semi_sync_{replica}_status": "ON",
        "Uptime": "12",
    }
    return _rows(variables), _rows(status)


def recorded_results(server: str) -> dict[Topic, list[dict[str, Any]]]:
    """Return the result rows of each poll query, omitting queries that are not sent to this server."""
    version, comment = SERVERS[server]
    dialect = dialect_for(version)
    numbers = dialect.since
    mariadb, new_names = dialect.mariadb, not dialect.mariadb and numbers >= (8, 0, 23)
    status = {**_STATUS, **(_MARIADB if mariadb else _MYSQL)}
    if not mariadb and numbers >= (8, 0, 2):
        status |= _MYSQL_8
    first = {**status, "Source_Host": "127.0.0.2", "Channel_Name": "east"}
    if mariadb:
        first = {"Connection_name": "east", **{k: v for k, v in first.items() if k != "Channel_Name"}}
        status = {"Connection_name": "", **status}
    variables, states = _semi_sync(
        *(("source", "replica") if new_names else ("master", "slave")), counts=not mariadb
    )
    if not mariadb and numbers >= (8, 0, 2):
        variables += _rows(
            {"group_replication_group_name": OTHER_UUID, "group_replication_single_primary_mode": "ON"}
        )
    rows: dict[Topic, list[dict[str, Any]]] = {
        Topic.VARIABLES: [
            {
                "server_id": 7, "read_only": 1, "super_read_only": 1, "binlog_format": "ROW",
                "gtid_mode": "ON", "gtid_executed": f"{SOURCE_UUID}:1-9,\n{OTHER_UUID}:1",
                "gtid_purged": f"{SOURCE_UUID}:1-2", "gtid_binlog_state": "0-5-9", "gtid_slave_pos": "0-5-9",
                "gtid_domain_id": "0",
                "event_scheduler": "ON",
            }
        ],
        Topic.CHANNELS: [first, status] if new_names else [_old_columns(first), _old_columns(status)],
        Topic.LOG: [{"File": "binlog.000001", "Position": 158, "Binlog_Do_DB": "", "Binlog_Ignore_DB": ""}],
        Topic.PLUGINS: variables,
        Topic.STATUS: states,
        Topic.REGISTERED: [{"Server_Id": 9, "Host": "replica1", "Port": 3306}],
        Topic.DUMPS: [
            {"Host": "10.0.0.9:40000", "User": "repl", "Command": "Binlog Dump"},
            {"Host": "10.0.0.1:40001", "User": "app", "Command": "Query"},
        ][: 2 if mariadb else 1],
        Topic.GROUP: [
            {"id": OTHER_UUID, "host": "other", "port": 3306, "state": "ONLINE", "role": "PRIMARY"},
            {"id": UUID, "host": "this", "port": 3306, "state": "ONLINE", "role": "SECONDARY"},
        ],
        Topic.SETTINGS: [
            {
                "hostname": "db7", "report_host": "db7.example", "version": version,
                "version_comment": comment, "log_bin": 1, "binlog_row_image": "FULL", "server_uuid": UUID,
                "log_replica_updates": 1, "relay_log_recovery": 1, "sync_relay_log": 10000, "sync_binlog": 1,
                "server_time": 1_800_000_000, "january_offset": 0, "july_offset": 0,
            }
        ],
        Topic.LOG_START: [{"Event_type": "Gtid_list", "Info": "[0-5-2]"}],
        Topic.GRANTS: [{"Grants for o@%": "GRANT PROCESS ON *.* TO `o`@`%`"}],
        Topic.EVENTS: [{"db": "app", "name": "job"}],
        Topic.APPLIERS: [{"Channel_Name": "west"}],
        Topic.SOURCES: [
            {
                "Channel_Name": "west", "user": "repl", "has_password": 1,
                "Source_TLS_Ciphersuites": "TLS_AES_128_GCM_SHA256" if new_names else None,
            }
        ],
    }  # fmt: skip
    asked = {query.topic for query in poll_queries(dialect, performance_schema=True)}
    for topic, names in ((Topic.VARIABLES, dialect.variables), (Topic.SETTINGS, dialect.settings)):
        rows[topic] = [{name: rows[topic][0][name] for name in names}]
    return {topic: found for topic, found in rows.items() if topic in asked}
