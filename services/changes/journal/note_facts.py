"""Reads the structured notes of a change, such as its evidence, its ranking time and its hook results."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from services.changes.journal.store_journal import FACTS_KIND
from services.model.records.recoveries import JournalEntry


@dataclass(frozen=True, slots=True)
class Fact:
    code: str
    """The value of a `NoteCode`."""
    after: float
    """Seconds since the change began."""
    fields: Mapping[str, Any] = field(default_factory=dict)


def facts_from_journal(journal: Sequence[JournalEntry]) -> list[Fact]:
    batches = (json.loads(entry.detail) for entry in journal if entry.kind == FACTS_KIND)
    return [Fact(**values) for batch in batches for values in batch]
