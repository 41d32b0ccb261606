"""Reads and writes the leader lease row.

Both servers of a replicated pair may have taken writes, and then apply each other's statements. So a lease
only replaces a lower one, compared by term, holder and counter. Both servers converge in any order.
"""

from __future__ import annotations

from dataclasses import asdict, dataclass

from sqlalchemy import Connection, and_, bindparam, or_, select, update
from sqlalchemy.dialects.mysql import insert as mysql_insert
from sqlalchemy.dialects.sqlite import insert as sqlite_insert

from services.store.rows import execute_counted
from services.store.schema import LEASE

NAME = "leader"
_READ = select(LEASE).where(LEASE.c.name == NAME)
_IS_SAME_TERM = LEASE.c.term == bindparam("new_term")
_IS_EARLIER = LEASE.c.counter < bindparam("new_counter")
_ADVANCE = update(LEASE).where(
    LEASE.c.name == NAME,
    or_(
        LEASE.c.term < bindparam("new_term"),
        and_(_IS_SAME_TERM, LEASE.c.node_id.in_(["", bindparam("new_holder")]), _IS_EARLIER),
        and_(_IS_SAME_TERM, LEASE.c.node_id != "", LEASE.c.node_id < bindparam("new_holder")),
    ),
)
_RELEASE = update(LEASE).where(LEASE.c.name == NAME, _IS_SAME_TERM, LEASE.c.node_id == bindparam("holder"))


@dataclass(frozen=True, slots=True)
class Lease:
    """The lease row. ``node_id`` is empty when no node holds the lease."""

    node_id: str
    term: int
    counter: int
    length_ms: int

    @property
    def length_seconds(self) -> float:
        return self.length_ms / 1000


def read(connection: Connection) -> Lease | None:
    row = connection.execute(_READ).one_or_none()
    return None if row is None else Lease(row.node_id, row.term, row.counter, row.length_ms)


def renew(connection: Connection, lease: Lease) -> bool:
    """Write the lease unless the stored lease is higher. Returns whether it was written."""
    bound = {"new_term": lease.term, "new_holder": lease.node_id, "new_counter": lease.counter}
    return execute_counted(connection, _ADVANCE, {**asdict(lease), **bound}) == 1


def replace(connection: Connection, expected: Lease | None, lease: Lease) -> bool:
    """Acquire or release the lease. Returns False and changes nothing if the row is not ``expected``."""
    row = connection.execute(_READ.with_for_update()).one_or_none()
    if (row and (row.term, row.counter)) != (expected and (expected.term, expected.counter)):
        return False
    if expected is None:
        _add_empty_row(connection)
    elif not lease.node_id:
        connection.execute(_RELEASE, {**asdict(lease), "new_term": lease.term, "holder": expected.node_id})
        return True
    return renew(connection, lease)


def _add_empty_row(connection: Connection) -> None:
    row = {"name": NAME, **asdict(Lease("", 0, 0, 0))}
    if connection.dialect.name == "sqlite":
        connection.execute(sqlite_insert(LEASE).values(row))
    else:
        connection.execute(mysql_insert(LEASE).values(row).on_duplicate_key_update(name=NAME))
