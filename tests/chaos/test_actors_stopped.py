"""Each kind of actor is paused (SIGSTOP). Ray never notices that, so orchestray kills and replaces it."""

from __future__ import annotations

import signal

import pytest

from services.sandbox.processes import Process
from tests.chaos.parts import assert_no_duplicate_actors
from tests.support.hosts.promises import Promise
from tests.support.mysql.servers import wait_until
from tests.support.nodes.node import Watched

REPLACED_SECONDS = 10
PROBE_REPLACED_SECONDS = 20
"""One poll interval and 2 s of silence, 5 s for a reply, and 5 s for Ray to kill a hung process."""

pytestmark = [pytest.mark.alone, pytest.mark.usefixtures("state_unchanged")]


def pause(victim: Process) -> None:
    assert victim.signal(signal.SIGSTOP)
    assert victim.wait_paused(5)


def test_a_paused_leader_actor_is_killed_and_replaced(watched: Watched) -> None:
    node = watched.node
    victim = node.actor("leader")
    pause(victim)
    promise = Promise(REPLACED_SECONDS)
    wait_until(lambda: node.get("leader-check")[0] == 404, 10)  # its lease has expired
    promise.kept(lambda: not victim.is_alive and node.leads, lambda: node.said)
    node.wait_said(r"supervision +leader did not respond for 5 s and was killed")


@pytest.mark.long
def test_a_paused_topology_actor_is_killed_and_replaced(watched: Watched) -> None:
    node = watched.node
    victim = node.actor("topology")
    pause(victim)
    promise = Promise(REPLACED_SECONDS)

    def is_fresh() -> bool:
        known = node.instances()
        return len(known) == len(watched.topology.servers) and all(
            instance["IsLastCheckValid"] and instance["SecondsSinceLastSeen"]["Int64"] <= 2
            for instance in known.values()
        )

    promise.kept(lambda: not victim.is_alive and is_fresh(), lambda: node.said)
    node.wait_said(r"supervision +topology did not respond for 5 s and was killed")


@pytest.mark.long
def test_a_paused_gateway_is_killed_and_replaced(watched: Watched) -> None:
    node = watched.node
    victim = node.actor("gateway")
    pause(victim)
    promise = Promise(REPLACED_SECONDS)
    promise.kept(lambda: not victim.is_alive and node.answers("all-instances"), lambda: node.said)
    node.wait_said(r"supervision +gateway:head did not respond for 5 s and was killed")


@pytest.mark.long
def test_a_paused_probe_is_replaced_without_delaying_polls_of_other_servers(watched: Watched) -> None:
    node, replica = watched.node, watched.topology.replicas[-1]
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

    promise.kept(is_replaced, lambda: node.instances().get(name, {}).get("SecondsSinceLastSeen"))
    assert not late
    assert_no_duplicate_actors(watched)
