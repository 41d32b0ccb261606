"""The cost of handling a change in a few servers does not grow with the total number of servers."""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from services.model.cluster import ClusterIdentity
from services.model.instance import CheckOutcome, Observation
from services.monitoring.cluster_identities import StoredClusters
from services.monitoring.store_sync import StoreSync
from services.store.clusters import StoredCluster
from services.store.store import Store
from tests.support.mysql.many_servers import PER_CLUSTER, ManyServers, cluster_keys

FEW, MANY = 10, 60
"""Numbers of clusters."""


def count_calls(action: Callable[[], object]) -> int:
    """Count the function calls made by ``action``. Unlike CPU time, this count is deterministic."""
    number = 0

    def count(_frame: Any, event: str, _argument: object) -> None:
        nonlocal number
        number += event in ("call", "c_call")

    before = sys.getprofile()
    sys.setprofile(count)
    try:
        action()
    finally:
        sys.setprofile(before)
    return number


def show(fleet: ManyServers) -> None:
    """Do what the Topology actor does every second, and sooner after a change."""
    fleet.now += 1.0
    fleet.inventory.findings(fleet.now)
    fleet.show()


def nothing_changes(fleet: ManyServers) -> None:
    fleet.poll(fleet.keys[:PER_CLUSTER])


def positions_advance(fleet: ManyServers) -> None:
    fleet.advance_positions(fleet.keys[:PER_CLUSTER])
    fleet.poll(fleet.keys[:PER_CLUSTER])


def a_master_dies(fleet: ManyServers) -> None:
    dead = Observation(key=fleet.keys[0], outcome=CheckOutcome.REFUSED, error="refused")
    fleet.inventory.observe([dead], now=fleet.now, utc="2026-11-22T20:46:24Z")
    assert fleet.inventory.findings(fleet.now).found


def a_replica_becomes_writable(fleet: ManyServers) -> None:
    key = fleet.keys[1]
    fleet.servers[key] = replace(fleet.servers[key], read_only=not fleet.servers[key].read_only)
    fleet.poll([key])


@pytest.mark.parametrize(
    "action", [nothing_changes, positions_advance, a_master_dies, a_replica_becomes_writable]
)
def test_a_change_costs_the_same_among_many_servers(
    action: Callable[[ManyServers], None],
) -> None:
    def calls(fleet: ManyServers) -> int:
        show(fleet)
        return count_calls(lambda: action(fleet)) + count_calls(lambda: show(fleet))

    few, many = calls(ManyServers(FEW)), calls(ManyServers(MANY))
    assert many < 1.5 * few, f"{few} calls with {FEW} clusters, {many} with {MANY}"


async def test_a_promotion_costs_the_same_among_many_clusters(tmp_path):
    store = await Store.open(tmp_path / "orchestray.db")

    def calls(clusters):
        fleet = ManyServers(clusters)
        records = tuple(StoredCluster(id=f"c{n}", master_key=cluster_keys(n)[0]) for n in range(clusters))
        identities = StoreSync(store, fleet.inventory, lambda *_: None).clusters
        identities.take_over(StoredClusters(records, (), 0), report=False)
        old, new, *_ = cluster_keys(0)
        number = count_calls(lambda: identities.promoted("c0", old, new))
        assert fleet.inventory.identity("c0") == ClusterIdentity(id="c0", master_key=new, deposed={old})
        return number

    try:
        assert calls(MANY) <= calls(FEW) * 1.1
    finally:
        await store.close()
