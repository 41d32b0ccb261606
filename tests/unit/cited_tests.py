"""Helpers that find the tests which a documentation page cites for each of its claims."""

from __future__ import annotations

import re
from pathlib import Path

from tests.support.paths import ROOT

_CLAIM = re.compile(r"^\* \*\*(.+?)\*\*")
_TEST = re.compile(r"`(tests/[\w/]+\.py)::(\w+)`")


def cited_tests(text: str) -> dict[str, list[str]]:
    """Return the tests that each claim cites under the page's "Tests" heading."""
    found: dict[str, list[str]] = {}
    claim = ""
    for line in text.partition("\n## Tests\n")[2].splitlines():
        if match := _CLAIM.match(line):
            claim = match[1]
            assert claim not in found, f"{claim} is listed twice"
            found[claim] = []
        for file, name in _TEST.findall(line):
            found[claim].append(f"{file}::{name}")
    return found


def missing_tests(text: str) -> list[str]:
    """Return the tests that are cited anywhere in the page but do not exist."""
    return [f"{file}::{name}" for file, name in _TEST.findall(text) if not _exists(ROOT / file, name)]


def _exists(file: Path, name: str) -> bool:
    defined = rf"^ *(async )?def {name}\("
    return file.exists() and re.search(defined, file.read_text(encoding="utf-8"), re.MULTILINE) is not None
