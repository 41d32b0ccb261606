"""Whether an unreachable master may have been replaced before orchestray knew about it."""

from __future__ import annotations

from typing import Any

from services.cluster_record.earlier_failover import index_by_gtid_origin, possible_successors
from services.model.channel import Channel
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.tree import TreePolicy, derive

M, X = "00000001-0000-0000-0000-000000000000", "00000009-0000-0000-0000-000000000000"
MASTER = InstanceKey("m", 3306)


def successors_among(*servers: Instance) -> list[str]:
    topology = derive((Instance(key=MASTER), *servers), (), TreePolicy(), 100.0)
    cluster = topology.cluster_of(MASTER)
    assert cluster is not None
    return [
        key.hostname
        for key in possible_successors(cluster, topology, index_by_gtid_origin(topology.instances.values()))
    ]


def replica(name: str, **facts: Any) -> Instance:
    usual = {"master_key": MASTER, "master_uuid": M, "executed_gtid_set": f"{M}:1-9"}
    return Instance(key=InstanceKey(name, 3306), **{**usual, **facts})


def server(name: str, executed: str, **facts: Any) -> Instance:
    return Instance(key=InstanceKey(name, 3306), executed_gtid_set=executed, **facts)


def test_a_non_replica_with_the_masters_transactions_is_a_possible_successor() -> None:
    assert successors_among(replica("a"), server("b", f"{M}:1-9,\n{X}:1-3")) == ["b"]


def test_replicas_and_unrelated_servers_are_not_possible_successors() -> None:
    assert successors_among(replica("a"), replica("b"), server("x", f"{X}:1-300")) == []


def test_a_multi_source_replica_of_the_master_is_not_a_possible_successor() -> None:
    channels = Channel(name="", master_key=InstanceKey("x", 3306)), Channel(name="m", master_key=MASTER)
    both = server("b", f"{M}:1-9,{X}:1", master_key=InstanceKey("x", 3306), channels=channels)
    assert successors_among(replica("a"), server("x", f"{X}:1"), both) == []


def test_on_mariadb_a_successor_is_recognised_by_the_server_id_in_its_gtids() -> None:
    mariadb = {"version": "10.11.6-MariaDB", "executed_gtid_set": ""}
    follows = replica("a", master_uuid="No", master_server_id=7, gtid_binlog_state="0-7-120", **mariadb)
    replaced = server("b", "", version="10.11.6-MariaDB", gtid_binlog_state="0-7-118,0-8-130")
    unrelated = server("c", "", version="10.11.6-MariaDB", gtid_binlog_state="0-9-300")
    assert successors_among(follows, replaced, unrelated) == ["b"]
