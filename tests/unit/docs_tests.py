"""Tests that pages of the documentation name, in a list behind their tables, for each claim."""

from __future__ import annotations

import re
from pathlib import Path

from tests.support.paths import ROOT

__all__ = ["cited_tests", "missing_tests", "page"]

_CLAIM = re.compile(r"^\* \*\*(.+?)\*\*")
_TEST = re.compile(r"`(tests/[\w/]+\.py)::(\w+)`")


def page(name: str) -> str:
    return (ROOT / "docs" / f"{name}.md").read_text(encoding="utf-8")


def cited_tests(text: str) -> dict[str, list[str]]:
    """The tests of each claim, below the page's heading "Tests"."""
    found: dict[str, list[str]] = {}
    claim = ""
    for line in text.partition("\n## Tests\n")[2].splitlines():
        if begins := _CLAIM.match(line):
            claim = begins[1]
            assert claim not in found, f"{claim} is listed twice"
            found[claim] = []
        for file, name in _TEST.findall(line):
            found[claim].append(f"{file}::{name}")
    return found


def missing_tests(text: str) -> list[str]:
    """Those that the page names, anywhere, and that do not exist."""
    return [f"{file}::{name}" for file, name in _TEST.findall(text) if not _exists(ROOT / file, name)]


def _exists(file: Path, name: str) -> bool:
    defined = rf"^ *(async )?def {name}\("
    return file.exists() and re.search(defined, file.read_text(encoding="utf-8"), re.MULTILINE) is not None
