"""Turns a server without a source into a replica, using another replica's channel settings and account."""

from __future__ import annotations

from dataclasses import replace

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.channel_settings import at_position, change_source, read_channel
from services.changes.steps.channel_tls import cleared_leftovers
from services.changes.steps.gap_check import check_past_gap, without_source_history
from services.changes.steps.moving import wait_until_source_has
from services.changes.steps.pointing import wait_receiving
from services.changes.steps.promotion_actions import forget_source, set_semi_sync_replica
from services.changes.steps.public_key import public_key_options, report_key_request
from services.changes.steps.relay_logs import (
    channel_and_executed,
    channel_of,
    executed_on,
    logged_gtids,
    parse_set,
)
from services.changes.steps.replica_position import set_gtid_slave_pos
from services.changes.steps.replication_account import NO_ACCOUNT, ChannelTemplate
from services.changes.steps.source_names import source_endpoint, source_of
from services.model.addresses import endpoint_matches
from services.model.advice import Command
from services.model.keys import NO_KEY, InstanceKey
from services.model.plurals import pluralize
from services.model.rejoin_state import missing_on_successor, why_gtid_state_incomplete
from services.model.transactions import TransactionSet
from services.mysql.channels.channel_options import parse_channel_options
from services.mysql.errors import ConnectError, StatementError
from services.mysql.polling.external_channels import is_later_position, is_rewound
from services.mysql.protocol.column_values import flag
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import NO_OPTIONS, RejoinOptions

_BEHIND_BINLOG = 1947
_POSITION_ATTEMPTS = 50
# Empty binary logs mean that a DBA has reset them and set the position manually.
_LOGGED_POSITION = "COALESCE(NULLIF(@@global.gtid_binlog_pos, ''), @@global.gtid_slave_pos)"
_CURRENT_POSITION = "@@global.gtid_current_pos"


@implements(StepKind.FOLLOW)
async def follow(step: Step, env: Environment, like: InstanceKey = NO_KEY) -> None:
    """Point ``step.instance``, which has no source, to ``step.source``, and wait until it is connected.

    The channel settings are copied from ``like``, which defaults to ``step.source``.
    """
    session = await env.sessions.on(step.instance)
    channel = await channel_of(session)
    if channel is not None and source_of(channel, env) == step.source:
        if not channel.is_receiving:
            await check_past_gap(step, env, session)
            await session.act(session.dialect.start_replica, step=str(step.number))
    elif channel is not None and not channel.is_receiver_stopped:
        raise StepFailedError(step, f"it already replicates from {channel.source}")
    else:
        await _create_channel(step, env, step.source if like == NO_KEY else like)
    await wait_receiving(step, env, await env.sessions.on(step.instance))


async def copy_channel(step: Step, env: Environment, model: InstanceKey, to: InstanceKey) -> ChannelTemplate:
    """Return a channel template for ``to``, copied from ``model``. It is cached in case ``model`` fails."""
    (await env.sessions.on(to)).require_privacy()  # a plan's preflight then refuses, before any change
    template = env.state.channels.get(to)
    if template is None:
        theirs, ours = await env.sessions.on(model), await env.sessions.on(to)
        known, template = await read_channel(theirs), env.state.channels.get(model, ChannelTemplate())
        if known.status is not None:
            template = ChannelTemplate(theirs.dialect.channel or "", parse_channel_options(known.settings))
        leftover = await channel_of(ours)
        if leftover is not None and not endpoint_matches(env.login.external_sources, leftover.source):
            template = replace(template, name=ours.dialect.channel or "")
        await env.remember_channel(step, to, template)
    if template.account is None:
        try:
            account = await env.replication_account(await env.sessions.on(model))
        except ConnectError:
            account = await env.replication_account(await env.sessions.on(to))
        if account is None:
            raise StepFailedError(step, NO_ACCOUNT.format(source=model))
        template = env.state.channels[to] = replace(template, account=account)
    return template


async def _create_channel(step: Step, env: Environment, model: InstanceKey) -> None:
    template = await copy_channel(step, env, model, step.instance)
    assert template.account is not None
    env.sessions.set_channel_name(step.instance, template.name)
    session = await env.sessions.on(step.instance)
    if step.semi_sync_replica:
        await set_semi_sync_replica(step, session)
    options = {**template.options, **await _start_options(step, env, session), **template.account.options}
    key = public_key_options(session, options)  # the new source may not have cached the password yet
    known, source = await read_channel(session), await source_endpoint(step, env)
    options = cleared_leftovers(template.options, known.connection_options) | options | key
    await change_source(step, session, source, options, known=known, then=[session.dialect.start_replica])
    if key:
        await report_key_request(step, env, session)


async def _start_options(step: Step, env: Environment, session: FencedSession) -> dict[str, str]:
    """Return the CHANGE options that set the position at which replication starts.

    Without GTID, this is the current end of the source's binary log. That is correct while the source still
    replicates from this server: any later events are this server's own transactions, which it skips.
    """
    if step.by_position:
        (row,) = await (await env.sessions.on(step.source)).binary_log_status()
        without_gtid = {"USE_GTID": "no"} if session.dialect.mariadb else {}
        return without_gtid | at_position(row["File"], row["Position"])
    if session.dialect.mariadb:
        await check_past_gap(step, env, session)
        if await session.is_read_only():
            await _refuse_if_ahead(step, env, session)
            # Otherwise the switch has set it.
            if not (env.commit_locks.is_held(step.instance) or step.instance in env.state.positioned):
                await set_start_position(step, env, session)
        else:
            await wait_until_source_has(
                step, env, parse_set(session, await set_replica_position(step, session))
            )
    return session.dialect.by_gtid


async def set_start_position(step: Step, env: Environment, session: FencedSession) -> None:
    """Set where a MariaDB server starts to replicate, unless a dump has set it."""
    if await _has_unlogged_position(step, env, session):
        await set_replica_position(step, session, _CURRENT_POSITION)
    elif not await _has_loaded_position(step, env, session):
        await set_replica_position(step, session)


async def _refuse_if_ahead(step: Step, env: Environment, session: FencedSession) -> None:
    try:
        source = await env.sessions.on(step.source)
    except ConnectError:
        return  # the new master is dead; as its replica, this server can be a failover candidate
    # Only what it has logged counts. Its position may also cover what an external channel's filter skipped.
    if ahead := await _missing_on_source(
        step, env, session, await _logged_on(session), await executed_on(source)
    ):
        raise StepFailedError(
            step, f"accounts that bypass read_only wrote transactions that {step.source} lacks: {ahead}"
        )


async def _missing_on_source(
    step: Step, env: Environment, session: FencedSession, ours: TransactionSet, theirs: TransactionSet
) -> TransactionSet:
    if not ours - theirs:
        return ours - theirs  # the usual case, which needs no query
    (row,) = await session.read("SELECT @@global.server_id AS id")
    return await without_source_history(
        step, env, session, missing_on_successor(ours, int(row["id"]), theirs)
    )


async def _has_loaded_position(step: Step, env: Environment, session: FencedSession) -> bool:
    """Return whether a dump has advanced gtid_slave_pos beyond the binary logs, which describe older data."""
    (row,) = await session.read(session.dialect.external_positions)
    if env.state.skipped_positions or not is_later_position(row["applied"], row["logged"]):
        return False
    # A position that the source lacks is a leftover from before its binary logs were reset.
    return await _logged_on(await env.sessions.on(step.source)) >= parse_set(session, row["applied"])


async def _logged_on(mariadb: FencedSession) -> TransactionSet:
    (row,) = await mariadb.read("SELECT @@global.gtid_binlog_state AS state")
    return parse_set(mariadb, row["state"])


async def _has_unlogged_position(step: Step, env: Environment, session: FencedSession) -> bool:
    """Return whether the binlog position omits transactions that the server applied as a replica."""
    (row,) = await session.read(
        f"SELECT @@global.log_slave_updates AS logs_all, {_CURRENT_POSITION} AS place"
    )
    if flag(row["logs_all"]):
        return False
    try:
        source = await env.sessions.on(step.source)
    except ConnectError:
        return True
    # A position that the source lacks is a leftover from before the binary logs were reset.
    # Its own writes do not count, because the source may not have received the last of them yet.
    return await executed_on(source) >= parse_set(session, row["place"]) - await _logged_on(session)


async def set_replica_position(step: Step, session: FencedSession, position: str = _LOGGED_POSITION) -> str:
    """Set gtid_slave_pos, which omits a MariaDB master's own writes, to ``position``. Return its value."""
    for _ in range(_POSITION_ATTEMPTS):
        try:
            return await set_gtid_slave_pos(step, session, position)
        except StatementError as error:
            if error.errno != _BEHIND_BINLOG:  # raised under gtid_strict_mode by a concurrent commit
                raise
    raise StepFailedError(step, "concurrent commits prevented setting gtid_slave_pos: retry under less load")


async def _prevent_ring(step: Step, env: Environment) -> None:
    """Remove the master's leftover channel to the server, which would make the two co-masters.

    It remains if the master hung during its promotion. A channel that is in use or has a backlog is refused.
    """
    master = await env.sessions.on(step.source)
    leftover = await channel_of(master)
    if leftover is None or source_of(leftover, env) != step.instance:
        return
    if await channel_of(await env.sessions.on(step.instance)) is not None:
        return
    backlog = parse_set(master, leftover.retrieved) - await executed_on(master)
    if backlog or not leftover.is_receiver_stopped:
        reset = str(Command("reset-replica", step.source))
        raise StepFailedError(step, f"{step.source} still has a replication channel to it: first run {reset}")
    await env.journal.note(f"{step.source}: remove its stopped channel to {step.instance}")
    removal = replace(step, kind=StepKind.FORGET_SOURCE, instance=step.source, options=NO_OPTIONS)
    await forget_source(removal, env)


@implements(StepKind.REJOIN)
async def rejoin(step: Step, env: Environment) -> None:
    """Make a deposed master a replica. ``step.gtid_set`` holds the transactions that it had as the master.

    Its executed GTID set is read before the source's, because it is read-only and the set cannot grow.
    """
    session = await env.sessions.on(step.instance)
    if not await session.is_read_only():
        raise StepFailedError(step, "it is writable")
    executed = await executed_on(session)
    theirs = await logged_gtids(await env.sessions.on(step.source))
    if errant := await _missing_on_source(step, env, session, executed, theirs):
        raise StepFailedError(
            step, f"it has {pluralize(errant.count, 'transaction')} that {step.source} lacks: {errant}"
        )
    # A rebuilt server was already compared with its donor, whose GTID set may have been empty.
    if step.gtid_set and (
        reason := why_gtid_state_incomplete(parse_set(session, step.gtid_set), executed, theirs)
    ):
        raise StepFailedError(step, reason)
    if session.dialect.mariadb:
        await _refuse_if_rewound(step, session)
    await _prevent_ring(step, env)
    await follow(step, env, like=step.options_as(RejoinOptions).template)


async def _refuse_if_rewound(step: Step, mariadb: FencedSession) -> None:
    """Fail if gtid_slave_pos is behind a logged transaction of another server, as after an older dump."""
    (row,), (own,) = await mariadb.read_all(
        mariadb.dialect.external_positions, "SELECT @@global.server_id AS id"
    )
    if is_rewound(row["applied"], row["logged"], int(own["id"])):
        raise StepFailedError(
            step,
            f"its gtid_slave_pos ({row['applied']}) is behind its binary logs ({row['logged']}), so it is "
            "unclear which data it has: if a dump was loaded, run RESET MASTER there; otherwise run "
            "SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos; then try again",
        )


@implements(StepKind.CHECK_NO_EXTRA)
async def check_no_extra(step: Step, env: Environment) -> None:
    """Fail if the server has executed or retrieved transactions beyond its source's and ``step.gtid_set``."""
    session = await env.sessions.on(step.instance)
    channel, held = await channel_and_executed(session)
    if channel is not None:
        held = held | parse_set(session, channel.retrieved)
    extra = held - await logged_gtids(await env.sessions.on(step.source)) - parse_set(session, step.gtid_set)
    if extra := await without_source_history(step, env, session, extra):
        raise StepFailedError(step, f"it has transactions that {step.source} lacks: {extra}")
