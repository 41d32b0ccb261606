"""Closes or reports the client connections that remain on the old master after a takeover.

A pool does not treat a read-only server as a fault. Only a closed connection makes it look for the master.
"""

from __future__ import annotations

import asyncio
import time
from typing import NamedTuple

from services.changes.change import ChangeRun
from services.changes.runner import ChangeRunner
from services.changes.steps.client_sessions import kill_sessions, list_clients
from services.model.plurals import name_list, pluralize
from services.mysql.clients.active_clients import list_connections
from services.mysql.errors import MySQLError
from services.mysql.session import FencedSession, LeaseEndedError
from services.store.errors import StoreError

_STEP = "close-connections"
_PROXY_SECONDS = 0.7
"""Without held replies, HAProxy needs this long to close its own connections."""
_POLL_SECONDS = 0.05
_CONNECT_SECONDS = 3.0
_ERRORS = (MySQLError, LeaseEndedError, StoreError)


class OldConnections(NamedTuple):
    found: int = 0
    warning: str = ""


async def handle_old_connections(runner: ChangeRunner, run: ChangeRun) -> OldConnections:
    """After the post hooks, close the old master's connections if that is configured, or warn of them."""
    # During slow hooks, HAProxy begins to send readers there. They are not stuck.
    early = await _connections(run) if run.settings.HAProxyAgentAddress else None
    await runner.hooks.wait_for(run.recovery.uid)
    found = await (_connections(run) if early is None else _lasting_connections(run, early))
    count, lock = len(found), run.env.state.commit_lock
    if lock is not None and not run.settings.HAProxyAgentAddress:  # the switch has closed some already
        count = max(count, lock.killed_in_switch)
    if run.settings.CloseConnectionsAfterTakeover:
        if seconds := run.settings.CloseConnectionsAgainAfterSeconds:
            runner.follow_ups.start(_close_later(runner, run, seconds))
        return OldConnections(count, await _close(runner, run))
    if not found:
        return OldConnections(count)
    warning = (
        f"{run.subject} still has {_describe(found)}; an application that keeps one cannot write: "
        'kill them, and set "CloseConnectionsAfterTakeover": true for future takeovers'
    )
    return OldConnections(count, warning)


def _describe(connections: dict[int, str]) -> str:
    users = name_list(sorted(set(connections.values())))
    return f"{pluralize(len(connections), 'client connection')} of {users}"


async def _connections(run: ChangeRun) -> dict[int, str]:
    try:
        return await list_connections(run.subject, run.env.login)
    except MySQLError:
        return {}


async def _lasting_connections(run: ChangeRun, found: dict[int, str]) -> dict[int, str]:
    """Return those of the connections that HAProxy is not about to close."""
    deadline = time.monotonic() + _PROXY_SECONDS
    while found and time.monotonic() < deadline:
        await asyncio.sleep(_POLL_SECONDS)
        found = dict(found.items() & (await _connections(run)).items())
    return found


async def _close_later(runner: ChangeRunner, run: ChangeRun, seconds: float) -> None:
    await asyncio.sleep(seconds)
    await _close(runner, run)


async def _close(runner: ChangeRunner, run: ChangeRun) -> str:
    """Close the connections and log the result. Return a warning if some remain."""
    old, done, warning = run.subject, "", ""
    try:
        closed, left = await _kill_unless_master(run)
    except _ERRORS as error:
        warning = f"the client connections of {old} were not closed: {error}"
    else:
        done = f"closed {_describe(closed)} on the old master {old}" if closed else ""
        if left:
            warning = f"{old} still has {_describe(left)}, which orchestray's account may not kill"
    for message in filter(None, (done, warning)):
        runner.observer.event("operation", message, old, run.recovery.analysis_entry.cluster_name)
        await run.journal.note(message)
    return warning


async def _kill_unless_master(run: ChangeRun) -> tuple[dict[int, str], dict[int, str]]:
    """Return the killed connections and those that have survived. No other change waits for this session."""
    env, old = run.env, run.subject
    session = await FencedSession.open_independent(
        old, env.login, env.lease, timeout=_CONNECT_SECONDS, purpose=f"closing-{run.recovery.id}"
    )
    try:
        # The list comes first, so that it has no client that has followed a promotion of this server.
        clients = await list_clients(session, to_kill=True)
        was_standby = old in env.state.before and env.state.before[old].read_only
        if not await session.is_read_only() or (was_standby and await env.cluster.is_master(old)):
            return {}, {}
        await kill_sessions(session, clients, step=_STEP)
        remaining = {client.id for client in await list_clients(session)}
    finally:
        await session.close()
    return (
        {client.id: client.user for client in clients if client.id not in remaining},
        {client.id: client.user for client in clients if client.id in remaining},
    )
