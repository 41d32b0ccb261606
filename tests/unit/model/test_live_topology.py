"""The incrementally updated topology always equals one that is derived from scratch."""

from __future__ import annotations

import dataclasses
import pickle
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from services.model.instance import CheckOutcome, Instance
from services.model.keys import NO_KEY
from services.model.topology import live_topology
from services.model.topology.tree import Topology
from services.monitoring.transport.topology_difference import apply_difference, difference
from tests.unit.model.random_fleet import KEYS, UNKNOWN, RandomFleet


def assert_same_topology(found: Topology, wanted: Topology) -> None:
    assert list(found.instances) == list(wanted.instances)
    for key, instance in wanted.instances.items():
        assert found.instances[key] == instance, _difference(found.instances[key], instance)
        assert found.cluster_of(key) == wanted.cluster_of(key)
        assert found.replicas_of(key) == wanted.replicas_of(key)
        assert found.named(key) == wanted.named(key)
    assert found.named(UNKNOWN) == wanted.named(UNKNOWN)
    assert found.clusters == wanted.clusters
    assert found == wanted


def _difference(first: Instance, second: Instance) -> dict[str, Any]:
    names = [field.name for field in dataclasses.fields(Instance)]
    pairs = {name: (getattr(first, name), getattr(second, name)) for name in names}
    return {"key": first.key, **{name: pair for name, pair in pairs.items() if pair[0] != pair[1]}}


@pytest.mark.parametrize("seed", range(60))
def test_the_live_topology_equals_a_full_derivation(seed: int) -> None:
    fleet = RandomFleet(seed)
    for _ in range(60):
        for _ in range(fleet.rng.choice((1, 1, 3))):
            fleet.step()
        assert_same_topology(fleet.live.at(fleet.now), fleet.derived())


def test_after_an_error_everything_is_derived_again(monkeypatch: pytest.MonkeyPatch) -> None:
    fleet = RandomFleet(3)
    for _ in range(40):
        fleet.step()
    number = fleet.live.instances.number
    before = fleet.live.at(fleet.now)
    fleet.poll()
    with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):
        patch.setattr(live_topology, "with_derived_fields", lambda *_: 1 / 0)
        fleet.live.at(fleet.now)
    assert_same_topology(fleet.live.at(fleet.now), fleet.derived())
    assert before.instances.keys() <= set(fleet.live.instances.since(number) or ())


@pytest.mark.parametrize("seed", range(20))
def test_applying_a_difference_yields_the_later_topology(seed: int) -> None:
    fleet = RandomFleet(seed)
    shown = before = fleet.live.at(fleet.now)
    number, other_number = fleet.live.instances.number, fleet.live.restated.number
    for _ in range(60):
        for _ in range(fleet.rng.choice((1, 1, 3))):
            fleet.step()
        after = fleet.live.at(fleet.now)
        restated = fleet.live.restated.since(other_number) or ()
        found = difference(before, after, fleet.live.instances.since(number) or (), restated)
        shown = apply_difference(shown, pickle.loads(pickle.dumps(found)))
        assert_same_topology(shown, after)
        before, number, other_number = after, fleet.live.instances.number, fleet.live.restated.number


@pytest.mark.parametrize("seed", range(10))
def test_the_change_logs_list_every_changed_server_and_cluster(seed: int) -> None:
    fleet = RandomFleet(seed)
    for _ in range(60):
        before = fleet.live.at(fleet.now)
        instances, clusters = fleet.live.instances.number, fleet.live.clusters.number
        fleet.step()
        after = fleet.live.at(fleet.now)
        changed = set(fleet.live.instances.since(instances) or ())
        keys = before.instances.keys() | after.instances.keys()
        assert {key for key in keys if before.instances.get(key) != after.instances.get(key)} <= changed
        others = set(before.clusters) ^ set(after.clusters)
        assert {cluster.name for cluster in others} <= set(fleet.live.clusters.since(clusters) or ())


@pytest.mark.parametrize(
    "change",
    [
        lambda server: replace(server, executed_gtid_set="x", checked_at=server.checked_at + 1),
        lambda server: replace(server, read_only=True),
        lambda server: replace(server, last_check_outcome=CheckOutcome.REFUSED),
    ],
)
def test_a_change_does_not_rebuild_the_objects_of_other_clusters(
    change: Callable[[Instance], Instance],
) -> None:
    fleet = RandomFleet(1)
    for key, source in zip(KEYS[:4], (NO_KEY, KEYS[0], NO_KEY, KEYS[2]), strict=True):
        fleet.put(Instance(key=key, version="9", master_key=source, checked_at=100.0, seen_at=100.0))
    before = fleet.live.at(100.0)
    fleet.put(change(fleet.known[KEYS[0]]))
    after = fleet.live.at(100.5)
    assert after.instances[KEYS[0]] != before.instances[KEYS[0]]
    assert all(after.instances[key] is before.instances[key] for key in KEYS[2:4])
    assert after.clusters[1] is before.clusters[1]
