"""What a server has executed and what its relay log still holds, in its flavour's terms (rule 1).

MariaDB by GTID throws the relay log away at any START while both threads are stopped, and at every CHANGE
MASTER. MySQL does so at a CHANGE while both threads are stopped.
"""

from __future__ import annotations

import asyncio
import time

from services.changes.sessions import Sessions
from services.changes.step_errors import StepFailedError
from services.model.gtid_text import parse_gtids
from services.model.transactions import TransactionSet
from services.mysql.channels_from_rows import default_channel
from services.mysql.connection import Row
from services.mysql.instance_from_answers import binlog_start_of
from services.mysql.session import ActingSession
from services.planning.plan import Step

__all__ = [
    "channel_and_executed",
    "channel_of",
    "executed_on",
    "has_backlog",
    "is_torn",
    "keep_applier_running",
    "keep_nothing_unexecuted",
    "purged_on",
    "read_text",
    "replicates_by_gtid",
    "retrieved_by",
    "start_would_discard",
]

_APPLIER_SECONDS = 0.5


async def channel_of(session: ActingSession) -> Row | None:
    """The replication channel's status as texts, or None where none is configured."""
    (channels,) = await session.read_texts(session.dialect.replica_status)
    return default_channel(channels, session.dialect.channel)


def read_text(session: ActingSession, text: object) -> TransactionSet:
    """What such a server, or a plan for it, wrote. Raises GtidSyntaxError."""
    return parse_gtids(str(text or ""), mariadb=session.dialect.mariadb)


async def channel_and_executed(session: ActingSession) -> tuple[Row | None, TransactionSet]:
    """Both of one moment, in one exchange."""
    dialect = session.dialect
    channels, rows = await session.read_all(dialect.replica_status, _asked_for_executed(session))
    return default_channel(channels, dialect.channel), read_text(session, rows[0]["executed"])


def _asked_for_executed(session: ActingSession) -> str:
    return f"SELECT {session.dialect.executed} AS executed"


async def executed_on(session: ActingSession) -> TransactionSet:
    rows = await session.read(_asked_for_executed(session))
    return read_text(session, rows[0]["executed"])


async def keep_nothing_unexecuted(
    step: Step, sessions: Sessions, session: ActingSession, channel: Row, executed: TransactionSet
) -> None:
    """What it retrieved is executed by it, or contained in what the new source has executed."""
    if session.dialect.mariadb and channel.get("Using_Gtid") == "No" and is_torn(channel):
        at, to = _places(channel)
        raise StepFailedError(step, f"it does not use GTID, and executed up to {at} of {to} only")
    left = read_text(session, retrieved_by(channel)) - executed
    if not left:
        return
    source = await sessions.on(step.source)
    if lacking := left - await executed_on(source):
        raise StepFailedError(step, f"its relay log holds what {step.source} does not have: {lacking}")
    is_discarded = session.dialect.mariadb or channel["Replica_SQL_Running"] != "Yes"
    if is_discarded and (purged := left & await purged_on(source)):
        raise StepFailedError(step, f"its relay log holds what {step.source} has purged: {purged}")


async def purged_on(session: ActingSession) -> TransactionSet:
    """What the server has executed and can no longer send to a replica."""
    if session.dialect.mariadb:
        return read_text(session, binlog_start_of(await session.read(session.dialect.binary_log_start)))
    (row,) = await session.read("SELECT @@global.gtid_purged AS purged")
    return read_text(session, row["purged"])


async def keep_applier_running(step: Step, session: ActingSession) -> None:
    """Before the receiver is stopped. An applier that cannot go on is left: then its relay log is lost to us,
    and the plan is made knowing that."""
    if not session.dialect.mariadb:
        return
    channel = await channel_of(session)
    if channel is None or channel["Replica_IO_Running"] == "No" or channel["Replica_SQL_Running"] == "Yes":
        return
    await session.act(session.dialect.start_applier, step=str(step.number))
    deadline = time.monotonic() + _APPLIER_SECONDS
    while channel is not None and channel["Replica_SQL_Running"] != "Yes" and time.monotonic() < deadline:
        await asyncio.sleep(0.005)
        channel = await channel_of(session)


async def start_would_discard(session: ActingSession) -> str:
    """What a START would throw away of the relay log; "" if nothing."""
    if not session.dialect.mariadb:
        return ""
    channel, executed = await channel_and_executed(session)
    if channel is None or channel.get("Using_Gtid") == "No":
        return ""
    if channel["Replica_IO_Running"] != "No" or channel["Replica_SQL_Running"] != "No":
        return ""
    return str(read_text(session, retrieved_by(channel)) - executed)


def has_backlog(session: ActingSession, channel: Row, executed: TransactionSet) -> bool:
    """After ``pin_relay_log`` the positions are equal, and only the GTIDs show what is left."""
    return is_torn(channel) or bool(read_text(session, retrieved_by(channel)) - executed)


def is_torn(channel: Row) -> bool:
    """Its applier stands before what was retrieved last: in the middle of something, or stopped."""
    executed, read = _places(channel)
    return executed != read


def _places(channel: Row) -> tuple[str, str]:
    return (
        f"{channel['Relay_Source_Log_File']}:{channel['Exec_Source_Log_Pos']}",
        f"{channel['Source_Log_File']}:{channel['Read_Source_Log_Pos']}",
    )


def retrieved_by(channel: Row) -> object:
    return channel.get("Retrieved_Gtid_Set") or channel.get("Gtid_IO_Pos")


def replicates_by_gtid(session: ActingSession, channel: Row) -> bool:
    if session.dialect.mariadb:
        return channel.get("Using_Gtid") != "No"
    return str(channel.get("Auto_Position", 0)) == "1"
