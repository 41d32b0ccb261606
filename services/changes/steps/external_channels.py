"""Creates and removes a master's channels to external sources. GTIDs decide where a new channel resumes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from services.changes.environment import Environment
from services.changes.step_errors import NoProgressError, StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.appliers import stop_both_threads
from services.changes.steps.by_position import wait_relay_log_executed
from services.changes.steps.channel_settings import change_channel, read_channel, start_statements
from services.changes.steps.draining import wait_executed
from services.changes.steps.external_positions import adopt_positions, read_skipped
from services.changes.steps.external_sources import (
    external_account,
    external_status,
    unknown_password,
    why_not_resumable,
)
from services.changes.steps.pointing import wait_receiving
from services.changes.steps.promotion_actions import forget_source, set_semi_sync_replica
from services.changes.steps.relay_logs import (
    channel_of,
    executed_on,
    parse_set,
    relay_log_positions,
    start_would_discard,
)
from services.changes.steps.replication_account import ReplicationAccount
from services.model.external_channel import ExternalChannel
from services.model.transactions import TransactionSet
from services.mysql.channels.channel_options import CHANNEL_OPTIONS, parse_channel_options
from services.mysql.channels.replica_status import NO_STATUS, ReplicaStatus
from services.mysql.channels.replication_filters import clear_server_filters, filter_statements, filters_of
from services.mysql.errors import MySQLError, StatementError
from services.mysql.literals import quoted_text
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import NO_OPTIONS, ExternalOptions


async def check_can_move(step: Step, env: Environment) -> None:
    """Read the accounts while the channels still exist. Fail if one is missing, or a backlog would be lost.

    This precedes stopping the IO thread, because on MariaDB the rollback would discard the relay log.
    """
    options, session = step.options_as(ExternalOptions), await env.sessions.on(step.instance)
    for channel in options.channels:
        if await external_account(env, session, channel) is None and options.needs_account:
            raise StepFailedError(step, unknown_password(channel))
        if options.is_forced:
            continue
        status = await external_status(session, channel)
        if status is None or not is_held_back(status):
            continue
        if not await _has_only_copy(step, env, session, channel, status):
            continue
        why = f"its relay log from {channel.source} is not applied"
        if _is_fetched_again(options, channel, status):
            delay = status.delay_seconds
            if not (unavailable := await why_not_resumable(env, session, channel)):
                continue
            why += f", and {unavailable}; `force-master-takeover --accept-loss` moves the channel anyway"
            if delay:
                why += f". To lose nothing, remove its delay of {delay} s until after the takeover"
        elif step.source.is_server_address:
            why += f", and {step.source} has not received it"
        raise StepFailedError(step, f"{why}: {catch_up_advice(session, channel, status)}")


def _is_fetched_again(options: ExternalOptions, channel: ExternalChannel, status: ReplicaStatus) -> bool:
    """Return whether a successor will ask the source for what this server has not applied."""
    return options.moves and not channel.obstacle and status.is_receiving


async def _has_only_copy(
    step: Step, env: Environment, session: FencedSession, channel: ExternalChannel, status: ReplicaStatus
) -> bool:
    """Return whether the relay log has a backlog that the server's successor, if any, has not received."""
    executed = await executed_on(session)
    if not unapplied_part(session, status, executed):
        return False
    if not step.source.is_server_address or not status.uses_gtid:
        return True
    master = await env.sessions.on(step.source)
    received = parse_set(master, (await external_status(master, channel) or NO_STATUS).retrieved)
    return bool(unapplied_part(session, status, executed | received | await executed_on(master)))


def is_held_back(status: ReplicaStatus) -> bool:
    return not status.is_applying or bool(status.delay_seconds)


def catch_up_advice(session: FencedSession, channel: ExternalChannel, status: ReplicaStatus) -> str:
    """Return how to apply the relay log of a stopped or delayed channel. The obvious statements delete it."""
    with session.on_channel(channel.name):
        dialect = session.dialect
    statements = [dialect.start_applier]
    if dialect.mariadb and status.is_stopped:
        statements.insert(0, dialect.change_options(relay_log_positions(status) | {"DELAY": "0"}))
    elif status.delay_seconds and dialect.mariadb:
        return f"wait out the delay, or run only {dialect.stop_replica} there, then try again"
    elif status.delay_seconds:
        start = [dialect.start_receiver] if status.is_receiver_stopped else []
        statements[:0] = [*start, dialect.stop_applier, dialect.change_options({"DELAY": "0"})]
    script = "; ".join(statements).replace("'", '"')  # the client removes single quotes from errors
    return f"run exactly these statements on {session.key}, which keep the relay log: {script}"


@implements(StepKind.ATTACH_EXTERNAL)
async def attach_external(step: Step, env: Environment) -> None:
    """Replace the server's channel to its old master. Without a password, the new one is created stopped."""
    session, channels = await env.sessions.on(step.instance), step.options_as(ExternalOptions).channels
    try:
        await _replace_channel(step, env, session, channels)
    except (StepFailedError, StatementError) as error:
        if not (missing := [one for one in channels if await external_status(session, one) is None]):
            raise
        await env.cluster.record_missing_channels(step.instance, [channel.source for channel in missing])
        raise StepFailedError(step, "; ".join((error.reason, *_creation_advice(session, missing)))) from None
    await env.cluster.record_missing_channels(step.instance, ())


def _creation_advice(session: FencedSession, missing: Sequence[ExternalChannel]) -> Iterator[str]:
    """Spell out each channel's settings, because no server has them any more."""
    for channel in missing:
        dialect = session.dialect.with_channel_name(channel.name)
        change = dialect.change_options(_options_of(session, channel, ReplicationAccount(channel.user, "…")))
        statements = change, *filter_statements(dialect, dict(channel.filters)), dialect.start_replica
        script = "; ".join(statements).replace("'", '"')  # the client removes single quotes from errors
        yield f"its channel to {channel.source} is missing: create it last, with its password in `{script}`"


def _options_of(
    session: FencedSession, channel: ExternalChannel, account: ReplicationAccount
) -> dict[str, str]:
    endpoint = {"HOST": quoted_text(channel.source.hostname), "PORT": f"{channel.source.port:d}"}
    return {**endpoint, **dict(channel.options), **session.dialect.by_gtid, **account.options}


async def _replace_channel(
    step: Step, env: Environment, session: FencedSession, channels: Sequence[ExternalChannel]
) -> None:
    accounts = [await external_account(env, session, channel) for channel in channels]
    own = await channel_of(session)
    if own is not None and own.source not in {channel.source for channel in channels}:
        await forget_source(replace(step, kind=StepKind.FORGET_SOURCE, options=NO_OPTIONS), env)
    errors = []
    for channel, account in zip(channels, accounts, strict=True):
        try:
            with session.on_channel(channel.name):
                await _attach(step, env, session, channel, account)
        except (StepFailedError, StatementError) as error:
            errors.append(f"its channel to {channel.source} does not work: {error.reason}")
    if errors:
        raise StepFailedError(step, "; ".join(errors))


async def _attach(
    step: Step,
    env: Environment,
    session: FencedSession,
    channel: ExternalChannel,
    account: ReplicationAccount | None,
) -> None:
    is_new = await external_status(session, channel) is None
    if is_new:
        skipped = (*channel.skipped, *env.state.skipped_positions)
        if skipped or channel.unlogged_gtids:
            await adopt_positions(step, session, channel.unlogged_gtids, skipped)
        login = account or ReplicationAccount(channel.user, "")
        await change_channel(step, session, _options_of(session, channel, login))
    await _set_filters(step, session, dict(channel.filters))
    # It has acknowledged its old master's commits, but must not stand in for the source's own replicas.
    await set_semi_sync_replica(step, session, on=channel.acknowledges, may_lack_plugin=True)
    await _compare_with_original(step, env, session, channel)
    if is_new and account is None:
        raise StepFailedError(
            step, f"{unknown_password(channel)}, set it on the channel, and start the channel"
        )
    if channel.error and await start_would_discard(session):
        return  # a rollback must keep a relay log that the source may be unable to send again
    applies = channel.applies and "UNTIL" not in channel.unsupported  # it would pass the DBA's stop
    if start := start_statements(session, receiver=channel.receives, applier=applies):
        await session.act(*start, step=str(step.number))
    if channel.receives and not channel.error:
        await wait_receiving(replace(step, source=channel.source), env, session)


async def _compare_with_original(
    step: Step, env: Environment, session: FencedSession, channel: ExternalChannel
) -> None:
    """Read the stopped channel back. Other filters would change the data, so it must not start with them."""
    created = await read_channel(session)
    if (filters := filters_of((created.status or NO_STATUS).columns)) != channel.filters:
        raise StepFailedError(step, f"it was left stopped, with the filters {filters}, not {channel.filters}")
    shown = {
        name
        for name, option in CHANNEL_OPTIONS.items()
        if not created.settings.keys().isdisjoint(option.columns)
    }
    options = parse_channel_options(created.settings)
    if other := [name for name, value in channel.options if name in shown and options.get(name) != value]:
        await env.journal.note(
            f"{step.instance}: its channel to {channel.source} has other values of {', '.join(other)}"
        )


async def _set_filters(step: Step, session: FencedSession, wanted: dict[str, str]) -> None:
    current = dict(filters_of((await channel_of(session) or NO_STATUS).columns))
    if current != wanted:
        statements = filter_statements(session.dialect, dict.fromkeys(current, "") | wanted)
        await session.act(*statements, step=str(step.number))


@implements(StepKind.DETACH_EXTERNAL)
async def detach_external(step: Step, env: Environment) -> None:
    """Remove the channels, after applying their relay logs. For a former master, ``step.source`` is set."""
    session, number = await env.sessions.on(step.instance), str(step.number)
    await check_can_move(step, env)
    present = []
    for channel in step.options_as(ExternalOptions).channels:
        if (status := await external_status(session, channel)) is None:
            continue
        with session.on_channel(channel.name):
            await session.act(session.dialect.stop_receiver, step=number, timeout=env.timing.stop)
            is_master = not step.source.is_server_address
            if is_master or await _has_only_copy(step, env, session, channel, status):
                await _apply_relay_log(step, env, session, channel, status)
        present.append(channel)
    await _remove(step, env, session, present)
    if step.source.is_server_address:
        await _await_master(step, env, session)


async def _remove(
    step: Step, env: Environment, session: FencedSession, channels: Sequence[ExternalChannel]
) -> None:
    """Remove the channels and their filters, which would outlive them and apply to the next channel."""
    for channel in channels:  # only now, because stopping one channel may kill the appliers of all
        with session.on_channel(channel.name):
            await stop_both_threads(step, env, session)
    env.state.skipped_positions += await read_skipped(session)
    for channel in channels:
        with session.on_channel(channel.name):
            if channel.obstacle and (status := await channel_of(session)):
                await env.journal.note(
                    f"{step.instance}: it has applied {channel.source} up to {status.applied}"
                )
            await _set_filters(step, session, {})
            statements = clear_server_filters(session.dialect, channel.server_filters.rules)
            await session.act(
                *statements, session.dialect.reset_replica_all, step=str(step.number), timeout=env.timing.stop
            )


async def _apply_relay_log(
    step: Step, env: Environment, session: FencedSession, channel: ExternalChannel, before: ReplicaStatus
) -> None:
    """Apply what the stopped IO thread has received. ``before`` is the status from before it was stopped."""
    options, status = step.options_as(ExternalOptions), await channel_of(session) or NO_STATUS
    if _is_fetched_again(options, channel, before) and is_held_back(status):
        return
    reason = ""
    try:
        if is_held_back(status):
            has_backlog = unapplied_part(session, status, await executed_on(session))
            reason = "its SQL thread is stopped or delayed" if has_backlog else ""
        elif status.uses_gtid:
            await wait_executed(replace(step, gtid_set=status.retrieved), env, session)
        else:
            await wait_relay_log_executed(step, env, session)
    except NoProgressError as error:
        reason = error.reason
    why = f"its relay log from {status.source} is not applied: {reason}"
    if reason and not options.is_forced:
        raise StepFailedError(step, f"{why}; let the SQL thread catch up first")
    if reason:
        await env.journal.note(f"{step.instance}: {why}")


def unapplied_part(session: FencedSession, status: ReplicaStatus, executed: TransactionSet) -> str:
    """Describe the part of a channel's relay log that is not applied yet, or return ""."""
    if status.uses_gtid:
        return (parse_set(session, status.retrieved) - executed).single_line()
    return f"the events up to {status.received}" if status.is_applier_behind else ""


async def _await_master(step: Step, env: Environment, session: FencedSession) -> None:
    """Give the master a moment to apply the external transactions that this server received first."""
    executed, deadline = await executed_on(session), time.monotonic() + env.timing.switch
    with suppress(MySQLError):
        while time.monotonic() < deadline:
            if executed <= await executed_on(await env.sessions.on(step.source)):
                return
            await asyncio.sleep(10 * env.timing.poll)
