"""Reads the structured notes of a change, such as its evidence, its ranking time and its hook results."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from services.changes.journal.store_journal import FACTS_KIND
from services.model.records.notes import NoteCode
from services.model.records.recoveries import JournalEntry, Recovery, RecoveryStep


@dataclass(frozen=True, slots=True)
class Fact:
    code: str
    """The value of a `NoteCode`."""
    after: float
    """Seconds since the change began."""
    fields: Mapping[str, Any] = field(default_factory=dict)


def read_facts(
    recovery: Recovery, journal: Sequence[JournalEntry], lines: Iterable[RecoveryStep]
) -> list[Fact]:
    return facts_from_journal(journal) or list(_parse_legacy_notes(recovery, lines))


def facts_from_journal(journal: Sequence[JournalEntry]) -> list[Fact]:
    batches = (json.loads(entry.detail) for entry in journal if entry.kind == FACTS_KIND)
    return [Fact(**values) for batch in batches for values in batch]


# Releases 291b2ca and 77a7177 stored notes only as text. These patterns match that format.
_ELAPSED = re.compile(r" \[\+([\d.]+) s\]")
_HOOK = re.compile(
    r"(\w+ \d+) of \d+ ended in ([\d.]+) s: (exit code (\d+)|.*?)(?:; output: (.*))?", re.DOTALL
)


def _parse_legacy_notes(recovery: Recovery, lines: Iterable[RecoveryStep]) -> Iterator[Fact]:
    after, evidence = 0.0, f"{recovery.analysis_entry.analysis}: "
    for line in lines:
        stamp, text = _ELAPSED.search(line.message), _ELAPSED.sub("", line.message, count=1)
        after = float(stamp[1]) if stamp else after
        if text.startswith(evidence):
            yield Fact(NoteCode.EVIDENCE, after, {"text": text.removeprefix(evidence)})
        elif text.startswith(("candidate ", "no server is promoted: ")):
            yield Fact(NoteCode.RANKED, after)
        elif hook := _HOOK.fullmatch(text):
            name, seconds, failure, code, output = hook.groups("")
            ended = {"exit_code": int(code) if code else None, "failure": failure, "output": output}
            yield Fact(NoteCode.HOOK_ENDED, after, {"name": name, "seconds": float(seconds), **ended})
