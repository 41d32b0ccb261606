"""The commands that initialize a raft log and start a term.

The first leader of a new log proposes its own store as the initial state, so a formerly standalone node keeps
its data. A member without data leaves that to one with data. Every leader proposes its term before any
other command, after which all members reject writes from older terms (``rows.refuse_stale_term``).
"""

from __future__ import annotations

import asyncio
import base64
from dataclasses import dataclass
from typing import Any

from sqlalchemy import Connection, delete, select, update

from services.leadership.replicated_store.snapshot import dump, has_data, pack, replace_all, unpack
from services.store.database import StorePart
from services.store.lease import NAME, read
from services.store.rows import refuse_stale_term, upsert
from services.store.schema import LEASE, RAFT_STATE, SETTINGS

_URI = "raft_leader_uri"
_PIECE = "raft_piece_"
_PIECE_CHARACTERS = 60_000  # a TEXT column holds 64 kB
_COMMAND_CHARACTERS = 7 * _PIECE_CHARACTERS  # commands are limited to half a megabyte
_STATE_SECONDS = 60.0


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

    async def has_data(self) -> bool:
        return await self._database.read(has_data)

    async def initial_state(self) -> list[str]:
        """Serialize this store. The last part is for ``begin_log``, and the others for ``add_part``."""

        def work(connection: Connection) -> dict[str, Any]:
            dumped = dump(connection, lease=False)
            rows = dumped["tables"][SETTINGS.name]["rows"]
            rows[:] = (row for row in rows if not row[0].startswith(_PIECE))  # of an interrupted attempt
            return dumped

        dumped = await self._database.read(work, limit_seconds=_STATE_SECONDS)
        text = await asyncio.to_thread(lambda: base64.b85encode(pack(dumped)).decode())
        return _split(text, _COMMAND_CHARACTERS)

    async def add_part(self, number: int, part: str) -> None:
        """Keep a part of the initial state for ``begin_log``. The first replaces an earlier attempt's."""

        def work(connection: Connection) -> None:
            if connection.execute(select(RAFT_STATE.c.log_id)).scalar():
                return
            if not number:
                connection.execute(delete(SETTINGS).where(SETTINGS.c.name.startswith(_PIECE)))
            pieces = enumerate(_split(part, _PIECE_CHARACTERS))
            upsert(
                connection,
                SETTINGS,
                [{"name": f"{_PIECE}{number:06}{at}", "value": one} for at, one in pieces],
            )

        await self._database.write(work)

    async def begin_log(self, log_id: str, state: str, has_parts: bool = False) -> None:
        """Initialize the log with the given state, unless it is already initialized."""

        def work(connection: Connection) -> None:
            if connection.execute(select(RAFT_STATE.c.log_id)).scalar():
                return
            pieces = select(SETTINGS.c.value).where(SETTINGS.c.name.startswith(_PIECE)).order_by("name")
            if text := "".join(connection.execute(pieces).scalars() if has_parts else ()) + state:
                replace_all(connection, unpack(base64.b85decode(text)))
            connection.execute(update(RAFT_STATE).values(log_id=log_id))

        await self._database.write(work, limit_seconds=_STATE_SECONDS)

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


def _split(text: str, length: int) -> list[str]:
    return [text[start : start + length] for start in range(0, len(text), length)]
