"""The route counts in docs/reference/api.md match the route table."""

from __future__ import annotations

from tests.support.outside.orchestrator_routes import counts
from tests.support.paths import ROOT

PAGE = ROOT / "docs/reference/api.md"


def test_documented_route_counts_match_the_route_table() -> None:
    # python -m tests.support.outside.orchestrator_routes prints them
    assert "\n".join(counts()) in PAGE.read_text(encoding="utf-8")
