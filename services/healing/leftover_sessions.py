"""Ends the sessions that an old master still has from its time as the master, before it is rewound."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection

from services.changes.steps.client_sessions import kill_client_sessions, kill_dump_threads
from services.model.keys import InstanceKey
from services.model.plurals import name_list
from services.mysql.clients.processes import (
    PROCESS_LIST,
    parse_processes,
)
from services.mysql.connection import Connection, Login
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
            (rows,) = await connection.query(PROCESS_LIST, timeout=_QUERY_SECONDS)
            left = [one.label for one in parse_processes(rows) if one.shows_killed or one.id in ids]
            if not left:
                return ""
            if time.monotonic() > deadline:
                return f"it has not restarted, and these sessions have not exited yet: {name_list(left)}"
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
        await kill_dump_threads(session, step=_STEP)
    finally:
        await session.close()
    await asyncio.sleep(_RECONNECT_SECONDS)
