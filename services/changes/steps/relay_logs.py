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
from services.mysql.channels.replica_status import ReplicaStatus, select_status
from services.mysql.connection import Row
from services.mysql.errors import ConnectError
from services.mysql.literals import quoted_file
from services.mysql.polling.instance_from_answers import parse_binlog_start
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

_APPLIER_SECONDS = 0.5
_PAGE_SIZE = 500
_MAX_PAGES = 40


async def channel_of(session: FencedSession) -> ReplicaStatus | None:
    """Return the channel's status, or None if no channel is configured."""
    (channels,) = await session.read_as_strings(session.dialect.replica_status)
    return select_status(channels, session.dialect.channel)


def parse_set(session: FencedSession, text: object) -> TransactionSet:
    """Parse a GTID set in the format of the server's flavour. Raise GtidSyntaxError if it is invalid."""
    return parse_gtids(str(text or ""), mariadb=session.dialect.mariadb)


async def channel_and_executed(session: FencedSession) -> tuple[ReplicaStatus | None, TransactionSet]:
    """Read the channel status and the executed GTID set in one round trip, so that they are consistent."""
    dialect = session.dialect
    channels, rows = await session.read_all(dialect.replica_status, _executed_query(session))
    return select_status(channels, dialect.channel), parse_set(session, rows[0]["executed"])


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
    step: Step, sessions: Sessions, session: FencedSession, channel: ReplicaStatus, executed: TransactionSet
) -> None:
    """Raise StepFailedError unless the new source can resend every unapplied transaction in the relay log."""
    if session.dialect.mariadb and not channel.uses_gtid and channel.is_applier_behind:
        at, to = channel.applied, channel.received
        raise StepFailedError(step, f"it does not use GTID, and has retrieved {to} but applied only {at}")
    left = parse_set(session, channel.retrieved) - executed
    if not left:
        return
    is_discarded = session.dialect.mariadb or not channel.is_applying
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
    if channel is None or channel.is_receiver_stopped or channel.is_applying:
        return
    await session.act(session.dialect.start_applier, step=str(step.number))
    deadline = time.monotonic() + _APPLIER_SECONDS
    while channel is not None and not channel.is_applying and time.monotonic() < deadline:
        await asyncio.sleep(0.005)
        channel = await channel_of(session)


async def start_would_discard(session: FencedSession) -> str:
    """Return the transactions that a START would discard from the relay log, or "" if there are none."""
    if not session.dialect.mariadb:
        return ""
    channel, executed = await channel_and_executed(session)
    if channel is None or not channel.uses_gtid:
        return ""
    if not channel.is_receiver_stopped or channel.is_applying:
        return ""
    return str(parse_set(session, channel.retrieved) - executed)


def relay_log_positions(channel: ReplicaStatus) -> dict[str, str]:
    """Return the options with which CHANGE MASTER keeps the relay log of a stopped MariaDB channel."""
    return {
        "USE_GTID": "no",
        "LOG_FILE": quoted_file(channel.received.log_file),
        "LOG_POS": str(channel.received.log_pos),
        "RELAY_LOG_FILE": quoted_file(channel.relay.log_file),
        "RELAY_LOG_POS": str(channel.relay.log_pos),
    }


def has_backlog(session: FencedSession, channel: ReplicaStatus, executed: TransactionSet) -> bool:
    """Return whether the relay log has unapplied events. After ``pin_relay_log``, only GTIDs reveal them."""
    return channel.is_applier_behind or bool(parse_set(session, channel.retrieved) - executed)


async def search_relay_log(
    session: FencedSession, channel: ReplicaStatus, is_wanted: Callable[[Row], bool]
) -> list[Row] | None:
    """Search from the applier's position, and return the matches of the first page with any.

    Return [] if the relay log ends without a match, or None if it is too long to search.
    """
    file, position, skipped = channel.relay.log_file, channel.relay.log_pos, 0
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
