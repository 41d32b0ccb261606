"""Compares a standby master with its external sources before it is promoted. The sources are only read."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from dataclasses import dataclass

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.external_channels import (
    catch_up_advice,
    is_held_back,
    unapplied_part,
)
from services.changes.steps.external_sources import connect_to_source, external_account, external_status
from services.changes.steps.relay_logs import executed_on, parse_set
from services.model.advice import Command
from services.model.external_channel import ExternalChannel
from services.model.gtid_text import format_gtids
from services.model.transactions import TransactionSet
from services.mysql.channels.replica_status import NO_STATUS, ReplicaStatus
from services.mysql.connection import Connection
from services.mysql.errors import MySQLError, StatementError
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import ExternalOptions

_WATCH_SECONDS = 1.0
_GROUP_SIGNS = (
    "SHOW GLOBAL STATUS LIKE 'wsrep_cluster_size'; SHOW GLOBAL VARIABLES LIKE 'group_replication_group_name'"
)
_OTHER_PRIMARIES = (
    "SELECT COUNT(*) AS primaries FROM performance_schema.replication_group_members "
    "WHERE MEMBER_ROLE = 'PRIMARY' AND MEMBER_ID <> @@global.server_uuid"
)


@dataclass(frozen=True, slots=True)
class _Reading:
    is_writable: bool = False
    written: TransactionSet | None = None
    """The source's transactions, or None if it cannot be read."""
    error: str = ""
    may_be_up: bool = False
    is_replicating: bool | None = False
    """None if the channel's account may not see it."""
    peers: str = ""
    """Why another member of its group may take writes, and what to do about that."""


@dataclass(frozen=True, slots=True)
class _Comparison:
    notes: tuple[str, ...]
    objection: str = ""
    is_catching_up: bool = False


@implements(StepKind.CHECK_STANDBY)
async def check_standby(step: Step, env: Environment) -> None:
    for note in await compare_with_sources(step, env, dry_run=False):
        await env.journal.note(note)


async def compare_with_sources(step: Step, env: Environment, *, dry_run: bool) -> list[str]:
    """Return notes on what the standby lacks. Unless forced, raise StepFailedError on an objection."""
    options, began, notes = step.options_as(ExternalOptions), time.monotonic(), list[str]()
    for channel in options.channels:
        found = await _compare(step, env, channel)
        while found.is_catching_up and not dry_run and time.monotonic() - began < env.timing.catch_up:
            await env.supervisor.reconsider(step, time.monotonic() - began)
            found = await _compare(step, env, channel)
        notes += filter(None, (*found.notes, found.objection))
        if found.objection and not options.is_forced and not (dry_run and found.is_catching_up):
            force = str(Command("promote-standby", step.instance, "--force"))
            raise StepFailedError(step, "; ".join((*notes, f"to promote it anyway, run {force}")))
    return notes


async def _compare(step: Step, env: Environment, channel: ExternalChannel) -> _Comparison:
    session, key, source = await env.sessions.on(step.instance), step.instance, channel.source
    first, before = await _read_source(env, session, channel), await external_status(session, channel)
    await asyncio.sleep(_WATCH_SECONDS)
    last = first if first.written is None else await _read_source(env, session, channel)
    status, executed = await external_status(session, channel), await executed_on(session)
    backlog = unapplied_part(session, status, executed) if status else ""
    notes = [f"{key} has received {backlog}, but not applied it"] if backlog else []
    missing = None
    if last.written is None:
        notes.append(f"it is unknown which transactions {key} has not received from {source}: {last.error}")
        is_active = bool(before and status and before.received != status.received)
    else:
        missing = last.written - executed - parse_set(session, (status or NO_STATUS).retrieved)
        state = f"has not received {format_gtids(missing)}" if missing else "has received all transactions"
        notes.append(f"{key} {state} from {source}")
        is_active = last.is_writable or first.written != last.written
    if last.is_replicating is None:
        notes.append(
            f"make sure that {source} is not the replica of a writer: {channel.user} lacks REPLICATION CLIENT"
        )
    is_receiving = status is not None and status.is_receiving
    if last.is_replicating or last.peers:
        why = (
            "is a replica, and its source may take writes: stop those first"
            if last.is_replicating
            else last.peers
        )
        # No reading of a Galera node lifts this objection, so a forced promotion must still catch up.
        can_catch_up = (
            bool(missing) and is_receiving and not is_active and not is_held_back(status or NO_STATUS)
        )
        waits = can_catch_up and step.options_as(ExternalOptions).is_forced
        return _Comparison(tuple(notes), f"{source} {why}", is_catching_up=waits)
    if is_active:
        return _Comparison(tuple(notes), f"{source} still takes writes: set it read-only first")
    if status and backlog and is_held_back(status):
        return _Comparison(tuple(notes), catch_up_advice(session, channel, status))
    if last.written is None and (last.may_be_up or is_receiving):
        return _Comparison(
            tuple(notes), f"{source} may be up and writable: make sure that it takes no writes"
        )
    objection = f"{key} must catch up first{'' if is_receiving else ': start its IO thread'}"
    return _Comparison(tuple(notes), objection if missing else "", bool(missing) and is_receiving)


async def _read_source(env: Environment, session: FencedSession, channel: ExternalChannel) -> _Reading:
    """Read the source, with the channel's account, never our own. The query needs no privilege."""
    account, timeout = await external_account(env, session, channel), env.timing.statement
    if account is None:
        return _Reading(
            error=f"the password of {channel.user} is not in MySQLTopologyCredentialsByHost", may_be_up=True
        )
    variable = "gtid_binlog_pos" if session.dialect.mariadb else "gtid_executed"
    try:
        async with await connect_to_source(env, channel, account) as connection:
            query = f"SELECT @@global.read_only AS mode, @@global.{variable} AS written"
            query += "" if session.dialect.mariadb else ", @@global.gtid_mode AS gtids"
            ((row,),) = await connection.query(query, timeout=timeout)
            is_replicating = await _is_replicating(connection, timeout)
            peers = await _why_peers_may_write(connection, channel.user, timeout)
    except MySQLError as error:
        return _Reading(error=error.text, may_be_up=bool(error.errno))
    if row.get("gtids", "ON") != "ON":
        return _Reading(error="it does not use GTIDs; compare the log positions yourself", may_be_up=True)
    is_writable = str(row["mode"]) in ("0", "OFF")
    return _Reading(
        is_writable, parse_set(session, row["written"]), is_replicating=is_replicating, peers=peers
    )


async def _is_replicating(connection: Connection, timeout: float) -> bool | None:
    (counters,) = await connection.query("SHOW GLOBAL STATUS LIKE 'Slaves_running'", timeout=timeout)
    if counters:  # MariaDB shows this to every account
        return int(counters[0]["Value"]) > 0
    for statement in ("SHOW REPLICA STATUS", "SHOW SLAVE STATUS"):
        with suppress(StatementError):
            (rows,) = await connection.query(statement, timeout=timeout)
            return any(not ReplicaStatus.of(row).is_receiver_stopped for row in rows)
    return None


async def _why_peers_may_write(connection: Connection, user: str, timeout: float) -> str:
    """Return "" only outside a group, or for the only primary, whose own ``read_only`` settles it."""
    sizes, names = await connection.query(_GROUP_SIGNS, timeout=timeout)
    why = "is in a group, whose other members may take writes"
    unverifiable = f"{why}: make sure yourself that all are read-only"
    if any(int(row["Value"]) > 1 for row in sizes):
        return unverifiable
    if not any(row["Value"] for row in names):
        return ""
    try:
        ((row,),) = await connection.query(_OTHER_PRIMARIES, timeout=timeout)
    except StatementError:
        return (
            f"{unverifiable}, or, if it is the only primary, grant {user} SELECT on "
            "performance_schema.replication_group_members"
        )
    return unverifiable if int(row["primaries"]) else ""
