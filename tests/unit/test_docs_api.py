"""docs/api.md: the counts of routes are those of the table of routes."""

from __future__ import annotations

from tests.support.outside.orchestrator_routes import counts
from tests.support.paths import ROOT

PAGE = ROOT / "docs" / "api.md"


def test_the_page_has_the_counts_of_the_table() -> None:
    # python -m tests.support.outside.orchestrator_routes prints them
    assert "\n".join(counts()) in PAGE.read_text(encoding="utf-8")
