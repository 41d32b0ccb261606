"""Each kind of actor is killed (SIGKILL): no state is lost, and no actor runs twice."""

from __future__ import annotations

import signal

import pytest

from tests.chaos.actor_helpers import kill
from tests.support.nodes.node import WatchedCluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.alone]


def test_a_killed_gateway_is_replaced_and_its_first_reply_is_complete(
    watched_cluster: WatchedCluster, state_unchanged: object
) -> None:
    node = watched_cluster.node
    promise = kill(node.actor("gateway"))
    # A gateway does not reply before it has a topology, so its first reply is complete.
    instances = promise.wait_for(lambda: node.try_api("all-instances"))
    assert len(instances) == len(watched_cluster.topology.servers)
    wait_until(lambda: node.leads, 5)  # the Leader notifies the gateway each second


def test_a_killed_topology_actor_is_replaced_while_the_gateway_keeps_serving(
    watched_cluster: WatchedCluster, state_unchanged: object
) -> None:
    """The gateway's replies are fresh again within 3 s."""
    node = watched_cluster.node
    promise = kill(node.actor("topology"))
    assert len(node.api("all-instances")) == len(watched_cluster.topology.servers)

    def is_fresh() -> bool:
        """Return whether a new Topology actor has seen every server since the kill."""
        known = node.instances()
        return (
            node.try_api("health") is not None
            and len(known) == len(watched_cluster.topology.servers)
            and all(
                instance["IsLastCheckValid"] and instance["SecondsSinceLastSeen"]["Int64"] < promise.elapsed
                for instance in known.values()
            )
            and len(node.actors("topology")) == 1
        )

    promise.wait_for(
        is_fresh, lambda: [(n, instance["SecondsSinceLastSeen"]) for n, instance in node.instances().items()]
    )


def test_killing_topology_and_gateway_together_never_shows_an_empty_topology(
    watched_cluster: WatchedCluster, state_unchanged: object
) -> None:
    node = watched_cluster.node
    gateway = node.actor("gateway")
    kill(node.actor("topology"))
    kill(gateway)
    instances = wait_until(lambda: node.try_api("all-instances"), 30)
    assert len(instances) == len(watched_cluster.topology.servers)


def test_a_killed_probe_is_replaced_and_reports_changes_made_meanwhile(
    watched_cluster: WatchedCluster, state_unchanged: object
) -> None:
    node, replica = watched_cluster.node, watched_cluster.topology.replicas[1]
    promise = kill(node.probe_of(replica))
    replica.execute("SET GLOBAL super_read_only = OFF", "SET GLOBAL read_only = OFF")
    try:
        name = str(replica.key)
        promise.wait_for(lambda: node.instances()[name]["ReadOnly"] is False)
    finally:
        replica.execute("SET GLOBAL super_read_only = ON")
    wait_until(lambda: node.instances()[name]["ReadOnly"] is True, 10)


@pytest.mark.essential
def test_the_node_recovers_when_all_actors_are_killed_at_once(
    watched_cluster: WatchedCluster, state_unchanged: object
) -> None:
    node = watched_cluster.node
    victims = [
        process for kind in ("leader", "topology", "gateway", "probe") for process in node.actors(kind)
    ]
    assert len(victims) == 3 + len(watched_cluster.topology.servers)
    for victim in victims:
        victim.signal(signal.SIGKILL)
    wait_until(lambda: not any(victim.is_alive for victim in victims), 5)
    # Seven processes start at once, which takes CPU time.
    wait_until(lambda: node.leads, 60, lambda: node.log_text)
    node.wait_settled(watched_cluster.topology.master, watched_cluster.topology.replicas, 60)
