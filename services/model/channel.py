"""Replication channels. A server can have several, each with its own source.

`Instance` lists all channels, and also has top-level fields for the channel that the HTTP API shows.
"""

from __future__ import annotations

import re
from dataclasses import fields
from enum import StrEnum
from operator import attrgetter

from services.model.coordinates import NO_COORDINATES, BinlogCoordinates
from services.model.keys import NO_KEY, InstanceKey
from services.model.value import Value

GROUP_CHANNELS = "group_replication_"
"""The name prefix of Group Replication channels."""
LOGIN_ERRNOS = frozenset({1045, 1130, 1862, 2061, 3118})
"""The errors of an IO thread whose account or password the source refuses."""
OFFLINE_ERRNOS = frozenset({3032, 6400})
"""IO thread errors for a source in ``offline_mode``: ER_SERVER_OFFLINE_MODE, without and with a reason."""
_RELAY_LOG_ERRNOS = frozenset({1594, 13121})
"""SQL thread errors for an unreadable event: on MariaDB and MySQL 5.7, and on later versions of MySQL."""
_FATAL_ERRNOS = frozenset({1593, 13117})
"""The general error of the same versions, which only its text attributes to a relay log's first bytes."""
_BAD_HEADER = re.compile("header from the binary log|bad magic number|initializing relay log position")
NETWORK_ERRNOS = frozenset(
    {
        # Client library errors: the server did not reply (MySQL errmsg.h).
        2002,  # CR_CONNECTION_ERROR
        2003,  # CR_CONN_HOST_ERROR: refused, no route, timed out
        2005,  # CR_UNKNOWN_HOST
        2006,  # CR_SERVER_GONE_ERROR
        2012,  # CR_SERVER_HANDSHAKE_ERR
        2013,  # CR_SERVER_LOST
        2055,  # CR_SERVER_LOST_EXTENDED
        # The equivalent errors from the server's network layer (MySQL mysqld_error.h).
        1158,  # ER_NET_READ_ERROR
        1159,  # ER_NET_READ_INTERRUPTED
        1160,  # ER_NET_ERROR_ON_WRITE
        1161,  # ER_NET_WRITE_INTERRUPTED
    }
)
"""The IO thread errors that count as evidence that the source has failed.

2026 (CR_SSL_CONNECTION_ERROR) is excluded, because a live server with a rejected certificate also causes it.
"""
TOO_MANY_CONNECTIONS = 1040  # 1203 and 1226 are per-account limits; other accounts can still connect
HOST_BLOCKED = 1129
_TRANSIENT_ERRNOS = NETWORK_ERRNOS | {
    TOO_MANY_CONNECTIONS,
    HOST_BLOCKED,
    1042,  # ER_BAD_HOST_ERROR: the source could not look up the replica's name
    1043,  # ER_HANDSHAKE_ERROR
    1053,  # ER_SERVER_SHUTDOWN
    1135,  # ER_CANT_CREATE_THREAD
}


class ThreadState(StrEnum):
    """The state of a replication thread. The API shows the members as -1, 0, 1 and 2, in that order."""

    NO_THREAD = "none"
    STOPPED = "stopped"
    RUNNING = "running"
    OTHER = "other"  # Connecting, Preparing


class ChannelTls(Value, frozen=True, kw_only=True):
    """The TLS settings of a channel, as the server reports them. Unset paths and names are empty."""

    ca_file: str = ""
    ca_path: str = ""
    certificate: str = ""
    cipher: str = ""
    crl_file: str = ""
    crl_path: str = ""
    private_key: str = ""
    verify_server_certificate: bool | None = None  # None if the server does not report it
    tls_version: str = ""
    tls_ciphersuites: str = ""
    source_public_key_path: str = ""


NO_TLS = ChannelTls()


class Channel(Value, frozen=True, kw_only=True):
    """The status of a replication channel. Times are in seconds, and GTID sets are unparsed text."""

    name: str = ""
    master_key: InstanceKey = NO_KEY
    source_host: str = ""
    """The source host as configured on the server. ``master_key`` may use another name for that host."""
    master_uuid: str = ""
    master_server_id: int = 0
    user: str = ""
    receiver_state: ThreadState = ThreadState.NO_THREAD
    applier_state: ThreadState = ThreadState.NO_THREAD
    last_io_error: str = ""
    last_io_errno: int | None = None
    last_sql_error: str = ""
    last_sql_errno: int | None = None
    waits_for_disk_space: bool = False
    applier_lock_wait: str = ""
    """The state of an SQL thread or worker that waits for a client's lock."""
    read_coordinates: BinlogCoordinates = NO_COORDINATES
    exec_coordinates: BinlogCoordinates = NO_COORDINATES
    relaylog_coordinates: BinlogCoordinates = NO_COORDINATES
    retrieved_gtid_set: str = ""
    gtid_io_pos: str = ""
    using_oracle_gtid: bool = False
    using_mariadb_gtid: bool = False
    has_replication_filters: bool = False
    replication_filters: str = ""  # normalized for comparison
    numbers_anonymous: bool = False
    """Whether ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS is enabled for the channel."""
    seconds_behind_master: int | None = None
    sql_delay_seconds: int = 0
    allow_tls: bool = False
    get_source_public_key: bool | None = None
    tls: ChannelTls = NO_TLS


_RENAMED = frozenset({"name", "user", "tls", "get_source_public_key", "numbers_anonymous"})
"""The `Channel` fields that have a different name in `Instance`."""
_SHARED_FIELDS = tuple(field.name for field in fields(Channel) if field.name not in _RENAMED)
_shared_values = attrgetter(*_SHARED_FIELDS)


def channel_fields(channel: Channel) -> dict[str, object]:
    """Return the values of the top-level `Instance` fields that describe the given channel."""
    return {
        "channel_name": channel.name,
        "replication_user": channel.user,
        "replication_lag_seconds": channel.seconds_behind_master,
        "has_replication_credentials": bool(channel.user),
        "replication_get_source_public_key": channel.get_source_public_key,
        "replication_tls": channel.tls,
        **dict(zip(_SHARED_FIELDS, _shared_values(channel), strict=True)),
    }


def is_relay_log_error(errno: int, text: str) -> bool:
    """Return whether an SQL thread's error means that it cannot read its relay log."""
    return errno in _RELAY_LOG_ERRNOS or (errno in _FATAL_ERRNOS and bool(_BAD_HEADER.search(text)))


def is_transient_error(errno: int | None) -> bool:
    """Return whether a connecting IO thread may be retried at once. A refused login can lock the account."""
    return not errno or errno in _TRANSIENT_ERRNOS
