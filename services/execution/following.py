"""Makes a server without a source a replica, with the channel name, options and account of another one."""

from __future__ import annotations

from dataclasses import replace

from services.execution.actions import semi_sync_replica_on
from services.execution.channel_settings import at_position, change_source, read_channel
from services.execution.environment import Environment
from services.execution.errors import StepFailedError
from services.execution.moving import wait_until_source_has
from services.execution.pointing import wait_receiving
from services.execution.relay_logs import channel_of, executed_on, read_text
from services.execution.replication_account import NO_ACCOUNT, ChannelTemplate
from services.execution.source_names import configured_source, source_endpoint, source_of
from services.mysql.channel_options import options_in
from services.mysql.errors import ConnectError, StatementError
from services.mysql.session import ActingSession
from services.planning.plan import Step
from services.topology.keys import NO_KEY, InstanceKey

__all__ = ["copy_channel", "follow"]

_BEHIND_BINLOG = 1947
_POSITION_ATTEMPTS = 50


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
    template = env.channels.get(to)
    if template is None:
        theirs, ours = await env.sessions.on(model), await env.sessions.on(to)
        known, template = await read_channel(theirs), env.channels.get(model, ChannelTemplate())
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
        template = env.channels[to] = replace(template, account=account)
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
