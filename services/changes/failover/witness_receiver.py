"""Restarts and monitors the IO thread of a witness replica, to test whether its master is reachable."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from enum import Enum

from services.changes.steps.relay_logs import channel_of, start_would_discard
from services.model.channel import NETWORK_ERRNOS
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.mysql.channels.replica_status import NO_STATUS, Receiver
from services.mysql.errors import StatementError
from services.mysql.polling.channels_from_rows import apply_replica_status
from services.mysql.session import FencedSession

_KILL_TIMEOUT = "rpl_semi_sync_slave_kill_conn_timeout"
_KILL_SECONDS = 1
"""A stopping MariaDB semi-sync IO thread connects to its master, which by default can take up to 5 s."""

_EXIT_SECONDS = 0.05
_POLL_SECONDS = 0.01
_STOP_SECONDS = 10.0
_attempts: dict[InstanceKey, float] = {}


class WitnessVerdict(Enum):
    ALIVE = "alive"
    DEAD = "dead"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Report:
    found: WitnessVerdict
    text: str
    was_restarted: bool = False
    is_refused: bool = False
    """Whether the master replied to the restarted IO thread with an error."""


async def choose_channel(session: FencedSession) -> Instance:
    """Read the replica's status, and bind the session to the channel that the API reports."""
    rows = await session.read(session.dialect.channels)
    replica = apply_replica_status(Instance(key=session.key), rows)
    session.select_channel(replica)
    return replica


def stop_seconds(replica: Instance) -> int:
    """Return how long ``reconnect`` takes to stop a connected IO thread whose master is unresponsive."""
    return _KILL_SECONDS if replica.is_mariadb and replica.semi_sync_replica_status else 0


async def set_net_timeout(session: FencedSession, seconds: int, *, step: str = "witness") -> None:
    await session.act(f"SET GLOBAL {session.dialect.net_timeout} = {seconds:d}", step=step)


async def reconnect(
    session: FencedSession,
    net_timeout: int,
    *,
    is_urgent: bool = False,
    step: str = "witness",
    may_start: Callable[[], Awaitable[bool]] | None = None,
) -> None:
    """Restart the IO thread with a network timeout of ``net_timeout`` seconds, so that it reconnects."""
    await set_net_timeout(session, net_timeout, step=step)
    dialect = session.dialect
    restore = ""
    if dialect.mariadb:
        with contextlib.suppress(StatementError):  # without the privilege, the STOP only takes longer
            (row,) = await session.read(f"SELECT @@global.{_KILL_TIMEOUT} AS seconds")
            await session.act(f"SET GLOBAL {_KILL_TIMEOUT} = {_KILL_SECONDS}", step=step)
            restore = f"SET GLOBAL {_KILL_TIMEOUT} = {int(row['seconds'])}"
            if is_urgent:
                await _kill_receiver(session)
    await session.act(dialect.stop_receiver, step=step, timeout=_STOP_SECONDS)
    if restore:  # sent separately, because the STOP can outlast the raft lease on which its guard is based
        await session.act(restore, step=step)
    # The SQL thread may have stopped meanwhile.
    if not await start_would_discard(session) and (may_start is None or await may_start()):
        await session.act(dialect.start_receiver, step=step, timeout=_STOP_SECONDS)


def note_attempt(key: InstanceKey, ends_by: float) -> float:
    """Remember when a MySQL witness's connection attempt will have timed out. Return the seconds left."""
    _attempts[key] = ends_by
    return ends_by - time.monotonic()


async def await_attempt(session: FencedSession) -> None:
    """Let a witness's attempt time out. That is faster than a STOP, which restarts its timeout on MySQL."""
    if (left := _attempts.pop(session.key, 0.0) - time.monotonic()) > 0:
        await watch(session, left, was_restarted=True)


async def _kill_receiver(session: FencedSession) -> None:
    """Make a MariaDB IO thread begin to exit, so that the STOP interrupts its last connection attempt."""
    threads = [process.id for process in await session.processes() if process.is_mariadb_receiver]
    if len(threads) == 1:  # the process list does not name the channel
        await session.act(f"KILL {threads[0]}", step="witness")
        await asyncio.sleep(_EXIT_SECONDS)


async def watch(session: FencedSession, wait_seconds: float, *, was_restarted: bool) -> Report:
    """Watch the IO thread for up to ``wait_seconds``, and report whether it reaches the master.

    MariaDB shows "Preparing" between the login and the first read, for about a dozen round trips. If the
    thread ``was_restarted`` or was seen connecting, that login proves that the master is up.
    """
    key, deadline = session.key, time.monotonic() + wait_seconds
    connects_now = was_restarted
    while True:
        channel = await channel_of(session) or NO_STATUS
        state, errno = channel.receiver, channel.io_errno
        if state is Receiver.RUNNING:
            return Report(WitnessVerdict.ALIVE, f"{key} is connected to the master")
        if errno:
            # Without a restart, the error may be old.
            answered = WitnessVerdict.ALIVE if was_restarted else WitnessVerdict.UNKNOWN
            found = WitnessVerdict.DEAD if errno in NETWORK_ERRNOS else answered
            text = f"{key} could not connect: {channel.io_error!r} [{errno}]"
            return Report(found, text, is_refused=found is WitnessVerdict.ALIVE)
        if state is Receiver.PREPARING and connects_now:
            return Report(WitnessVerdict.ALIVE, f"{key} logged in to the master")
        if state is Receiver.STOPPED:
            return Report(WitnessVerdict.UNKNOWN, f"{key} gives no evidence: its IO thread was stopped")
        connects_now = connects_now or state is Receiver.CONNECTING
        if time.monotonic() > deadline:
            if state is Receiver.PREPARING:
                why = "it logged in earlier, but has not received any events yet"
                return Report(WitnessVerdict.UNKNOWN, f"{key} gives no evidence: {why}")
            return Report(WitnessVerdict.DEAD, f"{key} could not connect within {wait_seconds:g} s")
        await asyncio.sleep(_POLL_SECONDS)
