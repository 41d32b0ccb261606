"""Stopping a receiver that may hang in its connect.

A receiver that is connected stops in milliseconds. One that hangs in a connect, because its source hangs,
keeps the statement waiting: two seconds on MySQL 9.7, where the server interrupts it then, whatever
``replica_net_timeout``. From the moment at which the server works on the STOP such a receiver acknowledges
nothing any more: if its source wakes up and accepts it, it checks whether it has to stop before it requests
the binary log (tests/integration/failover/test_hung_master.py shows it). So having issued the STOP is enough for a
promotion; its return is awaited before the replica is changed in any other way.

On MariaDB a connected receiver that acknowledges has its source kill the dump thread before it ends, over a
connection of its own: where the source hangs that takes ``rpl_semi_sync_slave_kill_conn_timeout``, 5 s by
default, and nothing shows meanwhile that it has stopped reading.

The STOP runs in a session beside the one that holds the locks, so that this one can see how it goes.
"""

from __future__ import annotations

import asyncio
import time

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.relay_logs import channel_of
from services.host import round_trips
from services.mysql.errors import MySQLError
from services.mysql.session import ActingSession
from services.planning.plan import Step

__all__ = ["await_stop", "issue_stop"]

_AT_ONCE_SECONDS = 0.05
_MARIADB_SECONDS = 8.0


async def issue_stop(step: Step, env: Environment) -> None:
    """Returns when the receiver has stopped, or cannot acknowledge any more and is about to stop.

    ``Sessions.stopped`` awaits the rest. Raises StepFailedError, or as acting does.
    """
    session = await env.sessions.on(step.instance)
    deadline = time.monotonic() + (_MARIADB_SECONDS if session.dialect.mariadb else env.timing.statement)
    deadline += round_trips.allowance(round_trips.LOGIN, session.key.hostname)  # for the second session
    stopping = env.sessions.stop_beside(session, step=str(step.number), timeout=env.timing.stop)
    while True:
        await asyncio.wait({stopping}, timeout=_AT_ONCE_SECONDS)
        state = await _receiver(session)
        if stopping.done():
            error = stopping.exception()
            if error is None:
                return
            if not isinstance(error, MySQLError):
                raise error
            if state == "Yes":
                raise StepFailedError(step, f"its IO thread could not be stopped: {error}")
            # Another STOP may be under way there, of an earlier attempt: then that is as good.
        if state == "No" or (state != "Yes" and await _is_stopping(session)):
            return
        if time.monotonic() > deadline:
            raise StepFailedError(step, f"its IO thread still runs after STOP ({state})")


async def await_stop(step: Step, env: Environment) -> None:
    """After a STOP that timed out, for example because the source is starting up and does not reply yet."""
    deadline = time.monotonic() + _MARIADB_SECONDS
    while await _receiver(await env.sessions.on(step.instance)) == "Yes":
        if time.monotonic() > deadline:
            raise StepFailedError(step, "its IO thread still runs after STOP")
        await asyncio.sleep(_AT_ONCE_SECONDS)


async def _receiver(session: ActingSession) -> str:
    channel = await channel_of(session)
    return "No" if channel is None else str(channel["Replica_IO_Running"])


async def _is_stopping(session: ActingSession) -> bool:
    """A STOP there waits for the thread, which has its order to stop, whichever session issued it."""
    channel = session.dialect.channel
    stopping = [
        str(row["Info"])
        for row in await session.read("SHOW FULL PROCESSLIST")  # else a long channel's name is cut off
        if str(row["State"]).startswith("Killing ")
    ]
    return any("SQL_THREAD" not in text and (channel is None or f"'{channel}'" in text) for text in stopping)
