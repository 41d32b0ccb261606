"""Recovery of servers that the node knows by other host names than their replicas do."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.nodes.node import WatchedCluster, key_of, run_watched_cluster
from tests.support.waiting import wait_until


@pytest.fixture
def renamed(mysqld: Mysqld) -> Iterator[WatchedCluster]:
    """Yield servers that report themselves as localhost, but are discovered and replicate as 127.0.0.1."""
    spec = TopologySpec(replicas=2, options={"report-host": "localhost"})
    settings: dict[str, object] = {"MySQLHostnameResolveMethod": "@@report_host"}
    known_as = {"known_as": lambda key: f"localhost:{key.port}"}
    with run_watched_cluster(mysqld, spec, **known_as, **settings) as watched:  # type: ignore[arg-type]
        yield watched


@pytest.mark.long
def test_a_master_that_its_replicas_know_by_another_name_is_recovered(renamed: WatchedCluster) -> None:
    node, topology = renamed.node, renamed.topology
    own = {server.port: f"localhost:{server.port}" for server in topology.servers}
    master = own[topology.master.port]

    def settled() -> bool:
        known = node.instances()
        return set(known) == set(own.values()) and {
            instance["ClusterName"] for instance in known.values()
        } == {master}

    wait_until(settled, 30, lambda: str(node.instances()))
    topology.master.kill()

    def promoted() -> str:
        known = node.instances()
        writable = [
            name
            for name, instance in known.items()
            if not instance["ReadOnly"] and instance["IsLastCheckValid"]
        ]
        return writable[0] if len(writable) == 1 and writable[0] != master else ""

    successor = wait_until(promoted, 20, lambda: str(node.api("audit-recovery")) + node.log_text[-3000:])
    (other,) = set(own.values()) - {master, successor}

    def follows() -> bool:
        instance = node.instances()[other]
        return bool(key_of(instance["MasterKey"]) == successor and instance["ReplicationIOThreadRuning"])

    wait_until(follows, 20, lambda: str(node.instances()))


@pytest.fixture
def plain(mysqld: Mysqld) -> Iterator[WatchedCluster]:
    with run_watched_cluster(mysqld, TopologySpec(replicas=2)) as watched:
        yield watched


@pytest.mark.long
def test_replicas_use_the_registered_hostname_without_duplicating_their_source(plain: WatchedCluster) -> None:
    node, topology = plain.node, plain.topology
    master = topology.master
    node.wait_settled(master, topology.replicas)
    node.api(f"register-hostname-unresolve/{master.host}/{master.port}/localhost")
    wait_until(
        lambda: node.api("hostname-resolve-cache").get("localhost", {}).get("Object") == master.host, 20
    )
    master.kill()
    successor = wait_until(
        lambda: next(
            (replica for replica in topology.replicas if replica.variable("read_only") == "0"), None
        ),
        20,
    )
    (other,) = (replica for replica in topology.replicas if replica is not successor)
    node.wait_settled(successor, [other])
    (channel,) = other.query("SHOW REPLICA STATUS")
    assert channel["Source_Host"] == "localhost"
    assert set(node.instances()) == {str(server.key) for server in topology.servers}
