"""Stores the human-readable steps of recoveries and their execution journal. Both are append-only.

A journal entry is durable once ``write`` returns. The intent is written before a step, and the outcome after.
After a crash, ``open_recoveries`` returns the recoveries that were running, and the progress of each.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from sqlalchemy import Connection, Select, Table, bindparam, insert, select

from services.model.records.recoveries import JournalEntry, JournalPhase, Recovery, RecoveryStep
from services.store.database import StorePart
from services.store.errors import UnknownRecoveryError
from services.store.recovery_rows import recovery_of
from services.store.rows import NEWEST_TERM, check_term, key_columns, key_of
from services.store.schema import RECOVERIES, RECOVERY_JOURNAL, RECOVERY_STEPS

_TERM_IF_EXISTS = (
    select(NEWEST_TERM.scalar_subquery()).select_from(RECOVERIES).where(RECOVERIES.c.uid == bindparam("uid"))
)
_INSERTS = {table: insert(table) for table in (RECOVERY_JOURNAL, RECOVERY_STEPS)}
_OPEN = select(RECOVERIES).where(RECOVERIES.c.active_slot.is_not(None)).order_by(RECOVERIES.c.id)
_JOURNAL_OF_OPEN = (
    select(RECOVERY_JOURNAL)
    .join(RECOVERIES, RECOVERIES.c.uid == RECOVERY_JOURNAL.c.recovery_uid)
    .where(RECOVERIES.c.active_slot.is_not(None))
    .order_by(RECOVERY_JOURNAL.c.id)
)


@dataclass(frozen=True, slots=True)
class OpenRecovery:
    """A recovery with its journal, oldest entry first."""

    recovery: Recovery
    journal: tuple[JournalEntry, ...]


class JournalStore(StorePart):
    async def add_step(self, uid: str, message: str, *, at: str) -> None:
        """Append a human-readable step to a recovery. Raises UnknownRecoveryError."""
        await self.add_steps(uid, [(at, message)])

    async def add_steps(self, uid: str, lines: Sequence[tuple[str, str]]) -> None:
        """Append several steps, each given as a time and a message, in one transaction."""
        rows = [{"recovery_uid": uid, "at": at, "message": message} for at, message in lines]
        if rows:
            await self._database.write(lambda connection: append_rows(connection, RECOVERY_STEPS, rows))

    async def steps(self, uid: str) -> tuple[RecoveryStep, ...]:
        """Return the steps of a recovery, oldest first."""
        table = RECOVERY_STEPS
        statement = select(table).where(table.c.recovery_uid == uid).order_by(table.c.id)
        return await self._read_rows(
            statement,
            lambda row: RecoveryStep(
                id=row.id, recovery_uid=row.recovery_uid, audit_at=row.at, message=row.message
            ),
        )

    async def write(self, *entries: JournalEntry) -> None:
        """Append journal entries atomically. Raises StaleTermError or UnknownRecoveryError."""
        rows = [
            {
                "recovery_uid": entry.recovery_uid,
                "term": entry.term,
                "step_no": entry.step_no,
                "kind": entry.kind,
                **key_columns(entry.instance),
                "phase": entry.phase.value,
                "detail": entry.detail,
                "at": entry.at,
            }
            for entry in entries
        ]

        if rows:
            await self._database.write(lambda connection: append_rows(connection, RECOVERY_JOURNAL, rows))

    async def entries(self, uid: str) -> tuple[JournalEntry, ...]:
        """Return the journal of a recovery, oldest entry first."""
        table = RECOVERY_JOURNAL
        statement = select(table).where(table.c.recovery_uid == uid).order_by(table.c.id)
        return await self._read_rows(statement, _entry_from_row)

    async def last_entry(self, uid: str, kind: str) -> JournalEntry | None:
        table = RECOVERY_JOURNAL
        statement = select(table).where(table.c.recovery_uid == uid, table.c.kind == kind)
        newest = await self._read_rows(statement.order_by(table.c.id.desc()).limit(1), _entry_from_row)
        return next(iter(newest), None)

    async def open_recoveries(self) -> tuple[OpenRecovery, ...]:
        """Return all unfinished recoveries with their journals, oldest first, from one snapshot."""
        return await self._database.read(read_open_recoveries)

    async def without_outcome(
        self, kinds: Sequence[str], uids: Sequence[str] | None = None
    ) -> frozenset[str]:
        """Return which of these recoveries, or of all, have an open intent of these kinds."""
        journal = RECOVERY_JOURNAL
        statement = select(journal.c.recovery_uid, journal.c.kind, journal.c.phase).where(
            journal.c.kind.in_(kinds)
        )
        if uids is not None:
            statement = statement.where(journal.c.recovery_uid.in_(uids))
        phases = dict(
            await self._read_rows(
                statement.order_by(journal.c.id), lambda row: ((row.recovery_uid, row.kind), row.phase)
            )
        )
        return frozenset(uid for (uid, _), phase in phases.items() if phase == JournalPhase.INTENT.value)

    async def unfinished(self, kind: str) -> tuple[OpenRecovery, ...]:
        """Return the finished recoveries whose journal has an intent of the given kind but no outcome.

        They are sorted oldest first, and each includes only its journal entries of that kind.
        """
        journal = RECOVERY_JOURNAL
        ended = RECOVERIES.c.active_slot.is_(None)

        def work(connection: Connection) -> tuple[OpenRecovery, ...]:
            of_kind = select(journal).where(journal.c.kind == kind).order_by(journal.c.id)
            entries = read_journals(connection, of_kind)
            uids = [uid for uid, written in entries.items() if written[-1].phase is JournalPhase.INTENT]
            recoveries = select(RECOVERIES).where(ended, RECOVERIES.c.uid.in_(uids)).order_by(RECOVERIES.c.id)
            return tuple(
                OpenRecovery(recovery_of(row, row.started_at), tuple(entries[row.uid]))
                for row in connection.execute(recoveries)
            )

        return await self._database.read(work)


def read_journals(connection: Connection, statement: Select[Any]) -> defaultdict[str, list[JournalEntry]]:
    """Return the journal entries that a query selects, grouped by the uid of their recovery."""
    entries: defaultdict[str, list[JournalEntry]] = defaultdict(list)
    for row in connection.execute(statement):
        entries[row.recovery_uid].append(_entry_from_row(row))
    return entries


def read_open_recoveries(connection: Connection) -> tuple[OpenRecovery, ...]:
    recoveries = connection.execute(_OPEN).all()
    if not recoveries:
        return ()
    entries = read_journals(connection, _JOURNAL_OF_OPEN)
    return tuple(
        OpenRecovery(recovery_of(row, row.started_at), tuple(entries[row.uid])) for row in recoveries
    )


def append_rows(connection: Connection, table: Table, rows: Sequence[Mapping[str, Any]]) -> None:
    """Append step or journal rows. Raises UnknownRecoveryError, or StaleTermError for an outdated term."""
    for uid in sorted({row["recovery_uid"] for row in rows}):
        if (term_row := connection.execute(_TERM_IF_EXISTS, {"uid": uid}).first()) is None:
            raise UnknownRecoveryError(uid)
        for term in {row["term"] for row in rows if "term" in row}:
            check_term(term, term_row[0])
    connection.execute(_INSERTS[table], rows)


def _entry_from_row(row: Any) -> JournalEntry:
    return JournalEntry(
        id=row.id,
        recovery_uid=row.recovery_uid,
        term=row.term,
        step_no=row.step_no,
        kind=row.kind,
        instance=key_of(row),
        phase=JournalPhase(row.phase),
        detail=row.detail,
        at=row.at,
    )
