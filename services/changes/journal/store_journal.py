"""Writes the journal of one recovery to the store."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable, Sequence

import structlog

from services.changes.journal.recovery_record import remark
from services.host.times import utc_now
from services.model.records.notes import Note
from services.model.records.recoveries import JournalEntry, JournalPhase
from services.planning.step_kinds import StepKind
from services.store.errors import StoreError
from services.store.store import Store

FACTS_KIND = "facts"
"""The kind of the journal entries that hold the codes and fields of notes, as a JSON list."""
_STEP_KINDS = frozenset(kind.value for kind in StepKind)
_MAX_BUFFERED_LINES = 1000
_BATCH_SECONDS = 0.25
_FLUSH_TIMEOUT_SECONDS = 5.0
_log = structlog.get_logger(__name__)


class StoreJournal:
    """Writes intents and outcomes synchronously, and audit lines in order in the background."""

    def __init__(
        self, store: Store, uid: str, term: int, before_changes: Callable[[], None] | None = None
    ) -> None:
        """Create a journal that calls ``before_changes`` once, before it writes the first intent."""
        self.trace: Callable[[str], None] = lambda _text: None
        """A callback that receives every step and note when ``Debug`` is set."""
        self._store = store
        self._uid = uid
        self._term = term
        self._before_changes = before_changes
        self._facts: list[dict[str, object]] = []
        self._began = time.monotonic()
        self._lines: list[tuple[str, str]] = []
        self._writing = asyncio.Lock()
        self._delayed_flush: asyncio.Task[None] | None = None
        self._flush_task: asyncio.Task[None] | None = None
        self._closed = False

    @classmethod
    def for_ended_recovery(cls, store: Store, uid: str, term: int) -> StoreJournal:
        """Create an unbuffered journal for hooks that run after their recovery has ended."""
        journal = cls(store, uid, term)
        journal._closed = True
        return journal

    def tag_logs(self) -> None:
        """Add the recovery's id to later logs and events of the current task and of its child tasks."""
        structlog.contextvars.bind_contextvars(recovery=self._uid)

    async def write(self, entries: Sequence[JournalEntry]) -> None:
        if self._before_changes is not None:
            self._before_changes()
            self._before_changes = None
        await self._store.journal.write(*entries)
        for entry in entries:
            if entry.kind in _STEP_KINDS:
                self.trace(f"step {entry.step_no} {entry.phase.value} on {entry.instance}: {entry.detail}")

    async def note(self, message: str) -> None:
        text, after = str(message), time.monotonic() - self._began
        remark(text)
        self.trace(text)
        _log.info("recovery", recovery=self._uid, step=text)
        if len(self._lines) < _MAX_BUFFERED_LINES:
            # Clients rely on whole-second timestamps, but most recoveries take less than a second.
            first, newline, rest = text.partition("\n")
            self._lines.append(
                (utc_now(), text if self._closed else f"{first} [+{after:.3f} s]{newline}{rest}")
            )
            if isinstance(message, Note):
                self._facts.append({"code": message.code, "after": round(after, 3), "fields": message.fields})
        if self._closed:
            await self._write_lines()
        elif self._delayed_flush is None or self._delayed_flush.done():
            self._delayed_flush = asyncio.ensure_future(self._flush_later())

    async def _flush_later(self) -> None:
        # Batch the audit lines, so that they do not compete with the recovery for the store.
        await asyncio.sleep(_BATCH_SECONDS)
        while self._lines:
            await self._write_lines()

    async def _write_lines(self) -> None:
        async with self._writing:
            lines, facts, self._lines, self._facts = self._lines, self._facts, [], []
            try:
                if lines:
                    await self._store.journal.add_steps(self._uid, lines)
                if facts:
                    await self._store.journal.write(self._facts_entry(facts))
            except StoreError as error:
                _log.warning("audit lines not stored", recovery=self._uid, lines=lines, reason=str(error))

    def _facts_entry(self, facts: list[dict[str, object]]) -> JournalEntry:
        return JournalEntry(
            recovery_uid=self._uid,
            term=self._term,
            step_no=0,
            kind=FACTS_KIND,
            phase=JournalPhase.DONE,
            detail=json.dumps(facts),
            at=utc_now(),
        )

    async def keep(self) -> None:
        """Flush the buffered lines. If that takes too long, return and let it finish in the background."""
        self._flush_task = asyncio.ensure_future(self._write_lines())
        await asyncio.wait({self._flush_task}, timeout=_FLUSH_TIMEOUT_SECONDS)

    async def close(self) -> None:
        """Flush the buffered lines, and write any later lines immediately."""
        self._closed = True
        await self.keep()
        if self._delayed_flush is not None and not self._writing.locked():
            self._delayed_flush.cancel()
