"""Servers that report names this node cannot reach: each is one instance, and no two are merged."""

from __future__ import annotations

from typing import Any

import pytest

from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.reported_replica import ReportedReplica
from services.model.topology.duplicate_names import possible_duplicates
from services.model.topology.tree import ClusterIdentity, Topology, TreePolicy, derive

NOW = 100.0


def key(text: str) -> InstanceKey:
    return InstanceKey.parse(text)


def server(name: str, uuid: str, source: str = "", source_uuid: str = "", **facts: Any) -> Instance:
    threads = {"receiver_state": ThreadState.RUNNING, "applier_state": ThreadState.RUNNING} if source else {}
    read: dict[str, Any] = {
        "version": "9.7.4",
        "server_uuid": uuid,
        "server_id": int(uuid[1:]),
        "master_uuid": source_uuid,
        "last_check_outcome": CheckOutcome.OK,
        "checked_at": NOW,
        "seen_at": NOW,
        "using_oracle_gtid": bool(source),
    }
    if source:
        read["master_key"] = key(source)
    return Instance(key=key(name), **{**read, **threads, **facts})


def listed_replicas(*replicas: tuple[str, str]) -> dict[str, Any]:
    """Build the fields in which a source lists its replicas, from (name, UUID) pairs."""
    names = [key(name) for name, _ in replicas if name]
    registered = [
        ReportedReplica(
            hostname=key(name).hostname if name else "",
            port=key(name).port if name else 3306,
            server_id=int(uuid[1:]),
            server_uuid=uuid,
        )
        for name, uuid in replicas
    ]
    return {"replicas": tuple(names), "registered_replicas": tuple(registered)}


def never_polled(name: str) -> Instance:
    return Instance(key=key(name), last_check_outcome=CheckOutcome.UNRESOLVED, checked_at=NOW)


def tree(*instances: Instance, identities: tuple[ClusterIdentity, ...] = ()) -> Topology:
    return derive(instances, identities, TreePolicy(), NOW)


def clusters(topology: Topology) -> dict[str, list[str]]:
    return {cluster.name: [str(member) for member in cluster.instance_keys] for cluster in topology.clusters}


def test_a_replica_in_a_container_is_one_instance_with_the_name_that_it_reports() -> None:
    topology = tree(
        server("localhost:3306", "u1", **listed_replicas(("db-2:3306", "u2"))),
        server("localhost:3307", "u2", "localhost:3306", "u1"),
        never_polled("db-2:3306"),
    )
    assert clusters(topology) == {"localhost:3306": ["localhost:3306", "localhost:3307"]}
    assert topology.named(key("db-2:3306")) == key("localhost:3307")
    assert topology.instances[key("localhost:3306")].replicas == (key("localhost:3307"),)


def test_a_source_in_a_container_is_the_known_server_that_lists_the_replica() -> None:
    master = server("localhost:3306", "u1", **listed_replicas(("db-2:3306", "u2")))
    names = (never_polled("db-1:3306"), never_polled("db-2:3306"))
    topology = tree(master, server("localhost:3307", "u2", "db-1:3306", "u1"), *names)
    assert clusters(topology) == {"localhost:3306": ["localhost:3306", "localhost:3307"]}
    assert topology.instances[key("localhost:3306")].also_known_as == (key("db-1:3306"),)
    assert [replica.key for replica in topology.replicas_of(key("localhost:3306"))] == [key("localhost:3307")]


def test_two_container_stacks_with_the_same_host_names_stay_separate() -> None:
    stacks = [
        (
            server(f"localhost:{port}", f"u{port}", **listed_replicas(("db-2:3306", f"u{port + 1}"))),
            server(f"localhost:{port + 1}", f"u{port + 1}", "db-1:3306", f"u{port}"),
        )
        for port in (3306, 4306)
    ]
    topology = tree(*stacks[0], *stacks[1], never_polled("db-1:3306"), never_polled("db-2:3306"))
    assert clusters(topology) == {
        "localhost:3306": ["localhost:3306", "localhost:3307"],
        "localhost:4306": ["localhost:4306", "localhost:4307"],
    }
    assert topology.named(key("db-2:3306")) == key("db-2:3306"), "it names neither of them"


def test_a_replica_without_report_host_is_matched_to_the_only_remaining_name() -> None:
    source = server("m", "u1", **{**listed_replicas(("", "u2")), "replicas": (key("172.17.0.3"),)})
    topology = tree(source, server("localhost:3307", "u2", "m", "u1"), never_polled("172.17.0.3"))
    assert clusters(topology) == {"m:3306": ["localhost:3307", "m:3306"]}


@pytest.mark.parametrize(
    "known",
    [
        [server("r", "u3", "m", "u1")],  # another replica
        [server("r", "u2", "elsewhere", "u9")],  # a clone of it that replicates from another server
        [server("r", "u2", "m", "u1"), server("s", "u2", "m", "u1")],  # two clones: ambiguous
    ],
)
def test_a_name_that_matches_no_single_known_server_stays_an_instance(known: list[Instance]) -> None:
    topology = tree(server("m", "u1", **listed_replicas(("x", "u2"))), *known, never_polled("x"))
    assert key("x") in topology.instances
    assert topology.cluster_of(key("x")) is topology.cluster_of(key("m"))


@pytest.mark.parametrize(
    ("source", "replica"),
    [
        (
            server("m", "u1"),
            server("r", "u2", "x", "u1"),
        ),  # a clone of its source: it does not list the replica
        (server("m", "u1", **listed_replicas(("r", "u2"))), server("r", "u2", "x", "u3")),  # another source
    ],
)
def test_a_never_polled_source_is_not_merged_with_a_similar_server(
    source: Instance, replica: Instance
) -> None:
    assert clusters(tree(source, replica, never_polled("x"))) == {
        "m:3306": ["m:3306"],
        "x:3306": ["r:3306", "x:3306"],
    }


def test_the_master_of_an_identity_is_always_shown() -> None:
    servers = (
        server("m", "u1", **listed_replicas(("x", "u2"))),
        server("r", "u2", "m", "u1"),
        never_polled("x"),
    )
    topology = tree(*servers, identities=(ClusterIdentity(id="one", master_key=key("x")),))
    assert key("x") in topology.instances


# reachable names


@pytest.mark.parametrize(
    ("other", "alike"),
    [
        ({}, True),
        ({"uptime_seconds": 58, "seen_at": NOW - 1}, True),  # read a moment earlier
        ({"uptime_seconds": 30}, False),  # a clone that was started later
        ({"server_uuid": "u2"}, False),
        ({"last_check_outcome": CheckOutcome.REFUSED}, False),
    ],
)
def test_servers_with_the_same_uuid_and_start_time_are_possible_duplicates(
    other: dict[str, Any], alike: bool
) -> None:
    first = server("db-1", "u1", uptime_seconds=60)
    second = server("10.0.0.1", "u1", **{"uptime_seconds": 60, **other})
    far = server("x", "u1", uptime_seconds=5000)
    found = [{str(member.key) for member in group} for group in possible_duplicates([first, far, second])]
    assert found == ([{"db-1:3306", "10.0.0.1:3306"}] if alike else [])


def test_without_a_uuid_duplicates_are_matched_by_server_id_and_host_name() -> None:
    facts = {"version": "10.11.6-MariaDB", "server_uuid": "", "uptime_seconds": 60, "reported_hostname": "h"}
    first, second = (server(name, "u1", **facts) for name in ("a", "b"))
    others = (server("c", "u1", **{**facts, "reported_hostname": "i"}), server("d", "u2", **facts))
    assert [
        [str(member.key) for member in group] for group in possible_duplicates([first, *others, second])
    ] == [["a:3306", "b:3306"]]


def test_an_address_that_is_not_known_does_not_become_a_name_of_the_replica_that_reports_it() -> None:
    """It may be that of a retired server, or of one in another cluster, whose option file was copied."""
    topology = tree(
        server("db-1:3306", "u1", **listed_replicas(("retired:3306", "u2"))),
        server("db-2:3306", "u2", "db-1:3306", "u1"),
    )
    assert topology.named(key("retired:3306")) == key("retired:3306")
