"""The journal of one recovery in the store."""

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

__all__ = ["FACTS_KIND", "StoreJournal"]

FACTS_KIND = "facts"
"""Kind of the entries with the codes and fields of notes, as a JSON list."""
_STEP_KINDS = frozenset(kind.value for kind in StepKind)
_WAITING_LINES = 1000
_GATHER_SECONDS = 0.25
_KEEP_SECONDS = 5.0
_log = structlog.get_logger(__name__)


class StoreJournal:
    """Intents and outcomes are written before anything goes on; lines for people follow behind, in order."""

    def __init__(
        self, store: Store, uid: str, term: int, before_changes: Callable[[], None] | None = None
    ) -> None:
        """``before_changes`` is called once, before the first intent is written."""
        self.trace: Callable[[str], None] = lambda _text: None
        """Gets each step and each note, for ``Debug``."""
        self._store = store
        self._uid = uid
        self._term = term
        self._before_changes = before_changes
        self._facts: list[dict[str, object]] = []
        self._began = time.monotonic()
        self._lines: list[tuple[str, str]] = []
        self._writing = asyncio.Lock()
        self._later: asyncio.Task[None] | None = None
        self._keeping: asyncio.Task[None] | None = None
        self._closed = False

    @classmethod
    def of_ended(cls, store: Store, uid: str, term: int) -> StoreJournal:
        """For hooks that run after the end: each line is written at once."""
        journal = cls(store, uid, term)
        journal._closed = True
        return journal

    def tag_logs(self) -> None:
        """From now on, logs and events of this task and of those that it starts have the recovery's id."""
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
        if len(self._lines) < _WAITING_LINES:
            # Programs rely on the whole seconds of a line's time, and most recoveries take less than one.
            first, newline, rest = text.partition("\n")
            self._lines.append(
                (utc_now(), text if self._closed else f"{first} [+{after:.3f} s]{newline}{rest}")
            )
            if isinstance(message, Note):
                self._facts.append({"code": message.code, "after": round(after, 3), "fields": message.fields})
        if self._closed:
            await self._write_lines()
        elif self._later is None or self._later.done():
            self._later = asyncio.ensure_future(self._keep_later())

    async def _keep_later(self) -> None:
        # The recovery has the store to itself meanwhile: lines are gathered, and written together.
        await asyncio.sleep(_GATHER_SECONDS)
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
                _log.warning("audit lines not kept", recovery=self._uid, lines=lines, reason=str(error))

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
        """Write the lines so far, for a bounded time; what is late follows by itself."""
        self._keeping = asyncio.ensure_future(self._write_lines())
        await asyncio.wait({self._keeping}, timeout=_KEEP_SECONDS)

    async def close(self) -> None:
        """``keep``; later lines are written at once."""
        self._closed = True
        await self.keep()
        if self._later is not None and not self._writing.locked():
            self._later.cancel()
