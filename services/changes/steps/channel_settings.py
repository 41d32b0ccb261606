"""Reads a channel's settings, and sends every statement that gives a replica another source.

A CHANGE of the host resets the heartbeat period, and defaults for TLS differ between versions. So the
connection options are always restated.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from services.changes.step_errors import StepFailedError
from services.changes.steps.relay_logs import read_text
from services.model.keys import InstanceKey
from services.model.semi_sync_names import SemiSyncNames
from services.model.transactions import TransactionSet
from services.mysql.channel_options import CHANNEL_OPTIONS, options_in
from services.mysql.channels_from_rows import default_channel
from services.mysql.column_values import flag
from services.mysql.connection import Row
from services.mysql.dialect import modern_columns
from services.mysql.errors import StatementError, secret_statement
from services.mysql.literals import quoted_file, quoted_text
from services.mysql.session import ActingSession
from services.planning.plan import Step

__all__ = [
    "ChannelState",
    "at_position",
    "change_channel",
    "change_source",
    "check_settings",
    "read_channel",
    "start_statements",
]

_IN_STATUS = re.compile(
    r"Source_(User|Bind|Retry_Count|SSL_.*|TLS_Version|public_key_path)|Get_Source_public_key|Connect_Retry"
    r"|Replicate_.*|SQL_Delay|Auto_Position|Using_Gtid|Network_Namespace|Parallel_Mode"
    r"|Replica_heartbeat_period"
)
_OF_THE_SOURCE = frozenset({"HOST", "PORT", "CHANNEL_NAME"})


@dataclass(frozen=True, slots=True)
class ChannelState:
    status: Row | None
    """None if the server has no such channel."""
    executed: TransactionSet
    settings: Mapping[str, str]
    """By column: all that the server shows except the source. There is no password among them."""
    is_semi_sync_enabled: bool = False
    """On the replica side. False unless it was asked for."""

    @property
    def connection_options(self) -> dict[str, str]:
        options = options_in(self.settings)
        return {name: value for name, value in options.items() if not CHANNEL_OPTIONS[name].is_of_applier}


async def read_channel(session: ActingSession, semi_sync: SemiSyncNames | None = None) -> ChannelState:
    """In one round trip, if the account may read performance_schema.

    ``semi_sync`` are the names of the replica's plugin; StatementError is raised if it is not loaded.
    """
    name = session.dialect.channel or ""
    enabled = f"@@global.{semi_sync.replica_enabled}" if semi_sync else "0"
    channels, (row,), *tables = await _read_permitted(
        session, f"SELECT {session.dialect.executed} AS executed, {enabled} AS semi_sync"
    )
    status = default_channel(channels, name if session.dialect.mariadb else session.dialect.channel)
    shown = {column: value for column, value in (status or {}).items() if _IN_STATUS.fullmatch(column)}
    for own in (modern_columns(one) for table in tables for one in table if one["CHANNEL_NAME"] == name):
        shown |= {column: value for column, value in own.items() if column not in _OF_THE_SOURCE}
    settings = {column: "" if value is None else str(value) for column, value in shown.items()}
    return ChannelState(status, read_text(session, row["executed"]), settings, flag(row["semi_sync"]))


async def _read_permitted(session: ActingSession, variables: str) -> list[list[Row]]:
    always = session.dialect.channels, variables
    for tables in session.dialect.channel_tables:
        with contextlib.suppress(StatementError):
            return await session.read_texts(*always, *tables)
    return await session.read_texts(*always)


async def change_source(
    step: Step,
    session: ActingSession,
    source: InstanceKey,
    options: Mapping[str, str] | None = None,
    *,
    known: ChannelState | None = None,
    then: Sequence[str] = (),
) -> None:
    """Point the channel to ``source``. The threads that the change requires to be stopped must be stopped.

    ``options`` override the channel's own, which are read unless they are ``known``.
    """
    kept = (known or await read_channel(session)).connection_options
    endpoint = {"HOST": quoted_text(source.hostname), "PORT": f"{source.port:d}"}
    await change_channel(step, session, {**endpoint, **kept, **(options or {})}, then=then)


async def change_channel(
    step: Step, session: ActingSession, options: Mapping[str, str], *, then: Sequence[str] = ()
) -> None:
    change = session.dialect.change_options(options)
    escapes = ["SET SESSION sql_mode = ''"] if "\\" in change else []  # without NO_BACKSLASH_ESCAPES
    with secret_statement() if "PASSWORD" in options else contextlib.nullcontext():
        await session.act(*escapes, change, *then, step=str(step.number))


def at_position(file: object, position: int | str) -> dict[str, str]:
    return {"LOG_FILE": quoted_file(str(file)), "LOG_POS": str(int(position))}


def start_statements(session: ActingSession, *, receiver: bool, applier: bool) -> tuple[str, ...]:
    dialect = session.dialect
    if receiver:
        return (dialect.start_replica if applier else dialect.start_receiver,)
    return (dialect.start_applier,) if applier else ()


async def check_settings(step: Step, session: ActingSession, before: ChannelState) -> None:
    """Raises StepFailedError with those that are not as they were."""
    now = (await read_channel(session)).settings
    changed = [
        f"{name} was {value!r}, is {now.get(name)!r}"
        for name, value in before.settings.items()
        if now.get(name) != value
    ]
    if changed:
        raise StepFailedError(step, f"the change of its source changed settings: {'; '.join(changed)}")
