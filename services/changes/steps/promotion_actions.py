"""The actions of a failover. Each is idempotent, because a resumed plan repeats it."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from functools import partial

from services.changes.environment import Environment
from services.changes.failover.witness_receiver import await_attempt
from services.changes.journal.recovery_record import remark
from services.changes.step_errors import MasterReachableError, StepFailedError, StillReadOnlyError
from services.changes.steps.actions import implements
from services.changes.steps.appliers import stop_both_threads
from services.changes.steps.backup_locks import LOCKED_FOR_BACKUP, describe_backup_lock, disconnect_channel
from services.changes.steps.blocked_replicas import check_no_waiting_stop
from services.changes.steps.by_position import check_binlog_end
from services.changes.steps.channel_settings import ChannelState, read_channel
from services.changes.steps.draining import wait_executed
from services.changes.steps.fencing import fence, read_only_warnings
from services.changes.steps.pointing import point_and_start, wait_receiving
from services.changes.steps.receivers import await_stop, issue_stop
from services.changes.steps.relay_logs import (
    channel_of,
    executed_on,
    has_backlog,
    keep_applier_running,
    parse_set,
)
from services.changes.steps.replication_account import ChannelTemplate
from services.model.addresses import OUTSIDE_NETWORKS
from services.model.advice import Command
from services.model.holdings import has_unapplied_events
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.plurals import pluralize
from services.model.semi_sync_names import NEW_NAMES, OLD_NAMES
from services.model.transactions import TransactionSet
from services.mysql.channels.channel_options import parse_channel_options
from services.mysql.errors import ConnectError, LostError, MySQLError, StatementError
from services.mysql.polling.instance_from_rows import apply_master_settings, apply_semi_sync
from services.mysql.polling.poll_queries import CLOSING_SETTINGS_QUERY, SEMI_SYNC_VARIABLES
from services.mysql.protocol.column_values import flag
from services.mysql.session import FencedSession, LeaseEndedError
from services.planning.fitness import closed_warning
from services.planning.plan import SemiSync, Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import ApplierOptions, OldMasterOptions

_UNKNOWN_VARIABLE = 1193
_CONNECT_ATTEMPTS = 3
"""The number of connection attempts to a master that accepts the login but then drops the connection."""


@implements(StepKind.STOP_RECEIVER)
async def stop_receiver(step: Step, env: Environment) -> None:
    """Stop the IO thread. If it hangs while connecting, issuing the STOP suffices: it cannot acknowledge."""
    session = await env.sessions.on(step.instance)
    options = step.options_as(ApplierOptions)
    await await_attempt(session)
    if step.instance not in env.state.before or has_unapplied_events(env.state.before[step.instance]):
        await check_no_waiting_stop(step, session)
    if options.starts_applier:
        await keep_applier_running(step, session)
    elif session.dialect.mariadb and not options.even_if_stalled:
        channel = await channel_of(session)
        if channel is not None and not channel.is_applying and channel.uses_gtid:
            remark("postponed until a promotion is possible: its SQL thread is stopped")
            return
    if step.may_hang:
        await issue_stop(step, env)
        return
    statement, number = session.dialect.stop_receiver, str(step.number)
    try:
        if (known := env.state.ahead.with_stop.pop(step.instance, None)) is None:
            await session.act(statement, step=number, timeout=env.timing.reconnect)
        else:
            read = await session.act_and_read(statement, known, step=number, timeout=env.timing.reconnect)
            env.state.ahead.put_stopped(read)
    except LostError as error:
        if not error.timed_out:
            raise
        await await_stop(step, env)


@implements(StepKind.FETCH_MISSING)
async def fetch_missing_transactions(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    await point_and_start(step, env, session)
    stop = partial(session.act, session.dialect.stop_receiver, step=str(step.number), timeout=env.timing.stop)
    try:
        await wait_executed(step, env, session)
    except StepFailedError:
        await stop()  # the candidate may still be promoted without these transactions
        raise
    await stop()


@implements(StepKind.RECHECK_OLD_MASTER)
async def recheck_old_master(step: Step, env: Environment) -> None:
    """Recheck the old master (failover rule 12). Fence it if it is up, and abort if it is ahead.

    Its state is journalled before it is fenced, so that any rollback, even after a crash, can restore writes.
    """
    options = step.options_as(OldMasterOptions)
    for _ in range(_CONNECT_ATTEMPTS):
        try:
            session = await env.sessions.reconnect(step.instance, or_admin_port=True)
            if options.has_lost_data:
                if not await session.is_read_only():
                    raise MasterReachableError(step, "it has been made writable in the meantime")
                remark("it is read-only")
                return
            executed = await fence_and_read(step, env, session)
        except ConnectError as error:
            if not error.outcome.has_replied:
                remark(f"unreachable: {error.text}")
                return
            if error.errno == OUTSIDE_NETWORKS:
                raise MasterReachableError(step, f"it may be up: {error.text}; add its address") from None
            fix = "remove that cause so that it can be fenced, or shut it down"
            raise MasterReachableError(step, f"it is reachable: {error.text}; {fix}") from None
        except LostError:
            continue  # it responded a moment ago, so only a failed reconnect proves that it is dead
        except StatementError as error:
            raise MasterReachableError(step, f"it is reachable, but cannot be fenced: {error.text}") from None
        if options.even_if_writable or env.state.fenced_at_admin_port is not None:
            return
        if session.uses_admin_port:
            await _note_admin_port(step, env, session, executed)
        else:
            await env.journal.note(_check_old_master(step, env, session, executed))
        return
    raise MasterReachableError(step, "it is reachable, but drops every connection")


async def _note_admin_port(
    step: Step, env: Environment, session: FencedSession, executed: TransactionSet
) -> None:
    """Go on with the failover, as the master served no client. Raise MasterReachableError for a fetch."""
    env.state.fenced_at_admin_port = str(executed)
    await env.journal.note(f"{step.instance} responds only at its admin port: it was set read-only there")
    if step.by_position:
        await env.journal.note(f"without GTID, the last transactions of {step.instance} are not fetched")
    elif ahead := executed - parse_set(session, step.gtid_set):
        reason = f"it has {pluralize(ahead.count, 'extra transaction')}: {ahead}"
        raise MasterReachableError(step, reason, surplus=str(ahead))


def _check_old_master(step: Step, env: Environment, session: FencedSession, executed: TransactionSet) -> str:
    """Explain why the failover may go on although the old master is up, or raise MasterReachableError."""
    is_read_only = env.state.before[step.instance].read_only
    if step.by_position and is_read_only:
        return f"{step.instance} is back, read-only; without GTID, its last transactions are not fetched"
    if step.by_position:
        raise MasterReachableError(
            step, "it is reachable again, and without GTID its transactions cannot be compared"
        )
    kept = parse_set(session, step.gtid_set)
    if kept and executed and not kept & executed:
        return f"{step.instance} is now a server with unrelated data: it is read-only"
    if ahead := executed - kept:
        reason = f"it is reachable again and has {pluralize(ahead.count, 'extra transaction')}: {ahead}"
        raise MasterReachableError(step, reason, surplus=str(ahead) if is_read_only else "")
    return f"{step.instance} is reachable again: it is now read-only and has no extra transactions"


async def fence_and_read(step: Step, env: Environment, session: FencedSession) -> TransactionSet:
    """Journal a master's current state, fence it, and return its executed GTID set."""
    variables = session.dialect.variables
    names = [name for name in ("read_only", "super_read_only") if name in variables]
    row = (await session.read(f"SELECT {', '.join(f'{variables[name]} AS {name}' for name in names)}"))[0]
    was = Instance(
        key=step.instance,
        read_only=flag(row["read_only"]),
        super_read_only=flag(row.get("super_read_only", 0)),
    )
    semi_sync = await session.read(SEMI_SYNC_VARIABLES)
    await env.save_prior_state(apply_semi_sync(was, semi_sync, status=()), step)
    async with (
        env.deposed_locks.around_fence(session.key, env.login, env.lease, session, cluster_id=env.cluster_id)
        if env.deposed_locks is not None
        else nullcontext()
    ):
        await fence(session, step=str(step.number))
    for finding in await read_only_warnings(session):
        await env.journal.note(f"{step.instance}: {finding}")
    return await executed_on(session)


@implements(StepKind.SEMI_SYNC_SOURCE)
async def semi_sync_source(step: Step, env: Environment) -> None:
    """Apply and verify the old master's semi-sync settings before writes (failover rule 11)."""
    if step.semi_sync is None:
        raise StepFailedError(step, "the plan contains no semi-sync settings")
    session = await env.sessions.on(step.instance)
    wrong = await apply_semi_sync_source(session, step.semi_sync, enabled=True, step=str(step.number))
    if wrong:
        raise StepFailedError(step, f"semi-sync could not be configured: {wrong}")


async def apply_semi_sync_source(
    session: FencedSession, wanted: SemiSync, *, enabled: bool, step: str
) -> str:
    """Configure source-side semi-sync. Return a description of any settings that did not apply, or ""."""
    for names in dict.fromkeys((session.semi_sync_names, NEW_NAMES, OLD_NAMES)):
        settings = {
            names.wait_point: wanted.wait_point,
            names.wait_count: str(wanted.wait_count),
            names.timeout: str(wanted.timeout_ms),
            names.wait_no_replica: str(int(wanted.wait_no_replica)),
            names.source_enabled: str(int(enabled)),
        }
        if session.dialect.mariadb:  # MariaDB always waits for exactly one replica
            del settings[names.wait_count]
        assignments = ", ".join(f"GLOBAL {name} = {value}" for name, value in settings.items())
        read_back = ", ".join(f"@@global.{name} AS {name}" for name in settings)
        try:
            rows = await session.act(f"SET {assignments}", step=step, then=f"SELECT {read_back}")
        except StatementError as error:
            if error.errno != _UNKNOWN_VARIABLE:
                raise
            continue  # no such plugin
        session.semi_sync_names = names
        actual = {name: str(value) for name, value in rows[0].items()}
        return ", ".join(
            f"{name} is {actual.get(name)}" for name, value in settings.items() if actual.get(name) != value
        )
    return "the semi-sync source plugin is not loaded"


@implements(StepKind.FENCE)
async def run_fence_hooks(step: Step, env: Environment) -> None:
    if env.lease.remaining_seconds() <= 0:
        raise LeaseEndedError(f"{step.title}: the leader's lease has ended (term {env.lease.term})")
    failure = await env.hooks.fence(step.instance, step.source) if env.hooks is not None else ""
    if failure:
        raise StepFailedError(step, failure)


@implements(StepKind.DEPOSE)
async def depose(step: Step, env: Environment) -> None:
    await env.cluster.depose(step.instance, step.source)
    if step.source in env.state.reopened:
        env.cluster.record_write_state(step.source, is_writable=True)


@implements(StepKind.MAKE_WRITABLE)
async def make_writable(step: Step, env: Environment) -> None:
    try:
        session = await _responsive_session(step, env)
    except MySQLError as error:
        raise StillReadOnlyError(step, error.reason) from None
    for key in env.state.ahead.with_opening:
        env.state.ahead.channels[key] = asyncio.ensure_future(_prefetch_channel(key, env))
    await session.set_writable(step=str(step.number), timeout=env.timing.statement)
    env.supervisor.made_writable(step.instance)


async def _responsive_session(step: Step, env: Environment) -> FencedSession:
    session = await env.sessions.on(step.instance)
    try:
        await session.prepare_set_writable(timeout=env.timing.statement)
    except LostError as error:
        if error.timed_out:
            raise
        # The server drops the session if this process pauses for 1 s. Reconnecting fails under a newer term.
        return await env.sessions.on(step.instance)
    return session


async def _prefetch_channel(key: InstanceKey, env: Environment) -> ChannelState | None:
    """Prefetch a replica's channel. Return None if it has a backlog or cannot be read immediately."""
    if (session := env.sessions.get_if_ready(key)) is None:
        return None
    before = env.state.before.get(key)
    names = before.semi_sync_replica_names if before and before.semi_sync_replica_enabled else None
    try:
        known = await read_channel(session, names)
    except MySQLError:
        return None
    if known.status is None:
        return None
    # MySQL's parallel applier updates its position only at checkpoints, and GTIDs do not depend on it.
    if not session.dialect.mariadb and known.status.uses_gtid:
        return None if parse_set(session, known.status.retrieved) - known.executed else known
    return None if has_backlog(session, known.status, known.executed) else known


@implements(StepKind.FORGET_SOURCE)
async def forget_source(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    known = await read_channel(session)
    if known.status is None:
        return
    if step.instance not in env.state.channels:  # in a two-server cluster, a rejoin has no other template
        template = ChannelTemplate(session.dialect.channel or "", parse_channel_options(known.settings))
        await env.remember_channel(step, step.instance, template)
    try:
        await stop_both_threads(step, env, session)
    except StatementError as error:
        if error.errno != LOCKED_FOR_BACKUP:
            raise
        why = f"its channel cannot be removed while {await describe_backup_lock(session)}"
        if step.required:
            raise StepFailedError(step, f"{why}: wait for the backup to end") from None
        await disconnect_channel(step, session, known)  # a new master would otherwise be part of a ring
        fix = f"once the backup has ended, run {Command('reset-replica', step.instance)}"
        raise StepFailedError(step, f"{why}, and was only disconnected: {fix}") from None
    await session.act(session.dialect.reset_replica_all, step=str(step.number), timeout=env.timing.statement)


@implements(StepKind.REPOINT)
async def repoint(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    reading = env.state.ahead.channels.pop(step.instance, None)
    known = None if reading is None else await reading
    if step.semi_sync_replica and not (known is not None and known.is_semi_sync_enabled):
        await set_semi_sync_replica(step, session)
    await point_and_start(step, env, session, known)
    await wait_receiving(step, env, session)


async def set_semi_sync_replica(
    step: Step, session: FencedSession, *, on: bool = True, may_lack_plugin: bool = False
) -> None:
    """Enable or disable replica-side semi-sync, under whichever name the server's plugin uses."""
    for names in (NEW_NAMES, OLD_NAMES):
        try:
            await session.act(f"SET GLOBAL {names.replica_enabled} = {on:d}", step=str(step.number))
        except StatementError as error:
            if error.errno != _UNKNOWN_VARIABLE or (names is OLD_NAMES and not may_lack_plugin):
                raise
        else:
            return


@implements(StepKind.VERIFY)
async def verify(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    if step.place:
        await check_binlog_end(step, session)
        return
    is_read_only, closed = await _read_write_state(session)
    if is_read_only:
        raise StepFailedError(step, "it is read-only")
    env.state.closed[step.instance] = closed
    remark(closed or "it is writable")


async def read_closed_warning(session: FencedSession) -> str:
    """Return the settings other than ``read_only`` that keep applications from writing, or ""."""
    return (await _read_write_state(session))[1]


async def _read_write_state(session: FencedSession) -> tuple[bool, str]:
    state = f"SELECT {session.dialect.is_read_only} AS read_only, @@global.version AS version"
    (row,), variables = await session.read_all(state, CLOSING_SETTINGS_QUERY)
    server = apply_master_settings(Instance(key=session.key, version=str(row["version"])), variables)
    return flag(row["read_only"]), closed_warning(server)
