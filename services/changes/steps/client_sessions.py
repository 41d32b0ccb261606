"""Lists and kills the client connections of a server."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from services.model.commit_wait import WaitCause
from services.mysql.clients.processes import (
    OWN_USER,
    PROCESS_LIST,
    Process,
    parse_processes,
)
from services.mysql.clients.statement_kinds import is_foreign_write, is_read
from services.mysql.errors import StatementError
from services.mysql.session import FencedSession

WAITING_COMMITS = r"SHOW GLOBAL STATUS LIKE 'Rpl\_semi\_sync\_%\_wait\_sessions'"
_NO_SUCH_THREAD, KILL_DENIED = 1094, 1095
_IGNORED_KILL_ERRORS = frozenset({_NO_SUCH_THREAD, KILL_DENIED, 3170, 1227})
"""KILL errors to ignore: the session is gone, or belongs to the system or a more privileged account."""
_COMMITTING: Mapping[WaitCause | None, int] = {WaitCause.SERVER: 1, WaitCause.ACKNOWLEDGEMENT: 2}
"""The order in which MariaDB's committing sessions are killed, after all others."""


async def list_clients(session: FencedSession, *, to_kill: bool = False) -> list[Process]:
    """List the connections of other programs. One that shares our user is recognized only while it writes.

    ``to_kill`` adds those that MariaDB shows as killed, because after KILL QUERY they are still connected.
    """
    (ours,), rows = await session.read_all(OWN_USER, PROCESS_LIST)
    return [
        one
        for one in parse_processes(rows)
        if (one.is_client or one.is_logging_in)
        and (
            one.user != ours["user"]
            or is_foreign_write(one.statement, waits_for_read_lock=one.waits_for_read_lock)
        )
        and (not one.shows_killed or (to_kill and session.dialect.mariadb))
    ]


async def kill_client_sessions(session: FencedSession, *, step: str) -> frozenset[int]:
    """Kill all client connections, and return their IDs."""
    clients = await list_clients(session, to_kill=True)
    await kill_sessions(session, clients, step=step)
    return frozenset(client.id for client in clients)


async def kill_dump_threads(session: FencedSession, *, step: str) -> list[str]:
    """Disconnect the readers of the binary log, and return their accounts."""
    threads = [process for process in await session.processes() if process.is_dump_thread]
    await kill_threads(session, (thread.id for thread in threads), step)
    return [thread.account for thread in threads]


async def kill_sessions(session: FencedSession, clients: Iterable[Process], *, step: str) -> None:
    """Kill idle connections last: their locks keep the waiting statements from committing meanwhile."""
    ordered = sorted(clients, key=lambda client: (client.is_idle, client.id))
    if not session.dialect.mariadb:
        await kill_threads(session, (client.id for client in ordered), step)
    elif ordered:
        await session.act(_kill_with_commits_last(ordered), step=step)


def _kill_with_commits_last(clients: Sequence[Process]) -> str:
    """Return MariaDB's statement. Killing the session that waits for a replica confirms its whole group.

    It is a single statement, so that no new commit joins a group between two KILLs.
    """
    kills = "".join(
        f"IF NOT denied THEN KILL {client.id}; END IF; "
        if client.commit_wait is WaitCause.ACKNOWLEDGEMENT
        else f"KILL {client.id}; "
        for client in sorted(clients, key=lambda client: _COMMITTING.get(client.commit_wait, 0))
    )
    return (
        "BEGIN NOT ATOMIC DECLARE denied BOOL DEFAULT FALSE; "
        f"DECLARE CONTINUE HANDLER FOR {_NO_SUCH_THREAD} BEGIN END; "
        f"DECLARE CONTINUE HANDLER FOR {KILL_DENIED} SET denied = TRUE; {kills}END"
    )


async def kill_threads(session: FencedSession, thread_ids: Iterable[int], step: str) -> None:
    for thread_id in thread_ids:
        try:
            await session.act(f"KILL {thread_id}", step=step)
        except StatementError as error:
            if error.errno not in _IGNORED_KILL_ERRORS:
                raise


async def kill_waiting_writers(session: FencedSession, *, step: str) -> None:
    """Kill the connections that run a write while a commit waits for a semi-sync replica."""
    if any(int(row["Value"]) for row in await session.read(WAITING_COMMITS)):
        clients = await list_clients(session, to_kill=True)
        writers = [
            one
            for one in clients
            if (one.statement and not is_read(one.statement)) or one.commit_wait in _COMMITTING
        ]
        await kill_sessions(session, writers, step=step)
