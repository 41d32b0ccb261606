"""A database wrapper that records the applied raft index in the same transaction as the command.

Each command therefore takes effect exactly once, even after a failure. Store methods work as they do without
raft, except that new row ids come from RAFT_NUMBERS. Auto-increment also counts failed attempts, so its ids
could differ between members.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, cast

from sqlalchemy import Connection, Insert, Table, delete, insert, select, update
from sqlalchemy.exc import DataError, IntegrityError

from services.leadership.replicated_store.snapshot import NUMBERED
from services.store.database import CALL_LIMIT_SECONDS, Database
from services.store.errors import StoreRefusedError, StoreUnusableError
from services.store.rows import upsert
from services.store.schema import RAFT_NUMBERS, RAFT_STATE


class AlreadyAppliedError(Exception):
    """The command was already applied by an earlier attempt whose outcome was unknown."""


class ForeignStoreError(StoreUnusableError):
    """The store belongs to another member. If they shared it, every command would be applied twice."""

    def __init__(self, path: str, owner: str, member: str) -> None:
        super().__init__(
            f"the store {path} belongs to raft member {owner}, but this node is {member}: give each member "
            "its own database or file. An empty one is populated from the other members"
        )


class ApplyingDatabase(Database):
    """Applies log entries. Call ``begin`` for each, then ``write`` at most once to set ``applied_index``."""

    def __init__(self, database: Database, member: str) -> None:
        super().__init__(database.path, read_only=False)
        self._database = database
        self._member = member
        self._index = 0
        self.is_written = True

    @property
    def last_error(self) -> str:
        return self._database.last_error

    def begin(self, index: int) -> None:
        self._index, self.is_written = index, False

    async def read[T](
        self, work: Callable[[Connection], T], *, limit_seconds: float = CALL_LIMIT_SECONDS
    ) -> T:
        return await self._database.read(work, limit_seconds=limit_seconds)

    async def write[T](
        self, work: Callable[[Connection], T], *, limit_seconds: float = CALL_LIMIT_SECONDS
    ) -> T:
        """Run ``work`` and advance the index, or do neither. Raises AlreadyAppliedError or StoreError."""
        assert not self.is_written, "a replicated command must use a single transaction"

        def with_index(connection: Connection) -> T:
            self._advance_index(connection)
            try:
                return work(cast(Connection, _IdAssigningConnection(connection)))
            except (IntegrityError, DataError, OverflowError) as error:  # identical on every member
                reason = getattr(error, "orig", error)
                raise StoreRefusedError(f"the store {self.path} rejected the data: {reason}") from error

        result = await self._database.write(with_index, limit_seconds=limit_seconds)
        self.is_written = True
        return result

    async def close(self) -> None:
        """Do nothing, because the wrapped database is closed by its owner."""

    def _advance_index(self, connection: Connection) -> None:
        applied, _ = log_position(connection, self.path, self._member)
        if applied >= self._index:
            raise AlreadyAppliedError
        connection.execute(update(RAFT_STATE).values(applied_index=self._index))


def log_position(connection: Connection, path: str, member: str) -> tuple[int, str]:
    """Return the last applied index and the log id of this store. Raises ForeignStoreError."""
    row = connection.execute(select(RAFT_STATE)).one_or_none()
    if row is None:
        connection.execute(insert(RAFT_STATE).values(one=1, member=member, log_id="", applied_index=0))
        return 0, ""
    if row.member != member:
        raise ForeignStoreError(path, row.member, member)
    return row.applied_index, row.log_id


async def leave_raft(database: Database) -> None:
    """Clear the log position. Writes without raft are not logged, so rejoining must replace the state."""
    await database.write(lambda connection: connection.execute(delete(RAFT_STATE)))


class _IdAssigningConnection:
    """A connection wrapper that assigns auto-increment ids from RAFT_NUMBERS."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def __getattr__(self, name: str) -> Any:
        return getattr(self._connection, name)

    def execute(self, statement: Any, parameters: Any = None) -> Any:
        table = statement.table if isinstance(statement, Insert) else None
        if isinstance(statement, Insert) and isinstance(table, Table) and table.name in NUMBERED:
            return self._insert(statement, table.name, parameters)
        return self._connection.execute(statement, parameters)

    def _insert(self, statement: Insert, name: str, rows: Sequence[Mapping[str, Any]] | None) -> Any:
        if rows and "id" in rows[0]:  # snapshot rows already have ids
            return self._connection.execute(statement, rows)
        count = 1 if rows is None else len(rows)
        last = self._connection.execute(
            select(RAFT_NUMBERS.c.last).where(RAFT_NUMBERS.c.name == name)
        ).scalar()
        first = (last or 0) + 1
        if rows is None:
            result = self._connection.execute(statement.values(id=first))
        else:
            numbered = [{**row, "id": first + position} for position, row in enumerate(rows)]
            result = self._connection.execute(statement, numbered)
        upsert(self._connection, RAFT_NUMBERS, [{"name": name, "last": first + count - 1}])
        return result
