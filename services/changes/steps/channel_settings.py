"""Reads a channel's settings, and sends every statement that changes a replica's source.

Changing the host resets the heartbeat period, and TLS defaults differ between versions, so the connection
options are always specified again.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from services.changes.step_errors import StepFailedError
from services.changes.steps.relay_logs import parse_set
from services.model.keys import InstanceKey
from services.model.semi_sync_names import SemiSyncNames
from services.model.transactions import TransactionSet
from services.mysql.channels.channel_options import CHANNEL_OPTIONS, parse_channel_options
from services.mysql.channels.replica_status import NO_STATUS, ReplicaStatus, select_status
from services.mysql.connection import Row
from services.mysql.dialect import modern_columns
from services.mysql.errors import MySQLError, StatementError, secret_statement
from services.mysql.literals import quoted_file, quoted_text
from services.mysql.protocol.column_values import flag
from services.mysql.session import FencedSession
from services.planning.plan import Step

UNREADABLE_CHANNEL = (1201, 1872)
_SETTING_COLUMNS = re.compile(
    r"Source_(User|Bind|Retry_Count|SSL_.*|TLS_Version|public_key_path)|Get_Source_public_key|Connect_Retry"
    r"|Replicate_.*|SQL_Delay|Auto_Position|Using_Gtid|Network_Namespace|Parallel_Mode"
    r"|Replica_heartbeat_period"
)
_IDENTITY_COLUMNS = frozenset({"HOST", "PORT", "CHANNEL_NAME"})
_PUBLIC_KEY_COLUMNS = frozenset({"Get_Source_public_key", "GET_PUBLIC_KEY"})
"""The setting that a change of source enables, and reports, if the login needs it."""


@dataclass(frozen=True, slots=True)
class ChannelState:
    status: ReplicaStatus | None
    """The channel's status, or None if the channel does not exist."""
    executed: TransactionSet
    settings: Mapping[str, str]
    """The settings that the server reports, by column name. Excludes the source address and the password."""
    is_semi_sync_enabled: bool = False
    """Whether replica-side semi-sync is enabled. Always False unless the caller requested this value."""

    @property
    def connection_options(self) -> dict[str, str]:
        options = parse_channel_options(self.settings)
        return {name: value for name, value in options.items() if not CHANNEL_OPTIONS[name].is_of_applier}


async def read_channel(session: FencedSession, semi_sync: SemiSyncNames | None = None) -> ChannelState:
    """Read the channel's state, in one round trip if the account can read performance_schema.

    ``semi_sync`` gives the variable names of the replica's plugin. Raise StatementError if it is not loaded.
    """
    name = session.dialect.channel or ""
    enabled = f"@@global.{semi_sync.replica_enabled}" if semi_sync else "0"
    channels, (row,), *tables = await _read_accessible_tables(
        session, f"SELECT {session.dialect.executed} AS executed, {enabled} AS semi_sync"
    )
    status = select_status(channels, name if session.dialect.mariadb else session.dialect.channel)
    shown = {
        column: value
        for column, value in (status or NO_STATUS).columns.items()
        if _SETTING_COLUMNS.fullmatch(column)
    }
    for extra in (modern_columns(row) for table in tables for row in table if row["CHANNEL_NAME"] == name):
        shown |= {column: value for column, value in extra.items() if column not in _IDENTITY_COLUMNS}
    settings = {column: "" if value is None else str(value) for column, value in shown.items()}
    return ChannelState(status, parse_set(session, row["executed"]), settings, flag(row["semi_sync"]))


async def _read_accessible_tables(session: FencedSession, variables: str) -> list[list[Row]]:
    always = session.dialect.channels, variables
    for tables in session.dialect.channel_tables:
        with contextlib.suppress(StatementError):
            return await session.read_as_strings(*always, *tables)
    return await session.read_as_strings(*always)


async def change_source(
    step: Step,
    session: FencedSession,
    source: InstanceKey,
    options: Mapping[str, str] | None = None,
    *,
    known: ChannelState | None = None,
    then: Sequence[str] = (),
) -> None:
    """Point the channel to ``source``. The caller must first stop the threads that the change requires.

    ``options`` override the channel's current options, which are taken from ``known`` or else read.
    """
    known = known or await read_channel(session)
    endpoint = {"HOST": quoted_text(source.hostname), "PORT": f"{source.port:d}"}
    stated = {**endpoint, **known.connection_options, **(options or {})}
    try:
        await change_channel(step, session, stated, then=then)
    except StatementError as error:
        status = known.status or NO_STATUS
        if error.errno not in UNREADABLE_CHANNEL or not status.uses_gtid:
            raise
        # A channel whose relay log is missing, as after a restore, is unusable until it is reset. That keeps
        # the account and the GTID position, and changing a stopped channel discards its relay log anyway.
        await session.act(session.dialect.reset_replica, step=str(step.number))
        cleared = {"DELAY": str(status.delay_seconds)}
        if session.dialect.mariadb:
            cleared["USE_GTID"] = status.gtid_mode
        await change_channel(step, session, cleared | stated, then=then)


async def change_channel(
    step: Step, session: FencedSession, options: Mapping[str, str], *, then: Sequence[str] = ()
) -> None:
    """Change the channel so that the change survives a power cut."""
    change, sync = session.dialect.change_options(options), session.dialect.sync_of_changes
    begin, end = sync[:1], sync[1:]
    if "PASSWORD" in options:
        session.require_privacy()
    try:
        with secret_statement() if "PASSWORD" in options else contextlib.nullcontext():
            await session.act(*begin, change, *end, *then, step=str(step.number))
    except StatementError:
        if end:
            with contextlib.suppress(MySQLError):  # further syncs do no harm
                await session.act(*end, step=str(step.number))
        raise


def at_position(file: object, position: int | str) -> dict[str, str]:
    return {"LOG_FILE": quoted_file(str(file)), "LOG_POS": str(int(position))}


def at_executed_position(channel: ReplicaStatus) -> dict[str, str]:
    return at_position(channel.applied.log_file, channel.applied.log_pos)


def start_statements(session: FencedSession, *, receiver: bool, applier: bool) -> tuple[str, ...]:
    dialect = session.dialect
    if receiver:
        return (dialect.start_replica if applier else dialect.start_receiver,)
    return (dialect.start_applier,) if applier else ()


async def check_settings(step: Step, session: FencedSession, before: ChannelState) -> None:
    """Raise StepFailedError, listing the differences, if the channel's settings differ from ``before``."""
    now = (await read_channel(session)).settings
    changed = [
        f"{name} changed from {value!r} to {now.get(name)!r}"
        for name, value in before.settings.items()
        if now.get(name) != value and name not in _PUBLIC_KEY_COLUMNS
    ]
    if changed:
        raise StepFailedError(step, f"changing its source also altered other settings: {'; '.join(changed)}")
