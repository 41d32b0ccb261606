"""Moving a replica that works to another source, by GTID, without losing what it has retrieved.

MySQL keeps the relay log while only the receiver is stopped. MariaDB discards it, and a source refuses a
replica that is ahead of it. So there the new source first catches up with all that the replica has. A
replica that cannot follow the new source goes on with its present one, with the threads that ran before.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass

from services.execution.actions import semi_sync_replica_on
from services.execution.channel_settings import (
    ChannelSettings,
    check_settings,
    forgotten_by_change,
    settings_of,
)
from services.execution.environment import Environment
from services.execution.errors import StepFailedError
from services.execution.moving_by_position import connect_again
from services.execution.pointing import point_and_start, wait_receiving
from services.execution.relay_logs import (
    channel_and_executed,
    channel_of,
    executed_on,
    keep_nothing_unexecuted,
    read_text,
    retrieved_by,
    start_would_discard,
)
from services.execution.retrieved import why_not_retrieved_again
from services.execution.source_names import source_of
from services.mysql.connection import Row
from services.mysql.errors import MySQLError
from services.mysql.literals import quoted_text
from services.mysql.session import ActingSession
from services.planning.plan import Step
from services.topology.keys import InstanceKey
from services.topology.mariadb_gtid import MariadbGtidSet

__all__ = ["move"]

AGAIN = "again"
"""As the step's argument: connect anew, also to the present source. Otherwise it is the present source."""


async def move(step: Step, env: Environment) -> None:
    session = await env.sessions.on(step.instance)
    if step.semi_sync_replica:
        await semi_sync_replica_on(step, session)
    channel = await channel_of(session)
    if channel is None:
        raise StepFailedError(step, "it is no replica")
    is_there = source_of(channel, env) == step.source
    if is_there and channel["Replica_IO_Running"] == "Yes" and step.argument != AGAIN:
        return
    if is_there and not _by_gtid(channel):
        await connect_again(step, env, session)
        return
    before = _Before.of(step, channel, await settings_of(session))
    try:
        if session.dialect.mariadb:
            await _wait_until_source_has_all(step, env, session)
            if step.threads == "receiver":  # once both threads are stopped, any START discards the relay log
                await keep_nothing_unexecuted(step, env, session, channel, await executed_on(session))
        await session.act(session.dialect.stop_receiver, step=str(step.number), timeout=env.timing.stop)
        if session.dialect.mariadb:
            await _wait_until_source_has_all(step, env, session)
        else:
            now, executed = await channel_and_executed(session)
            if now is not None and now["Replica_SQL_Running"] != "Yes":
                # With both threads stopped, the CHANGE discards the relay log.
                await keep_nothing_unexecuted(step, env, session, now, executed)
        await point_and_start(step, env, session, forgotten_by_change(before.settings))
        await wait_receiving(step, env, session)
        await check_settings(step, session, before.settings)
    except (StepFailedError, MySQLError) as error:
        await _go_back(step, env, before, error)
        raise


def _by_gtid(channel: Row) -> bool:
    return str(channel.get("Auto_Position", 0)) == "1" or channel.get("Using_Gtid", "No") != "No"


@dataclass(frozen=True, slots=True)
class _Before:
    """Where a replica replicated from, and how."""

    host: str
    port: int
    receives: bool
    applies: bool
    settings: ChannelSettings

    @classmethod
    def of(cls, step: Step, channel: Row, settings: ChannelSettings) -> _Before:
        """An earlier term may have changed its source already: the plan has the one before."""
        host, port = str(channel["Source_Host"]), int(channel["Source_Port"])
        if (host, port) == (step.source.hostname, step.source.port) and step.argument not in ("", AGAIN):
            key = InstanceKey.parse(step.argument)
            return cls(key.hostname, key.port, True, True, settings)
        return cls(
            host,
            port,
            channel["Replica_IO_Running"] != "No",
            channel["Replica_SQL_Running"] == "Yes",
            settings,
        )


async def _go_back(step: Step, env: Environment, before: _Before, error: Exception) -> None:
    """Raises StepFailedError with both reasons if that fails too."""
    number, timeout = str(step.number), env.timing.stop
    try:
        session = await env.sessions.on(step.instance)
        dialect, channel = session.dialect, await channel_of(session)
        if channel is None:
            return
        if (channel["Source_Host"], int(channel["Source_Port"])) != (before.host, before.port):
            stop = dialect.stop_replica if dialect.mariadb else dialect.stop_receiver
            change = dialect.change_source_to(
                quoted_text(before.host),
                before.port,
                auto_position=False,
                options=forgotten_by_change(before.settings),
            )
            await session.act(stop, change, step=number, timeout=timeout)
        if before.receives and before.applies:
            await session.act(dialect.start_replica, step=number, timeout=timeout)
        elif before.receives and not (
            await start_would_discard(session) and await why_not_retrieved_again(env, session)
        ):
            await session.act(dialect.start_receiver, step=number, timeout=timeout)
    except MySQLError as second:
        there = f"{before.host}:{before.port}"
        raise StepFailedError(step, f"{error}; and it could not go on with {there}: {second}") from None


async def _wait_until_source_has_all(step: Step, env: Environment, session: ActingSession) -> None:
    """MariaDB. What the replica has now; as long as the new source comes nearer to it."""
    source, held = await env.sessions.on(step.source), await _held(step, session)
    lacking, since, pause = held, time.monotonic(), env.timing.poll
    while True:
        theirs = await executed_on(source)
        assert isinstance(theirs, MariadbGtidSet)
        now = held.in_domains_of(theirs) - theirs  # other domains are those of other sources
        if not now:
            return
        if now != lacking:
            lacking, since = now, time.monotonic()
        elif time.monotonic() - since > env.timing.no_progress:
            late = f"after {env.timing.no_progress:g} s"
            raise StepFailedError(step, f"it has {lacking}, which {step.source} still lacks {late}")
        await asyncio.sleep(pause)
        pause = min(pause * 1.5, env.timing.poll * 10)


async def _held(step: Step, session: ActingSession) -> MariadbGtidSet:
    """What it has retrieved, and what it will not request from a source."""
    channel = await channel_of(session)
    if channel is None:
        raise StepFailedError(step, "it has no replication channel any more")
    variable = "gtid_current_pos" if channel.get("Using_Gtid") == "Current_Pos" else "gtid_slave_pos"
    (row,) = await session.read(f"SELECT @@global.{variable} AS place")
    held = read_text(session, row["place"]) | read_text(session, retrieved_by(channel))
    assert isinstance(held, MariadbGtidSet)
    return held
