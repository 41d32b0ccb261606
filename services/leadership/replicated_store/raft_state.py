"""The commands that initialize a raft log and start a term.

The first leader of a new log proposes its own store as the initial state, so a formerly standalone node keeps
its data. Every leader proposes its term before any other command, after which all members reject writes from
older terms (``rows.refuse_stale_term``).
"""

from __future__ import annotations

import base64
from dataclasses import dataclass

import structlog
from sqlalchemy import Connection, select, update

from services.leadership.replicated_store.snapshot import dump, pack, replace_all, unpack
from services.store.database import StorePart
from services.store.lease import NAME, read
from services.store.rows import refuse_stale_term, upsert
from services.store.schema import LEASE, RAFT_STATE, SETTINGS

_log = structlog.get_logger(__name__)
_URI = "raft_leader_uri"
_STATE_CHARACTERS_MAX = 400_000  # commands are limited to half a megabyte


@dataclass(frozen=True, slots=True)
class RecordedLeader:
    """The member that proposed the newest term, and the URI of its HTTP interface."""

    member: str = ""
    term: int = 0
    uri: str = ""


class RaftStateStore(StorePart):
    async def log_id(self) -> str:
        """Return the id of the raft log, or an empty string if the log is not initialized."""
        statement = select(RAFT_STATE.c.log_id)
        return await self._database.read(lambda connection: connection.execute(statement).scalar() or "")

    async def initial_state(self) -> str:
        """Serialize this store for ``begin_log``, omitting the history if the result would be too large."""

        def work(connection: Connection) -> str:
            for history in (True, False):
                text = base64.b85encode(pack(dump(connection, history=history, lease=False))).decode()
                if len(text) <= _STATE_CHARACTERS_MAX:
                    return text
                left_out = "recoveries and audit" if history else "registrations and cluster identities"
                _log.warning("the store is too large to seed the raft log; rows skipped", left_out=left_out)
            return ""

        return await self._database.read(work)

    async def begin_log(self, log_id: str, state: str) -> None:
        """Initialize the log with the given state, unless it is already initialized."""

        def work(connection: Connection) -> None:
            if connection.execute(select(RAFT_STATE.c.log_id)).scalar():
                return
            if state:
                replace_all(connection, unpack(base64.b85decode(state)))
            connection.execute(update(RAFT_STATE).values(log_id=log_id))

        await self._database.write(work)

    async def begin_term(self, member: str, term: int, uri: str) -> None:
        """Record ``member`` as the leader of ``term``. Raises StaleTermError."""

        def work(connection: Connection) -> None:
            refuse_stale_term(connection, term)
            row = {"name": NAME, "node_id": member, "term": term, "counter": 0, "length_ms": 0}
            upsert(connection, LEASE, [row])
            upsert(connection, SETTINGS, [{"name": _URI, "value": uri}])

        await self._database.write(work)

    async def leader(self) -> RecordedLeader:
        def work(connection: Connection) -> RecordedLeader:
            newest = read(connection)
            uri = connection.execute(select(SETTINGS.c.value).where(SETTINGS.c.name == _URI)).scalar()
            return (
                RecordedLeader() if newest is None else RecordedLeader(newest.node_id, newest.term, uri or "")
            )

        return await self._database.read(work)
