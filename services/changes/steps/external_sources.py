"""Reads an external source, always with its channel's account and never with orchestray's own."""

from __future__ import annotations

from contextlib import suppress

from services.changes.environment import Environment
from services.changes.steps.relay_logs import channel_of
from services.changes.steps.replication_account import ReplicationAccount, read_account
from services.model.external_channel import ExternalChannel
from services.mysql.binlogs.binlog_dump import why_cannot_serve
from services.mysql.channels.replica_status import ReplicaStatus
from services.mysql.connection import Connection
from services.mysql.errors import MySQLError, StatementError
from services.mysql.session import FencedSession


async def external_status(session: FencedSession, channel: ExternalChannel) -> ReplicaStatus | None:
    """Return the channel's status, or None if it does not exist or now has another source."""
    with session.on_channel(channel.name):
        status = await channel_of(session)
    return status if status is not None and status.source == channel.source else None


async def external_account(
    env: Environment, session: FencedSession, channel: ExternalChannel
) -> ReplicationAccount | None:
    """Find the password of the channel's user: on the channel, in the configuration, or in the cluster's."""
    if channel.source not in env.state.external_accounts:
        found = []
        if await external_status(session, channel) is not None:
            with session.on_channel(channel.name):
                found.append(await read_account(session))
        configured = env.login.attempts_for(channel.source)[0]
        found.append(ReplicationAccount(configured.user, configured.password))
        with suppress(StatementError):
            found.append(await env.replication_account(session))
        for account in found:
            if account is not None and account.user == channel.user:
                login = ReplicationAccount(account.user, account.password)
                env.state.external_accounts.setdefault(channel.source, login)
    return env.state.external_accounts.get(channel.source)


def unknown_password(channel: ExternalChannel) -> str:
    return (
        f"the password of {channel.user} on {channel.source} is unknown: add it to "
        "MySQLTopologyCredentialsByHost"
    )


async def connect_to_source(
    env: Environment, channel: ExternalChannel, account: ReplicationAccount
) -> Connection:
    login = env.login.with_account(account.user, account.password)
    return await Connection.open(channel.source, login, timeout=env.timing.statement)


async def why_not_resumable(env: Environment, session: FencedSession, channel: ExternalChannel) -> str:
    """Return "" only if the source is shown to still have everything that the server has not applied."""
    if (account := await external_account(env, session, channel)) is None:
        return unknown_password(channel)
    is_mariadb = session.dialect.mariadb
    (row,) = await session.read(
        f"SELECT @@global.gtid_{'slave_pos' if is_mariadb else 'executed'} AS applied"
    )
    try:
        async with await connect_to_source(env, channel, account) as source:
            why = await why_cannot_serve(source, row["applied"], mariadb=is_mariadb)
    except MySQLError as error:
        return f"this node cannot check that {channel.source} still has it ({error.text})"
    return why and f"{channel.source} cannot send it again ({why})"
