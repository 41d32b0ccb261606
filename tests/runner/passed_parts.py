"""The committed record of the parts that have passed, and whether each result still holds."""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

import msgspec

from tests.runner.changes import CONTINUED, MODIFIED, RECORD, Checkout


class Result(msgspec.Struct, frozen=True):
    commit: str
    minutes: float
    passed: int
    skipped: dict[str, int]
    """The number of tests for each reason, including the expected failures."""

    def __str__(self) -> str:
        counts = f"{self.passed} passed, {sum(self.skipped.values())} skipped"
        return f"{counts} in {self.minutes:.1f} min on {self.commit}"


class Staleness(NamedTuple):
    why: str
    is_older: bool = True
    """False if it is unknown what was tested."""
    is_source: bool = True
    """False if only tests have changed."""


class PassedParts:
    def __init__(self, root: Path) -> None:
        self._file = root / RECORD
        self.checkout = Checkout(root)
        try:
            text = self._file.read_text(encoding="utf-8-sig") if self._file.exists() else "{}"
            self.results = msgspec.json.decode(text, type=dict[str, Result])
        except ValueError as error:
            raise ValueError(
                f"{self._file} is damaged ({error}): restore it with git, or delete it"
            ) from None

    def record(self, part: str, result: Result | None) -> None:
        """Store the result of a part that has passed, or with None that it has not."""
        if result is None:
            self.results.pop(part, None)
        else:
            self.results[part] = result
        text = json.dumps(msgspec.to_builtins(dict(sorted(self.results.items()))), indent=2)
        draft = self._file.with_suffix(".new")
        draft.write_text(f"{text}\n", encoding="utf-8")
        draft.replace(self._file)

    def staleness(self, commit: str, test_files: Iterable[str]) -> Staleness | None:
        """Return why a result of these tests on that commit may not hold for the checkout."""
        if commit.endswith(MODIFIED):
            return Staleness("the checkout had uncommitted changes", is_older=False)
        if (changes := self.checkout.changes_since(commit)) is None:
            return Staleness("this checkout lacks that commit", is_older=False)
        changed = changes.source or self.checkout.affecting(changes, test_files)
        if not changed:
            return Staleness("some of its tests ran on other source") if commit.endswith(CONTINUED) else None
        kind = "source" if changes.source else "test"
        what = f"{len(changed)} {kind} files have" if changed[1:] else f"{changed[0]} has"
        return Staleness(f"{what} changed since", is_source=bool(changes.source))
