"""Builds replication channels from the rows of SHOW REPLICA STATUS. Performs no I/O."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Any

from services.model.channel import Channel, ChannelTls, ThreadState, channel_fields
from services.model.coordinates import NO_COORDINATES
from services.model.instance import Instance
from services.model.instance_fields import with_fields
from services.model.keys import NO_KEY
from services.mysql.channels.replica_status import (
    Receiver,
    ReplicaStatus,
    default_row,
)
from services.mysql.clients.processes import (
    Process,
)
from services.mysql.connection import Row
from services.mysql.protocol.column_values import flag, strip_newlines, text

_FILTERS = (
    "Replicate_Do_DB",
    "Replicate_Ignore_DB",
    "Replicate_Do_Table",
    "Replicate_Ignore_Table",
    "Replicate_Wild_Do_Table",
    "Replicate_Wild_Ignore_Table",
    "Replicate_Do_Domain_Ids",  # MariaDB: the position also advances over filtered events
    "Replicate_Ignore_Domain_Ids",
    "Replicate_Rewrite_DB",  # reported by MariaDB 10.11 and later
)
_TLS_COLUMNS = (
    "Source_SSL_CA_File",
    "Source_SSL_CA_Path",
    "Source_SSL_Cert",
    "Source_SSL_Cipher",
    "Source_SSL_Crl",
    "Source_SSL_Crlpath",
    "Source_SSL_Key",
    "Source_SSL_Verify_Server_Cert",
    "Source_TLS_Version",
    "Source_public_key_path",
)
_THREAD_STATE_COLUMNS = ("Replica_IO_State", "Replica_SQL_Running_State")
_RECEIVER_STATES = {Receiver.RUNNING: ThreadState.RUNNING, Receiver.STOPPED: ThreadState.STOPPED}
DISK_FULL_STATES = frozenset({"Waiting for disk space", "Waiting for someone to free space"})
LOCK_WAIT_STATES = frozenset(
    f"Waiting for {kind} lock"
    for kind in ("global read", "backup", "commit", "table metadata", "schema metadata", "table level")
)
_LAG_SECONDS = 5
"""A busy replica often lags by less, and its polls must stay cheap."""
_BLANK = Instance(key=NO_KEY)
_NO_CHANNEL: dict[str, Any] = {name: getattr(_BLANK, name) for name in channel_fields(Channel())}
"""The values to which the replication fields are reset when a server has no channel."""


def apply_replica_status(instance: Instance, rows: Sequence[Row]) -> Instance:
    row = default_row(rows)
    own_id = instance.server_id if len(rows) == 1 else None
    channels = tuple(channel_from_status(ReplicaStatus.of(status), own_id) for status in rows)
    if row is None:
        return with_fields(instance, {**_NO_CHANNEL, "channels": channels})
    channel = next(channel for channel, status in zip(channels, rows, strict=True) if status is row)
    return with_fields(instance, {"channels": channels, **channel_fields(channel)})


def _waits_for_disk_space(row: Row) -> bool:
    """Return whether a thread is blocked by a full disk. It then has no error, and counts as running."""
    return not DISK_FULL_STATES.isdisjoint(map(row.get, _THREAD_STATE_COLUMNS))


def _lock_wait(states: Iterable[Any]) -> str:
    return next((state for state in states if state in LOCK_WAIT_STATES), "")


def may_hide_lock_wait(lag: object, delay: object) -> bool:
    """Return whether a MariaDB replica lags enough to read its process list, for its parallel workers."""
    return not int(str(delay or 0)) and int(str(lag or 0)) >= _LAG_SECONDS


def apply_worker_states(instance: Instance, threads: Sequence[Process]) -> Instance:
    """Return the instance with a parallel worker's lock wait, which the replica status does not show."""
    wait = _lock_wait(thread.state for thread in threads if thread.is_system)
    return with_fields(instance, {"applier_lock_wait": wait}) if wait else instance


def channel_from_status(status: ReplicaStatus, own_id: int | None = None) -> Channel:
    """Pass ``own_id`` only for a sole channel."""
    row = status.columns
    by_server = ("Replicate_Ignore_Server_Ids",) if _ignores_servers(row, own_id) else ()
    filters, behind = format_filter_rules(row, (*_FILTERS, *by_server)), row.get("Seconds_Behind_Source")
    return Channel(
        name=status.name,
        master_key=status.source,
        source_host=status.source.hostname,
        master_uuid=str(row.get("Source_UUID", "No")),
        master_server_id=status.source_server_id,
        user=text(row.get("Source_User")),
        receiver_state=_RECEIVER_STATES.get(status.receiver, ThreadState.OTHER),
        applier_state=ThreadState.RUNNING if status.is_applying else ThreadState.STOPPED,
        last_io_error=status.io_error,
        last_io_errno=status.io_errno,
        last_sql_error=status.sql_error,
        last_sql_errno=status.sql_errno,
        waits_for_disk_space=_waits_for_disk_space(row),
        applier_lock_wait=_lock_wait(map(row.get, _THREAD_STATE_COLUMNS)),
        using_oracle_gtid=status.has_auto_position,
        using_mariadb_gtid=status.gtid_mode != "No",
        has_replication_filters=bool(filters),
        replication_filters=filters,
        sql_delay_seconds=status.delay_seconds,
        allow_tls=row.get("Source_SSL_Allowed") == "Yes",
        get_source_public_key=_optional_flag(row, "Get_Source_public_key"),
        tls=_channel_tls(tuple(map(row.get, _TLS_COLUMNS))),
        read_coordinates=status.received if status.received.log_file else NO_COORDINATES,
        exec_coordinates=status.applied if status.applied.log_file else NO_COORDINATES,
        relaylog_coordinates=status.relay,
        retrieved_gtid_set=strip_newlines(row.get("Retrieved_Gtid_Set")),
        gtid_io_pos=text(row.get("Gtid_IO_Pos")),
        seconds_behind_master=None if behind is None else max(0, int(behind)),
    )


@lru_cache(maxsize=256)
def _channel_tls(values: tuple[Any, ...]) -> ChannelTls:
    row = {name: value for name, value in zip(_TLS_COLUMNS, values, strict=True) if value is not None}
    return ChannelTls(
        ca_file=text(row.get("Source_SSL_CA_File")),
        ca_path=text(row.get("Source_SSL_CA_Path")),
        certificate=text(row.get("Source_SSL_Cert")),
        cipher=text(row.get("Source_SSL_Cipher")),
        crl_file=text(row.get("Source_SSL_Crl")),
        crl_path=text(row.get("Source_SSL_Crlpath")),
        private_key=text(row.get("Source_SSL_Key")),
        verify_server_certificate=_optional_flag(row, "Source_SSL_Verify_Server_Cert"),
        tls_version=text(row.get("Source_TLS_Version")),
        source_public_key_path=text(row.get("Source_public_key_path")),
    )


def apply_ciphersuites(instance: Instance, rows: Sequence[Row]) -> Instance:
    """Return the instance with its TLS 1.3 ciphersuites, which MySQL omits from the replica status."""
    suites = {text(row["Channel_Name"]): text(row["Source_TLS_Ciphersuites"]) for row in rows}
    if not any(suites.values()):
        return instance
    return with_fields(
        instance,
        {
            "channels": tuple(
                replace(channel, tls=replace(channel.tls, tls_ciphersuites=suites.get(channel.name, "")))
                for channel in instance.channels
            ),
            "replication_tls": replace(
                instance.replication_tls, tls_ciphersuites=suites.get(instance.channel_name, "")
            ),
        },
    )


def apply_stored_login(instance: Instance, rows: Sequence[Row]) -> Instance:
    """Return the instance with the login that its channel stores. The status shows the one that is in use."""
    row = next((row for row in rows if text(row["Channel_Name"]) == instance.channel_name), None)
    login = (None, False) if row is None else (text(row["user"]), bool(int(row["has_password"] or 0)))
    if login == (instance.stored_user, instance.has_stored_password):
        return instance
    return with_fields(instance, {"stored_user": login[0], "has_stored_password": login[1]})


def apply_gtid_assignment(instance: Instance, names: Collection[str]) -> Instance:
    """Return the instance with the named channels marked as assigning GTIDs to anonymous transactions."""
    if not names:
        return instance
    channels = tuple(replace(old, numbers_anonymous=old.name in names) for old in instance.channels)
    return with_fields(instance, {"channels": channels})


def format_filter_rules(row: Row, columns: Sequence[str]) -> str:
    """Format the filter rules in the given columns as a string that is independent of the rules' order."""
    rules = ((name, re.findall(r"\([^)]*\)|[^,]+", text(row[name]))) for name in columns if row.get(name))
    return "; ".join(f"{name}={','.join(sorted(map(str.strip, values)))}" for name, values in rules)


def _ignores_servers(row: Row, own_id: int | None) -> bool:
    """Return whether the channel ignores other servers' IDs. Ignoring its own ID is normal in a ring."""
    listed = row.get("Replicate_Ignore_Server_Ids")
    ignored = set(re.findall(r"\d+", str(listed)) if listed else ())
    return own_id is not None and bool(ignored - {str(own_id)})


def _optional_flag(row: Row, column: str) -> bool | None:
    return flag(row[column]) if column in row else None
