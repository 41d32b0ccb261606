"""Reads a server's executed and retrieved transactions, and protects relay logs (failover rule 1).

MariaDB with GTID discards the relay log at every CHANGE MASTER, and at any START while both threads are
stopped. MySQL discards it at a CHANGE while both threads are stopped.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Callable

from services.changes.sessions import Sessions
from services.changes.step_errors import StepFailedError
from services.model.gtid_text import parse_gtids
from services.model.transactions import TransactionSet
from services.mysql.connection import Row
from services.mysql.errors import ConnectError
from services.mysql.literals import quoted_file
from services.mysql.polling.channels_from_rows import default_channel
from services.mysql.polling.instance_from_answers import parse_binlog_start
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

_APPLIER_SECONDS = 0.5
_PAGE_SIZE = 500
_MAX_PAGES = 40


async def channel_of(session: FencedSession) -> Row | None:
    """Return the channel's status row with text values, or None if no channel is configured."""
    (channels,) = await session.read_as_strings(session.dialect.replica_status)
    return default_channel(channels, session.dialect.channel)


def parse_set(session: FencedSession, text: object) -> TransactionSet:
    """Parse a GTID set in the format of the server's flavour. Raise GtidSyntaxError if it is invalid."""
    return parse_gtids(str(text or ""), mariadb=session.dialect.mariadb)


async def channel_and_executed(session: FencedSession) -> tuple[Row | None, TransactionSet]:
    """Read the channel status and the executed GTID set in one round trip, so that they are consistent."""
    dialect = session.dialect
    channels, rows = await session.read_all(dialect.replica_status, _executed_query(session))
    return default_channel(channels, dialect.channel), parse_set(session, rows[0]["executed"])


def _executed_query(session: FencedSession) -> str:
    return f"SELECT {session.dialect.executed} AS executed"


async def executed_on(session: FencedSession) -> TransactionSet:
    rows = await session.read(_executed_query(session))
    return parse_set(session, rows[0]["executed"])


async def logged_gtids(master: FencedSession) -> TransactionSet:
    """Return the executed transactions plus those waiting for semi-sync, which replicas may already have."""
    if master.dialect.mariadb:
        return await executed_on(master)
    (row,) = await master.read("SELECT @@global.gtid_owned AS owned")  # read first, so no commit is missed
    return parse_set(master, re.sub(r"#\d+", "", row["owned"] or "")) | await executed_on(master)


async def check_relay_log_safe(
    step: Step, sessions: Sessions, session: FencedSession, channel: Row, executed: TransactionSet
) -> None:
    """Raise StepFailedError unless the new source can resend every unapplied transaction in the relay log."""
    if session.dialect.mariadb and channel.get("Using_Gtid") == "No" and is_applier_behind(channel):
        at, to = executed_position(channel), read_position(channel)
        raise StepFailedError(step, f"it does not use GTID, and has retrieved {to} but applied only {at}")
    left = parse_set(session, retrieved_by(channel)) - executed
    if not left:
        return
    is_discarded = session.dialect.mariadb or channel["Replica_SQL_Running"] != "Yes"
    try:
        source = await sessions.on(step.source)
    except ConnectError:
        if is_discarded or step.kind is not StepKind.REPOINT:
            raise
        return  # the new source has died too, and only its replicas are candidates to replace it
    if lacking := left - await executed_on(source):
        raise StepFailedError(step, f"its relay log has transactions that {step.source} lacks: {lacking}")
    if is_discarded and (purged := left & await purged_on(source)):
        raise StepFailedError(step, f"its relay log has transactions that {step.source} has purged: {purged}")


async def purged_on(session: FencedSession) -> TransactionSet:
    """Return the transactions that the server has executed but can no longer send to a replica."""
    if session.dialect.mariadb:
        return parse_set(session, parse_binlog_start(await session.read(session.dialect.binary_log_start)))
    (row,) = await session.read("SELECT @@global.gtid_purged AS purged")
    return parse_set(session, row["purged"])


async def keep_applier_running(step: Step, session: FencedSession) -> None:
    """Start a MariaDB replica's SQL thread before its IO thread is stopped, to preserve the relay log.
    If the thread cannot run, no error is raised: the plan then treats the relay log as lost."""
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


async def start_would_discard(session: FencedSession) -> str:
    """Return the transactions that a START would discard from the relay log, or "" if there are none."""
    if not session.dialect.mariadb:
        return ""
    channel, executed = await channel_and_executed(session)
    if channel is None or channel.get("Using_Gtid") == "No":
        return ""
    if channel["Replica_IO_Running"] != "No" or channel["Replica_SQL_Running"] != "No":
        return ""
    return str(parse_set(session, retrieved_by(channel)) - executed)


def relay_log_positions(channel: Row) -> dict[str, str]:
    """Return the options with which CHANGE MASTER keeps the relay log of a stopped MariaDB channel."""
    return {
        "USE_GTID": "no",
        "LOG_FILE": quoted_file(str(channel["Source_Log_File"])),
        "LOG_POS": str(int(channel["Read_Source_Log_Pos"])),
        "RELAY_LOG_FILE": quoted_file(str(channel["Relay_Log_File"])),
        "RELAY_LOG_POS": str(int(channel["Relay_Log_Pos"])),
    }


def has_backlog(session: FencedSession, channel: Row, executed: TransactionSet) -> bool:
    """Return whether the relay log has unapplied events. After ``pin_relay_log``, only GTIDs reveal them."""
    return is_applier_behind(channel) or bool(parse_set(session, retrieved_by(channel)) - executed)


def is_applier_behind(channel: Row) -> bool:
    """Return whether the executed position trails the read position, as when mid-transaction or stopped."""
    return executed_position(channel) != read_position(channel)


def executed_position(channel: Row) -> str:
    return f"{channel['Relay_Source_Log_File']}:{channel['Exec_Source_Log_Pos']}"


def read_position(channel: Row) -> str:
    return f"{channel['Source_Log_File']}:{channel['Read_Source_Log_Pos']}"


def retrieved_by(channel: Row) -> object:
    return channel.get("Retrieved_Gtid_Set") or channel.get("Gtid_IO_Pos")


def replicates_by_gtid(session: FencedSession, channel: Row) -> bool:
    if session.dialect.mariadb:
        return channel.get("Using_Gtid") != "No"
    return str(channel.get("Auto_Position", 0)) == "1"


async def search_relay_log(
    session: FencedSession, channel: Row, is_wanted: Callable[[Row], bool]
) -> list[Row] | None:
    """Search from the applier's position, and return the matches of the first page with any.

    Return [] if the relay log ends without a match, or None if it is too long to search.
    """
    file, position, skipped = str(channel["Relay_Log_File"]), int(channel["Relay_Log_Pos"]), 0
    for _ in range(_MAX_PAGES):
        events = await session.read(
            session.dialect.relay_log_events(quoted_file(file), position, skip=skipped, limit=_PAGE_SIZE)
        )
        if wanted := [event for event in events if is_wanted(event)]:
            return wanted
        following = [name for event in events if (name := _next_relay_log(event, file))]
        if following:
            file, position, skipped = following[-1], 4, 0
        elif len(events) < _PAGE_SIZE:
            return []
        else:
            skipped += _PAGE_SIZE
    return None


def _next_relay_log(event: Row, file: str) -> str:
    """Return the relay log that a Rotate event names, or "". The master's Rotate events name binary logs."""
    name = str(event["Info"]).partition(";")[0]
    is_ours = (
        event["Event_type"] == "Rotate"
        and name.rpartition(".")[0] == file.rpartition("/")[2].rpartition(".")[0]
    )
    return name if is_ours else ""
