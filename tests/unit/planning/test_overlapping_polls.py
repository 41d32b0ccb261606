"""A probe's poll and a refresh may be reported in either order."""

from __future__ import annotations

from dataclasses import replace

from services.model.instance import CheckOutcome
from services.planning.semi_sync.commit_holders import may_be_out_of_order
from tests.unit.planning.builders import acknowledging, key


def test_only_overlapping_polls_of_an_unchanged_replica_may_be_out_of_order() -> None:
    polled = replace(acknowledging("a", "m:1-5"), last_check_outcome=CheckOutcome.OK)
    before = replace(polled, seen_at=10.0, last_discovery_latency_ns=20_000_000)
    assert may_be_out_of_order(before, replace(before, seen_at=10.01))
    assert not may_be_out_of_order(before, replace(before, seen_at=10.03))
    assert not may_be_out_of_order(before, replace(before, seen_at=10.01, master_key=key("b")))
