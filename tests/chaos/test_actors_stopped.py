"""Each kind of actor is paused (SIGSTOP). Ray never notices that, so orchestray kills and replaces it."""

from __future__ import annotations

import signal

import pytest

from services.host.processes import Process
from tests.chaos.actor_helpers import assert_no_duplicate_actors
from tests.support.hosts.promises import Promise
from tests.support.nodes.node import WatchedCluster
from tests.support.waiting import MARGIN, wait_until

REPLACED_SECONDS = 10
PROBE_REPLACED_SECONDS = 20
"""One poll interval and 2 s of silence, 5 s for a reply, and 5 s for Ray to kill a hung process."""

pytestmark = [pytest.mark.alone, pytest.mark.usefixtures("state_unchanged")]


def pause(victim: Process) -> None:
    assert victim.signal(signal.SIGSTOP)
    assert victim.wait_paused(5 * MARGIN)


@pytest.mark.essential
def test_a_paused_leader_actor_is_killed_and_replaced(watched_cluster: WatchedCluster) -> None:
    node = watched_cluster.node
    victim = node.actor("leader")
    pause(victim)
    promise = Promise(REPLACED_SECONDS)
    wait_until(lambda: node.get("leader-check")[0] == 404, 10)  # its lease has expired
    promise.wait_for(lambda: not victim.is_alive and node.leads, lambda: node.log_text)
    node.wait_for_log(r"supervision +leader did not respond for 5 s and was killed")


@pytest.mark.long
def test_a_paused_topology_actor_is_killed_and_replaced(watched_cluster: WatchedCluster) -> None:
    node = watched_cluster.node
    victim = node.actor("topology")
    pause(victim)
    promise = Promise(REPLACED_SECONDS)

    def is_fresh() -> bool:
        known = node.instances()
        return len(known) == len(watched_cluster.topology.servers) and all(
            instance["IsLastCheckValid"] and instance["SecondsSinceLastSeen"]["Int64"] <= 2
            for instance in known.values()
        )

    promise.wait_for(lambda: not victim.is_alive and is_fresh(), lambda: node.log_text)
    node.wait_for_log(r"supervision +topology did not respond for 5 s and was killed")


@pytest.mark.long
def test_a_paused_gateway_is_killed_and_replaced(watched_cluster: WatchedCluster) -> None:
    node = watched_cluster.node
    victim = node.actor("gateway")
    pause(victim)
    promise = Promise(REPLACED_SECONDS)
    promise.wait_for(lambda: not victim.is_alive and node.try_api("all-instances"), lambda: node.log_text)
    node.wait_for_log(r"supervision +gateway:head did not respond for 5 s and was killed")


@pytest.mark.long
def test_a_paused_probe_is_replaced_without_delaying_polls_of_other_servers(
    watched_cluster: WatchedCluster,
) -> None:
    node, replica = watched_cluster.node, watched_cluster.topology.replicas[-1]
    name = str(replica.key)
    victim = node.probe_of(replica)
    pause(victim)
    promise = Promise(PROBE_REPLACED_SECONDS)
    late: set[str] = set()

    def is_replaced() -> bool:
        known = node.instances()
        late.update(
            other
            for other, instance in known.items()
            if other != name
            and not (instance["IsLastCheckValid"] and instance["SecondsSinceLastSeen"]["Int64"] <= 4)
        )
        return not victim.is_alive and known[name]["SecondsSinceLastSeen"]["Int64"] <= 2

    promise.wait_for(is_replaced, lambda: node.instances().get(name, {}).get("SecondsSinceLastSeen"))
    assert not late
    assert_no_duplicate_actors(watched_cluster)
