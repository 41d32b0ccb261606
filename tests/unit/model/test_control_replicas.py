"""Control replicas for an online schema change: two per data center and replication level."""

from __future__ import annotations

from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.topology.control_replicas import control_replicas
from tests.unit.api.memory_node import master, replica, snapshot


def key(name: str) -> InstanceKey:
    return InstanceKey(name, 3306)


def names(*instances: Instance, ignored: str = "") -> list[str]:
    topology = snapshot(instances)
    found = control_replicas(topology.instances.values(), lambda key: key.hostname == ignored)
    return [server.key.hostname for server in found]


def replica_of(name: str, of: str, replicas: str = "", **facts: object) -> Instance:
    return replica(key(name), key(of), replicas=tuple(map(key, replicas.split())), **facts)


TOP = master(key("m"))


def test_the_two_most_lagging_replicas_of_each_data_center_are_chosen() -> None:
    first = [
        replica_of(f"a{lag}", "m", data_center="a", replication_lag_seconds=lag, seconds_behind_master=lag)
        for lag in (1, 5, 3)
    ]
    others = [replica_of("b1", "m", data_center="b"), replica_of("b2", "m", data_center="b")]
    assert names(TOP, *first, *others) == ["a5", "a3", "b1", "b2"]


def test_intermediate_masters_are_preferred_and_two_of_their_replicas_are_chosen() -> None:
    tree = [
        replica_of("r1", "m"), replica_of("r2", "m", "x y z"), replica_of("r3", "m"),
        replica_of("x", "r2"), replica_of("y", "r2"), replica_of("z", "r2", "deep"), replica_of("deep", "z"),
    ]  # fmt: skip
    assert names(TOP, *tree) == ["r2", "r1", "z", "x", "deep"]


def test_unreachable_and_ignored_replicas_are_left_out() -> None:
    dead = replica_of("dead", "m", last_check_outcome=CheckOutcome.REFUSED)
    assert names(TOP, dead, replica_of("r1", "m"), replica_of("r2", "m"), ignored="r1") == ["r2"]
    assert names(TOP) == []
