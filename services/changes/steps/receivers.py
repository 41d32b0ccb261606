"""Stops an IO thread that may be hung while connecting to its source.

A connected IO thread stops in milliseconds. One that is connecting to a hung source blocks the STOP until the
server interrupts it: 2 s on MySQL 9.7, regardless of ``replica_net_timeout``. Once the STOP is executing, the
thread cannot acknowledge anything: even if the source recovers, the thread checks for a stop request before
it requests the binary log (see tests/integration/failover/test_hung_master.py). Issuing the STOP is therefore
enough for a promotion. Any other change to the replica first waits for the STOP to return.

On MariaDB, a connected semi-sync IO thread opens another connection to kill its dump thread before it exits.
If the source is hung, that takes ``rpl_semi_sync_slave_kill_conn_timeout`` (5 s by default), during which
nothing shows that the thread has stopped reading.

The STOP runs in a second session, so that the session that holds the locks can monitor it.
"""

from __future__ import annotations

import asyncio
import time

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.relay_logs import channel_of
from services.host import round_trips
from services.mysql.channels.replica_status import NO_STATUS, Receiver
from services.mysql.errors import MySQLError
from services.mysql.session import FencedSession
from services.planning.plan import Step

_POLL_SECONDS = 0.05
_SLOW_STOP_SECONDS = 8.0


async def issue_stop(step: Step, env: Environment) -> None:
    """Issue the STOP, and return once the IO thread has stopped, or is stopping and cannot acknowledge.

    ``Sessions.stopped`` waits for the STOP to finish. Raise StepFailedError, or the same errors as ``act``.
    """
    session = await env.sessions.on(step.instance)
    deadline = time.monotonic() + (_SLOW_STOP_SECONDS if session.dialect.mariadb else env.timing.statement)
    deadline += round_trips.allowance(round_trips.LOGIN, session.key.hostname)  # for the second session
    stopping = env.sessions.stop_receiver_in_background(
        session, step=str(step.number), timeout=env.timing.stop
    )
    while True:
        await asyncio.wait({stopping}, timeout=_POLL_SECONDS)
        state = await _io_thread_state(session)
        if stopping.done():
            error = stopping.exception()
            if error is None:
                return
            if not isinstance(error, MySQLError):
                raise error
            if state is Receiver.RUNNING:
                raise StepFailedError(step, f"its IO thread could not be stopped: {error}")
            # A STOP from an earlier attempt may still be running, which is sufficient.
        if state is Receiver.STOPPED or (state is not Receiver.RUNNING and await _is_stopping(session)):
            return
        if time.monotonic() > deadline:
            raise StepFailedError(step, f"its IO thread is still running after STOP ({state})")


async def await_stop(step: Step, env: Environment) -> None:
    """Wait for the IO thread to stop after a STOP timed out, as it can while the source is starting up."""
    deadline = time.monotonic() + _SLOW_STOP_SECONDS
    while await _io_thread_state(await env.sessions.on(step.instance)) is Receiver.RUNNING:
        if time.monotonic() > deadline:
            raise StepFailedError(step, "its IO thread is still running after STOP")
        await asyncio.sleep(_POLL_SECONDS)


async def _io_thread_state(session: FencedSession) -> Receiver:
    return (await channel_of(session) or NO_STATUS).receiver


async def _is_stopping(session: FencedSession) -> bool:
    """Return whether a STOP from any session has signalled the IO thread and is waiting for it to exit."""
    channel = session.dialect.channel
    processes = await session.processes(full=True)  # otherwise, long channel names are cut off
    stopping = [process.statement for process in processes if process.is_stopping_replication]
    return any("SQL_THREAD" not in text and (channel is None or f"'{channel}'" in text) for text in stopping)
