"""Tests the periodic snapshots of cluster topologies in the audit log."""

from __future__ import annotations

from services.registrations.topology_snapshots import PeriodicSnapshots, SnapshotCluster
from tests.unit.api.memory_node import ALONE, M, fleet, settings, snapshot

HOUR = 3600.0


async def test_all_clusters_are_snapshotted_at_the_configured_interval() -> None:
    kept: list[SnapshotCluster] = []

    async def register(request: SnapshotCluster) -> None:
        kept.append(request)

    periodic, topology = PeriodicSnapshots(100.0), snapshot(fleet())
    for now, hours, expected in (
        (100.0 + 9 * HOUR, 0, 0),
        (99.0 + 2 * HOUR, 2, 0),
        (100.0 + 2 * HOUR, 2, 2),
        (101.0 + 2 * HOUR, 2, 2),
        (100.0 + 4 * HOUR, 2, 4),
    ):
        given = settings(SnapshotTopologiesIntervalHours=hours)
        await periodic.take_if_due(topology, given, now, register)
        assert len(kept) == expected, (now, hours)
    assert {request.key for request in kept} == {M, ALONE}
    assert str(M) in kept[0].text
