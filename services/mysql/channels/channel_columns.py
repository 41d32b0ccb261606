"""Classifies every column that describes a channel, so that a move never drops a setting unnoticed.

The columns are those of the replica status and of `Dialect.channel_tables`, with their MySQL 8.4 names.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from enum import Enum, auto

from services.mysql.channels.channel_options import CHANNEL_OPTIONS
from services.mysql.connection import Row
from services.mysql.protocol.column_values import text


class ColumnKind(Enum):
    COPIED = auto()
    IRRELEVANT = auto()
    UNSUPPORTED = auto()
    UNKNOWN = auto()


FILTER_COLUMNS = (
    "Replicate_Do_DB", "Replicate_Ignore_DB", "Replicate_Do_Table", "Replicate_Ignore_Table",
    "Replicate_Wild_Do_Table", "Replicate_Wild_Ignore_Table", "Replicate_Rewrite_DB",
)  # fmt: skip
_COPIED = frozenset(
    {
        *(column for option in CHANNEL_OPTIONS.values() for column in option.columns), *FILTER_COLUMNS,
        "Channel_Name", "Connection_name", "Source_Host", "Source_Port", "Source_User", "Auto_Position",
        "Using_Gtid", "Replica_IO_Running", "Replica_SQL_Running", "SQL_Delay", "PRIVILEGE_CHECKS_USER",
        "Replicate_Ignore_Server_Ids", "Replicate_Do_Domain_Ids", "Replicate_Ignore_Domain_Ids",
        # performance_schema has these under other names than the status.
        "CHANNEL_NAME", "HOST", "PORT", "USER", "AUTO_POSITION", "SSL_ALLOWED", "SSL_CA_FILE", "SSL_CA_PATH",
        "SSL_CERTIFICATE", "SSL_CIPHER", "SSL_KEY", "SSL_VERIFY_SERVER_CERTIFICATE", "SSL_CRL_FILE",
        "SSL_CRL_PATH", "CONNECTION_RETRY_INTERVAL", "CONNECTION_RETRY_COUNT", "TLS_VERSION",
        "PUBLIC_KEY_PATH", "GET_PUBLIC_KEY", "DESIRED_DELAY",
    }
)  # fmt: skip
_IRRELEVANT = frozenset(
    {
        # Progress and state, which GTIDs replace.
        "Replica_IO_State", "Replica_SQL_State", "Replica_SQL_Running_State", "Source_Log_File",
        "Read_Source_Log_Pos", "Relay_Log_File", "Relay_Log_Pos", "Relay_Source_Log_File",
        "Exec_Source_Log_Pos", "Relay_Log_Space", "Seconds_Behind_Source", "SQL_Remaining_Delay",
        "Skip_Counter", "Last_Errno", "Last_Error", "Last_IO_Errno", "Last_IO_Error", "Last_SQL_Errno",
        "Last_SQL_Error", "Last_IO_Error_Timestamp", "Last_SQL_Error_Timestamp", "Source_Server_Id",
        "Source_UUID", "Retrieved_Gtid_Set", "Executed_Gtid_Set", "Gtid_IO_Pos", "Gtid_Replica_Pos",
        "Replica_DDL_Groups", "Replica_Non_Transactional_Groups", "Replica_Transactional_Groups",
        "Retried_transactions", "Executed_log_entries", "Replica_received_heartbeats", "Connects_Tried",
        "Source_last_event_time", "Replica_last_event_time", "Source_Replica_time_diff",
        # Each server's own storage and tuning.
        "Source_Info_File", "Max_relay_log_size", "Parallel_Mode", "APPLIER_WORKER_COUNT",
        "APPLIER_EVENT_MEMORY_LIMIT",
        # Details or duplicates of an unsupported setting.
        "Until_Log_File", "Until_Log_Pos", "NETWORK_INTERFACE", "NETWORK_NAMESPACE",
        "ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS_VALUE",
    }
)  # fmt: skip
_UNSUPPORTED = {
    "Source_Bind": "SOURCE_BIND",  # an address of this host
    "Network_Namespace": "NETWORK_NAMESPACE",
    "SOURCE_CONNECTION_AUTO_FAILOVER": "SOURCE_CONNECTION_AUTO_FAILOVER",  # its list of sources is local
    "ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS_TYPE": "ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS",
    "Until_Condition": "UNTIL",
}
"""The columns whose setting cannot be copied, with the name that a DBA knows it by."""
_UNSET = re.compile(r"0*\.?0*|no|none|off", re.IGNORECASE)


def classify(column: str) -> ColumnKind:
    kinds = (
        (_COPIED, ColumnKind.COPIED),
        (_IRRELEVANT, ColumnKind.IRRELEVANT),
        (_UNSUPPORTED, ColumnKind.UNSUPPORTED),
    )
    return next((kind for columns, kind in kinds if column in columns), ColumnKind.UNKNOWN)


def unsupported_settings(row: Row) -> tuple[str, ...]:
    return tuple(_UNSUPPORTED[column] for column in _columns_in_use(row, ColumnKind.UNSUPPORTED))


def unknown_settings(row: Row) -> tuple[str, ...]:
    return tuple(_columns_in_use(row, ColumnKind.UNKNOWN))


def _columns_in_use(row: Row, kind: ColumnKind) -> Iterator[str]:
    return (
        name for name, value in row.items() if classify(name) is kind and not _UNSET.fullmatch(text(value))
    )
