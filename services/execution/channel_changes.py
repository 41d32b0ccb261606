"""Changing a channel that keeps its source: its delay, its account, how it finds its place there.

MySQL changes some settings while one of the threads runs, and keeps the relay log then. Otherwise, and on
MariaDB always, both threads have to be stopped and the relay log is discarded: all in it is executed before.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable

from services.execution.environment import Environment
from services.execution.errors import StepFailedError
from services.execution.relay_logs import channel_of, replicates_by_gtid
from services.execution.retrieved import execute_retrieved
from services.execution.takeover_checks import NO_ACCOUNT
from services.mysql.connection import Row
from services.mysql.errors import MySQLError, StatementError
from services.mysql.literals import quoted_file, quoted_host, quoted_text
from services.mysql.session import ActingSession
from services.planning.plan import Step

__all__ = ["reattach", "set_account", "set_delay", "use_gtid", "use_position"]

_Statements = Callable[[Row], Awaitable[tuple[str, ...]]]
"""Gives the statements for the channel as it is once its threads are stopped."""
_RECEIVER, _APPLIER, _BOTH = "receiver", "applier", "both"


async def set_delay(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)

    async def statements(_channel: Row) -> tuple[str, ...]:
        return (session.dialect.change_options({"DELAY": str(int(step.argument))}),)

    await _change(step, env, session, statements, stops=_APPLIER)


async def set_account(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    account = await env.replication_account(session)
    if account is None:
        raise StepFailedError(step, NO_ACCOUNT.format(source=step.instance))
    options = {"USER": quoted_text(account.user), "PASSWORD": quoted_text(account.password)}

    async def statements(_channel: Row) -> tuple[str, ...]:
        # Without the first a backslash in a text may mean itself.
        return "SET SESSION sql_mode = ''", session.dialect.change_options(options)

    try:
        await _change(step, env, session, statements, stops=_RECEIVER)
    except StatementError as error:
        raise StatementError(error.key, account.masked(error.text), error.errno) from None


async def use_gtid(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    mariadb = session.dialect.mariadb

    async def statements(channel: Row) -> tuple[str, ...]:
        if replicates_by_gtid(session, channel):
            return ()
        if mariadb:
            place = quoted_text(await _gtid_position(step, env, channel))
            change = session.dialect.change_options({"USE_GTID": "slave_pos"})
            return f"SET GLOBAL gtid_slave_pos = {place}", change
        return (session.dialect.change_options({"AUTO_POSITION": "1"}),)

    if mariadb and session.several_sources:
        raise StepFailedError(step, "it has several sources, which share one GTID position on MariaDB")
    await _change(step, env, session, statements, stops=_BOTH)


async def _gtid_position(step: Step, env: Environment, channel: Row) -> str:
    """MariaDB: the GTIDs of the place up to which the replica has executed, as its source knows them."""
    source = await env.sessions.on(step.source)
    file, position = _place(channel)
    (row,) = await source.read(f"SELECT BINLOG_GTID_POS({file}, {position}) AS place")
    if row["place"] is None:
        raise StepFailedError(step, f"{step.source} does not know the GTIDs of {file}:{position}")
    return str(row["place"])


async def use_position(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)

    async def statements(channel: Row) -> tuple[str, ...]:
        if not replicates_by_gtid(session, channel):
            return ()
        file, position = _place(channel)
        off = {"USE_GTID": "no"} if session.dialect.mariadb else {"AUTO_POSITION": "0"}
        return (session.dialect.change_options({**off, "LOG_FILE": file, "LOG_POS": str(position)}),)

    await _change(step, env, session, statements, stops=_BOTH)


async def reattach(step: Step, env: Environment) -> None:
    """Whether it reaches its source then shows in its state: that may be down."""
    session = await env.sessions.on(step.instance)

    async def statements(channel: Row) -> tuple[str, ...]:
        if not str(channel["Source_Host"]).startswith("//"):
            return ()
        options = {"HOST": quoted_host(step.source.hostname), "PORT": str(step.source.port)}
        if not replicates_by_gtid(session, channel):  # the place would be lost with the host's name
            file, position = _place(channel)
            options |= {"LOG_FILE": file, "LOG_POS": str(position)}
        return (session.dialect.change_options(options),)

    await _change(step, env, session, statements, stops=_RECEIVER)


def _place(channel: Row) -> tuple[str, int]:
    return quoted_file(str(channel["Relay_Source_Log_File"])), int(channel["Exec_Source_Log_Pos"])


async def _change(
    step: Step, env: Environment, session: ActingSession, statements: _Statements, *, stops: str
) -> None:
    """``stops`` is what MySQL needs stopped. ``step.threads`` run afterwards, also if it fails."""
    channel = await channel_of(session)
    if channel is None:
        raise StepFailedError(step, "it is not a replica")
    dialect, number = session.dialect, str(step.number)
    try:
        if not dialect.mariadb and stops == _APPLIER and channel["Replica_IO_Running"] != "No":
            await session.act(dialect.stop_applier, step=number, timeout=env.timing.stop)
        elif not dialect.mariadb and stops == _RECEIVER and channel["Replica_SQL_Running"] == "Yes":
            await session.act(dialect.stop_receiver, step=number, timeout=env.timing.stop)
        else:
            await execute_retrieved(step, env)
            await session.act(dialect.stop_replica, step=number, timeout=env.timing.stop)
        changes = await statements(await channel_of(session) or channel)
        if changes:
            await session.act(*changes, step=number)
    except (StepFailedError, MySQLError):
        with contextlib.suppress(MySQLError):
            await _start(step, env, session)
        raise
    await _start(step, env, session)


async def _start(step: Step, env: Environment, session: ActingSession) -> None:
    dialect = session.dialect
    start = {
        "receiver applier": dialect.start_replica,
        "receiver": dialect.start_receiver,
        "applier": dialect.start_applier,
    }.get(step.threads)
    if start:
        await session.act(start, step=str(step.number), timeout=env.timing.stop)
