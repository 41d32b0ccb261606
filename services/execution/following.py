"""Making a server without a source a replica: of the old master, once another has its place.

It gets what the replica that took its place used: account, TLS settings, the source's public key. The account
is read from that replica: by ``ReplicationCredentialsQuery`` if it is configured, else, on MySQL, from
``mysql.slave_master_info``. The password stands in one statement, and nowhere else.
"""

from __future__ import annotations

from services.execution.actions import semi_sync_replica_on
from services.execution.environment import Environment
from services.execution.errors import StepFailedError
from services.execution.pointing import wait_receiving
from services.execution.relay_logs import channel_of, executed_on
from services.execution.source_names import source_host, source_of
from services.execution.takeover_checks import NO_ACCOUNT
from services.mysql.connection import Row
from services.mysql.errors import StatementError
from services.mysql.literals import quoted_file, quoted_host, quoted_text
from services.mysql.session import ActingSession
from services.planning.plan import Step
from services.topology.keys import NO_KEY, InstanceKey

__all__ = ["follow"]

_COPIED = {
    # column of the replica status: option of CHANGE, without its prefix
    "Source_SSL_CA_File": "SSL_CA",
    "Source_SSL_CA_Path": "SSL_CAPATH",
    "Source_SSL_Cert": "SSL_CERT",
    "Source_SSL_Cipher": "SSL_CIPHER",
    "Source_SSL_Key": "SSL_KEY",
    "Source_SSL_Crl": "SSL_CRL",
    "Source_SSL_Crlpath": "SSL_CRLPATH",
    "Source_TLS_Version": "TLS_VERSION",
    "Source_public_key_path": "PUBLIC_KEY_PATH",
}


async def follow(step: Step, env: Environment, like: InstanceKey = NO_KEY) -> None:
    """Point ``step.instance``, which has no source, to ``step.source``, and see that it receives.

    ``like`` is the replica whose account and settings it gets; without one that is ``step.source``.
    """
    session = await env.sessions.on(step.instance)
    channel = await channel_of(session)
    if channel is not None and source_of(channel, env) == step.source:
        if channel["Replica_IO_Running"] != "Yes":
            await session.act(session.dialect.start_replica, step=str(step.number))
    else:
        await _point(step, env, session, channel, like=step.source if like == NO_KEY else like)
    await wait_receiving(step, env, session)


async def _point(
    step: Step, env: Environment, session: ActingSession, channel: Row | None, *, like: InstanceKey
) -> None:
    if channel is not None and channel["Replica_IO_Running"] != "No":
        raise StepFailedError(step, f"it replicates from {channel['Source_Host']}:{channel['Source_Port']}")
    if step.semi_sync_replica:
        await semi_sync_replica_on(step, session)
    source, model = await env.sessions.on(step.source), await env.sessions.on(like)
    account, theirs = await env.replication_account(model), await channel_of(model)
    if account is None:
        raise StepFailedError(step, NO_ACCOUNT.format(source=like))
    dialect, options = session.dialect, _options_like(theirs)
    options["USER"], options["PASSWORD"] = quoted_text(account.user), quoted_text(account.password)
    host = quoted_host(await source_host(step, env))
    place = await _place(step, session, source, options)
    try:
        await session.act(
            "SET SESSION sql_mode = ''",  # else a backslash in a text may mean itself
            *place,
            dialect.change_source_to(
                host, step.source.port, auto_position=not step.by_position, options=options
            ),
            dialect.start_replica,
            step=str(step.number),
        )
    except StatementError as error:
        raise StatementError(error.key, account.masked(error.text), error.errno) from None


async def _place(
    step: Step, session: ActingSession, source: ActingSession, options: dict[str, str]
) -> list[str]:
    """Where it begins: statements before the CHANGE, or ``options`` of that.

    Without GTID it begins at the present end of the source's binary log. That is right as long as the source
    replicates from this server: what follows there are this server's own transactions, which it skips.
    """
    if step.by_position:
        (row,) = await source.read(source.dialect.binary_log_status)
        options |= {"LOG_FILE": quoted_file(str(row["File"])), "LOG_POS": str(int(row["Position"]))}
        return []
    if not session.dialect.mariadb:
        return []
    ahead = await executed_on(session) - await executed_on(source)
    if ahead:
        raise StepFailedError(
            step,
            f"accounts that read_only does not bind wrote to it what {step.source} has not: {ahead}",
        )
    # MariaDB keeps where a replica goes on apart from what a master wrote.
    (row,) = await session.read("SELECT @@global.gtid_binlog_pos AS place")
    if not row["place"]:  # its binary logs were reset: a person has set where it goes on
        return []
    return [f"SET GLOBAL gtid_slave_pos = {quoted_text(str(row['place']))}"]


def _options_like(channel: Row | None) -> dict[str, str]:
    """TLS settings and the like of another replica's channel, as options with their literals."""
    if channel is None:
        return {"GET_PUBLIC_KEY": "1"}
    options = {
        option: quoted_text(str(channel[column]))
        for column, option in _COPIED.items()
        if channel.get(column) and (channel.get("Source_SSL_Allowed") == "Yes" or "public" in column)
    }
    if channel.get("Source_SSL_Allowed") == "Yes":
        options["SSL"] = "1"
        options["SSL_VERIFY_SERVER_CERT"] = str(int(channel.get("Source_SSL_Verify_Server_Cert") == "Yes"))
    if "Get_Source_public_key" in channel:
        options["GET_PUBLIC_KEY"] = str(int(str(channel["Get_Source_public_key"]) in ("1", "Yes")))
    return options
