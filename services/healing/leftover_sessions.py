"""Ends the sessions that an old master still has from its time as the master, before it is rewound."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection
from contextlib import suppress

from services.changes.steps.client_sessions import kill_client_sessions
from services.model.keys import InstanceKey
from services.model.plurals import name_list
from services.mysql.connection import Connection, Login
from services.mysql.errors import StatementError
from services.mysql.session import FencedSession, LeaderLease

_STEP = "rewind"
_EXIT_SECONDS = _QUERY_SECONDS = 5.0
_POLL_SECONDS = 0.05
_RECONNECT_SECONDS = 3.0


async def why_sessions_remain(key: InstanceKey, login: Login, ids: Collection[int] = ()) -> str:
    """Wait for these sessions and all killed ones to exit, and name those that do not. Raises MySQLError.

    A killed session can still finish its commit, or log the removal of its temporary tables.
    """
    deadline = time.monotonic() + _EXIT_SECONDS
    async with await Connection.open(key, login, timeout=_QUERY_SECONDS) as connection:
        while True:
            (rows,) = await connection.query("SHOW PROCESSLIST", timeout=_QUERY_SECONDS)
            left = [row for row in rows if row["Command"] == "Killed" or int(row["Id"]) in ids]
            if not left:
                return ""
            if time.monotonic() > deadline:
                names = [f"{row['Id']} ({row['User']}@{row['Host']})" for row in left]
                return f"it has not restarted, and these sessions have not exited yet: {name_list(names)}"
            await asyncio.sleep(_POLL_SECONDS)


async def end_client_sessions(session: FencedSession, login: Login) -> str:
    """Kill all client connections, and return `why_sessions_remain`. Raises MySQLError."""
    return await why_sessions_remain(session.key, login, await kill_client_sessions(session, step=_STEP))


async def drop_lingering_dump_threads(key: InstanceKey, login: Login, lease: LeaderLease) -> None:
    """Kill the dump threads, and give the replicas that still run time to reconnect. Raises MySQLError.

    An idle server notices a departure only by sending heartbeats, which may take a minute or be off.
    """
    session = await FencedSession.open(key, login, lease)
    try:
        for row in await session.read("SHOW PROCESSLIST"):
            if str(row["Command"]).startswith("Binlog Dump"):
                with suppress(StatementError):  # it has just exited
                    await session.act(f"KILL {int(row['Id'])}", step=_STEP)
    finally:
        await session.close()
    await asyncio.sleep(_RECONNECT_SECONDS)
