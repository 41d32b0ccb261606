"""Replication channels: one server may have several, each with a source of its own.

`Instance` has a list of all of them, and single fields for the one that the HTTP API shows.
"""

from __future__ import annotations

from dataclasses import dataclass, fields
from enum import Enum
from operator import attrgetter

from services.model.coordinates import NO_COORDINATES, BinlogCoordinates
from services.model.fast_pickle import fast_pickle
from services.model.keys import NO_KEY, InstanceKey

__all__ = ["GROUP_CHANNELS", "NO_TLS", "Channel", "ChannelTls", "ThreadState", "channel_fields"]

GROUP_CHANNELS = "group_replication_"
"""How the channels of Group Replication begin."""


class ThreadState(str, Enum):
    """State of a replication thread; the API shows -1, 0, 1, 2 in this order."""

    NO_THREAD = "none"
    STOPPED = "stopped"
    RUNNING = "running"
    OTHER = "other"  # Connecting, Preparing


@fast_pickle
@dataclass(frozen=True, slots=True, kw_only=True)
class ChannelTls:
    """How a channel's connection is encrypted: paths and names as the server shows them, "" where not set."""

    ca_file: str = ""
    ca_path: str = ""
    certificate: str = ""
    cipher: str = ""
    crl_file: str = ""
    crl_path: str = ""
    private_key: str = ""
    verify_server_certificate: bool | None = None  # None: the server does not show it
    tls_version: str = ""
    tls_ciphersuites: str = ""
    source_public_key_path: str = ""


NO_TLS = ChannelTls()


@fast_pickle
@dataclass(frozen=True, slots=True, kw_only=True)
class Channel:
    """One channel as its server shows it. Seconds; GTID sets are the server's own text."""

    name: str = ""
    master_key: InstanceKey = NO_KEY
    source_host: str = ""
    """The host of the source as the server has it; ``master_key`` may name it otherwise."""
    master_uuid: str = ""
    master_server_id: int = 0
    user: str = ""
    receiver_state: ThreadState = ThreadState.NO_THREAD
    applier_state: ThreadState = ThreadState.NO_THREAD
    last_io_error: str = ""
    last_io_errno: int | None = None
    last_sql_error: str = ""
    last_sql_errno: int | None = None
    read_coordinates: BinlogCoordinates = NO_COORDINATES
    exec_coordinates: BinlogCoordinates = NO_COORDINATES
    relaylog_coordinates: BinlogCoordinates = NO_COORDINATES
    retrieved_gtid_set: str = ""
    gtid_io_pos: str = ""
    using_oracle_gtid: bool = False
    using_mariadb_gtid: bool = False
    has_replication_filters: bool = False
    replication_filters: str = ""  # in a normal form, for comparison
    numbers_anonymous: bool = False
    """It assigns GTIDs to transactions that have none (ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS)."""
    seconds_behind_master: int | None = None
    sql_delay_seconds: int = 0
    allow_tls: bool = False
    get_source_public_key: bool | None = None
    tls: ChannelTls = NO_TLS


_RENAMED = frozenset({"name", "user", "tls", "get_source_public_key", "numbers_anonymous"})
"""Fields of a channel that an instance has under another name."""
_SAME = tuple(field.name for field in fields(Channel) if field.name not in _RENAMED)
_same_of = attrgetter(*_SAME)


def channel_fields(channel: Channel) -> dict[str, object]:
    """The single fields of an `Instance` that shows this channel."""
    return {
        "channel_name": channel.name,
        "replication_user": channel.user,
        "replication_lag_seconds": channel.seconds_behind_master,
        "has_replication_credentials": bool(channel.user),
        "replication_get_source_public_key": channel.get_source_public_key,
        "replication_tls": channel.tls,
        **dict(zip(_SAME, _same_of(channel), strict=True)),
    }
