"""Which replicas a durability policy lets acknowledge when SQL threads are stopped."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.model.durability_policy import DurabilityPolicy
from services.model.instance import ThreadState
from services.planning.semi_sync.replica_selection import eligible_semi_sync_replicas
from tests.unit.planning.builders import acknowledging, master

LOSSLESS, CROSS_ZONE = DurabilityPolicy(name="lossless"), DurabilityPolicy(name="cross-zone")
STOPPED = {"applier_state": ThreadState.STOPPED}
REPLICAS = {
    "a": {},
    "b": {**STOPPED, "last_sql_errno": 1062},
    "c": STOPPED,
    "d": {**STOPPED, "sql_delay_seconds": 60},
    "x": {**STOPPED, "data_center": "remote"},
}


@pytest.mark.parametrize(
    ("names", "policy", "wait_count", "expected"),
    [
        ("abc", LOSSLESS, 1, "a"),
        ("abc", LOSSLESS, 2, "ac"),
        ("bc", LOSSLESS, 1, "c"),
        ("b", LOSSLESS, 1, "b"),
        ("d", LOSSLESS, 1, ""),
        ("ax", CROSS_ZONE, 1, "a"),
        ("cx", CROSS_ZONE, 1, "x"),
    ],
)
def test_a_stopped_replica_only_makes_up_for_a_shortage(names, policy, wait_count, expected):
    local = {"data_center": "local", "semi_sync_available": True}
    replicas = [acknowledging(name, "m:1-5", **local | REPLICAS[name]) for name in names]
    chosen = eligible_semi_sync_replicas(replace(master("m:1-5"), **local), replicas, policy, wait_count)
    assert "".join(replica.key.hostname for replica in chosen) == expected
