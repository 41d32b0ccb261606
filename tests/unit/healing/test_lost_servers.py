"""Tests how ``rejoin`` finds the former cluster of a lost server."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from services.healing.lost_servers import find_former_cluster
from services.model.downtime_kinds import LOST_IN_RECOVERY
from services.store.clusters import StoredCluster
from services.store.store import Store
from tests.unit.analysis.builders import RECEIVER_STOPPED, key, server


async def test_a_lost_replica_may_rejoin_after_its_source_has_changed(tmp_path: Path) -> None:
    store = await Store.open(tmp_path / "orchestray.db")
    try:
        await store.clusters.create(StoredCluster(id="one", master_key=key("m")))
        replica = server("a", "b", RECEIVER_STOPPED, cluster_id="one")
        assert await find_former_cluster(store, replica) is None
        loss = await find_former_cluster(store, replace(replica, downtime_reason=LOST_IN_RECOVERY))
        assert loss is not None
        assert loss.master == key("m")
    finally:
        await store.close()
