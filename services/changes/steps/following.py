"""Makes a server without a source a replica, with the channel name, options and account of another one."""

from __future__ import annotations

import re
from dataclasses import replace

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.channel_settings import at_position, change_source, read_channel
from services.changes.steps.moving import wait_until_source_has
from services.changes.steps.pointing import wait_receiving
from services.changes.steps.promotion import semi_sync_replica_on
from services.changes.steps.relay_logs import (
    channel_and_executed,
    channel_of,
    executed_on,
    read_text,
    retrieved_by,
)
from services.changes.steps.replication_account import NO_ACCOUNT, ChannelTemplate
from services.changes.steps.source_names import configured_source, source_endpoint, source_of
from services.model.keys import NO_KEY, InstanceKey
from services.model.plurals import many
from services.model.rejoin_state import forgotten
from services.model.transactions import TransactionSet
from services.mysql.channel_options import options_in
from services.mysql.errors import ConnectError, StatementError
from services.mysql.session import ActingSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import RejoinOptions

__all__ = ["check_no_extra", "copy_channel", "follow", "rejoin"]

_BEHIND_BINLOG = 1947
_POSITION_ATTEMPTS = 50


@implements(StepKind.FOLLOW)
async def follow(step: Step, env: Environment, like: InstanceKey = NO_KEY) -> None:
    """Point ``step.instance``, which has no source, to ``step.source``, and see that it receives.

    ``like`` is the replica whose channel is copied; without one that is ``step.source``.
    """
    session = await env.sessions.on(step.instance)
    channel = await channel_of(session)
    if channel is not None and source_of(channel, env) == step.source:
        if channel["Replica_IO_Running"] != "Yes":
            await session.act(session.dialect.start_replica, step=str(step.number))
    elif channel is not None and channel["Replica_IO_Running"] != "No":
        raise StepFailedError(step, f"it replicates from {configured_source(channel)}")
    else:
        await _create(step, env, step.source if like == NO_KEY else like)
    await wait_receiving(step, env, await env.sessions.on(step.instance))


async def copy_channel(step: Step, env: Environment, model: InstanceKey, to: InstanceKey) -> ChannelTemplate:
    """The channel that ``to`` will get. It is read once, so the model may die afterwards."""
    template = env.state.channels.get(to)
    if template is None:
        theirs, ours = await env.sessions.on(model), await env.sessions.on(to)
        known, template = await read_channel(theirs), env.state.channels.get(model, ChannelTemplate())
        if known.status is not None:
            template = ChannelTemplate(theirs.dialect.channel or "", options_in(known.settings))
        if await channel_of(ours) is not None:  # a leftover channel is reused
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


async def _create(step: Step, env: Environment, model: InstanceKey) -> None:
    template = await copy_channel(step, env, model, step.instance)
    assert template.account is not None
    env.sessions.name_channel(step.instance, template.name)
    session = await env.sessions.on(step.instance)
    if step.semi_sync_replica:
        await semi_sync_replica_on(step, session)
    options = {**template.options, **await _position(step, env, session), **template.account.options}
    if options.get("SSL") != "1" and "PUBLIC_KEY_PATH" not in options:
        options["GET_PUBLIC_KEY"] = "1"  # the new source may not have cached the account's password yet
    await change_source(
        step, session, await source_endpoint(step, env), options, then=[session.dialect.start_replica]
    )


async def _position(step: Step, env: Environment, session: ActingSession) -> dict[str, str]:
    """The options that say where it begins.

    Without GTID it begins at the present end of the source's binary log. That is right as long as the source
    replicates from this server: what follows there are this server's own transactions, which it skips.
    """
    if step.by_position:
        (row,) = await (await env.sessions.on(step.source)).binary_log_status()
        without_gtid = {"USE_GTID": "no"} if session.dialect.mariadb else {}
        return without_gtid | at_position(row["File"], row["Position"])
    if session.dialect.mariadb:
        if await session.is_read_only():
            await _refuse_if_ahead(step, env, session)
            await _set_replica_position(step, session)
        else:
            await wait_until_source_has(
                step, env, read_text(session, await _set_replica_position(step, session))
            )
    return session.dialect.by_gtid


async def _refuse_if_ahead(step: Step, env: Environment, session: ActingSession) -> None:
    try:
        source = await env.sessions.on(step.source)
    except ConnectError:
        return  # as a replica of the dead successor, it is a candidate in the failover
    if ahead := await executed_on(session) - await executed_on(source):
        raise StepFailedError(
            step,
            f"accounts that read_only does not bind wrote transactions that {step.source} lacks: {ahead}",
        )


async def _set_replica_position(step: Step, session: ActingSession) -> str:
    """MariaDB keeps a replica's position apart from what it wrote as a master. Returns the position."""
    # With empty binary logs, a DBA has reset them and set the position.
    position = "COALESCE(NULLIF(@@global.gtid_binlog_pos, ''), @@global.gtid_slave_pos)"
    for _ in range(_POSITION_ATTEMPTS):
        try:
            (row,) = await session.act(
                f"SET GLOBAL gtid_slave_pos = {position}",
                step=str(step.number),
                then="SELECT @@global.gtid_slave_pos AS place",
            )
        except StatementError as error:
            if error.errno != _BEHIND_BINLOG:  # gtid_strict_mode, and a commit came in between
                raise
        else:
            return str(row["place"])
    raise StepFailedError(step, "it commits too often to set gtid_slave_pos: retry under less load")


@implements(StepKind.REJOIN)
async def rejoin(step: Step, env: Environment) -> None:
    """``argument`` is the server whose account and settings it gets, ``gtid_set`` what it had as a master.

    What the deposed master has is read first: it takes no writes, so nothing is added to it meanwhile.
    """
    session = await env.sessions.on(step.instance)
    if not await session.is_read_only():
        raise StepFailedError(step, "it takes writes")
    executed = await executed_on(session)
    theirs = await _logged_on(await env.sessions.on(step.source))
    own = executed - theirs
    if own:
        raise StepFailedError(
            step, f"it has {many(own.count, 'transaction')} that {step.source} lacks: {own}"
        )
    # A fresh copy has been compared with its donor, which may have had no transactions.
    if step.gtid_set and (reason := forgotten(read_text(session, step.gtid_set), executed, theirs)):
        raise StepFailedError(step, reason)
    await follow(step, env, like=step.options_as(RejoinOptions).template)


@implements(StepKind.CHECK_NO_EXTRA)
async def check_no_extra(step: Step, env: Environment) -> None:
    """Neither executed nor in its relay log, beyond what ``source`` has and ``gtid_set`` allows."""
    session = await env.sessions.on(step.instance)
    channel, held = await channel_and_executed(session)
    if channel is not None:
        held = held | read_text(session, retrieved_by(channel))
    if (
        extra := held
        - await _logged_on(await env.sessions.on(step.source))
        - read_text(session, step.gtid_set)
    ):
        raise StepFailedError(step, f"it has {extra}, which {step.source} lacks")


async def _logged_on(master: ActingSession) -> TransactionSet:
    """A commit that waits for semi-sync reaches replicas before MySQL counts it as executed."""
    if master.dialect.mariadb:
        return await executed_on(master)
    (row,) = await master.read("SELECT @@global.gtid_owned AS owned")  # first: it may be executed meanwhile
    return read_text(master, re.sub(r"#\d+", "", row["owned"] or "")) | await executed_on(master)
