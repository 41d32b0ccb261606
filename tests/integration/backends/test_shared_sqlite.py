"""Two nodes on one SQLite file: one leads, both show the same state, and the standby can take over."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.integration.api.registrations import check_registrations_reach_all_nodes
from tests.support.folders import short_directory
from tests.support.hosts.promises import Promise
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import Node, key_of, orchestray, settings_of
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.with_ray]

LEASE_SECONDS = 3.0
PROPAGATION_SECONDS = 20
"""A node reads the other node's registrations from the store every 5 s. The rest is for a busy machine."""
TAKEOVER_SECONDS = 1.1 * LEASE_SECONDS + 1
"""The lease with a margin for clock drift, plus time for the polls (four a second) and the notification."""


@dataclass
class NodePair:
    topology: MySQLTopology
    leader: Node
    standby: Node


@pytest.fixture
def pair(mysqld: Mysqld) -> Iterator[NodePair]:
    stage, folder = Stage(mysqld), short_directory()
    with ExitStack() as cleanup:
        cleanup.callback(shutil.rmtree, folder, ignore_errors=True)
        cleanup.callback(stage.clear)
        topology = stage.topology(TopologySpec(replicas=2, semi_sync="lossless"))
        account = topology.accounts.orchestray
        nodes = [Node(folder, settings_of(account, topology.master)), Node(folder, settings_of(account))]
        for node in nodes:
            cleanup.callback(node.destroy)
            node.start()
            node.wait_instances(topology.servers)
        leader, standby = sorted(nodes, key=lambda node: not node.leads)
        yield NodePair(topology, leader, standby)


def _check_exactly_one_node_leads(pair: NodePair) -> None:
    assert pair.leader.get("leader-check") == (200, "OK")
    assert pair.standby.get("leader-check") == (404, "Not leader")
    assert pair.standby.get("leader-check/503") == (503, "Not leader")
    for no_body in (204, 304):
        assert pair.standby.get(f"leader-check/{no_body}") == (no_body, "")
    ours, theirs = (node.api("health") for node in (pair.leader, pair.standby))
    assert (ours["IsActiveNode"], theirs["IsActiveNode"]) == (True, False)
    assert ours["Healthy"]
    assert theirs["Healthy"]
    assert theirs["ActiveNode"]["Hostname"] == ours["ActiveNode"]["Hostname"] != ""


def _check_both_nodes_show_the_topology(pair: NodePair) -> None:
    """Check that the second node, which has no seeds, learns the servers from the store and polls them
    itself.
    """
    cluster = str(pair.topology.master.key)
    for node in (pair.leader, pair.standby):
        node.wait_settled(pair.topology.master, pair.topology.replicas)
        assert node.api("clusters") == [cluster]
        assert len(node.actors("probe")) == 3
    texts = [node.api(f"topology/{cluster}") for node in (pair.leader, pair.standby)]
    assert texts[0] == texts[1]


def _check_registrations_reach_the_standby(pair: NodePair) -> None:
    replica = pair.topology.replicas[1]
    pair.leader.api(f"register-candidate/127.0.0.1/{replica.port}/prefer")
    name = str(replica.key)
    wait_until(lambda: pair.standby.instances()[name]["PromotionRule"] == "prefer", PROPAGATION_SECONDS)
    check_registrations_reach_all_nodes(pair.leader, (pair.leader, pair.standby), replica)
    pair.leader.api("disable-global-recoveries")
    wait_until(lambda: pair.standby.api("check-global-recoveries") == "disabled", PROPAGATION_SECONDS)
    pair.leader.api("enable-global-recoveries")
    wait_until(lambda: pair.standby.api("check-global-recoveries") == "enabled", PROPAGATION_SECONDS)


def _check_both_nodes_are_listed_as_available(pair: NodePair) -> None:
    """Check also that both nodes report the same details of the leader."""
    both = (pair.leader, pair.standby)

    def tokens(node: Node) -> set[str]:
        return {entry["Token"] for entry in node.api("health")["AvailableNodes"]}

    wanted = {node.api("health")["Token"] for node in both}
    assert len(wanted) == 2
    for node in both:
        wait_until(lambda node=node: tokens(node) == wanted, 10, lambda node=node: node.get("health"))
    leader, seen = (node.api("health")["ActiveNode"] for node in both)
    for name in ("Hostname", "Token", "AppVersion", "DBBackend"):
        assert seen[name] == leader[name] != ""


def _check_changes_through(pair: NodePair, node_asked: Node) -> None:
    """Check that ``node_asked`` replies as if it were the leader, and shows each change immediately."""
    master, replica = pair.topology.master, pair.topology.replicas[0]
    for rule in ("must_not", "neutral"):
        status, reply = node_asked.get(f"register-candidate/127.0.0.1/{replica.port}/{rule}")
        assert (status, reply["Code"]) == (200, "OK")
        assert key_of(reply["Details"]) == str(replica.key)
        assert node_asked.instances()[str(replica.key)]["PromotionRule"] == rule
    for word in ("disable", "enable"):
        assert node_asked.api(f"{word}-global-recoveries") == f"{word}d"
        for node in (pair.leader, pair.standby):
            wait_until(
                lambda node=node, word=word: node.api("check-global-recoveries") == f"{word}d",
                PROPAGATION_SECONDS,
            )
    assert node_asked.api("ack-all-recoveries?comment=x%20y") == "x y"
    assert key_of(node_asked.api(f"discover/127.0.0.1/{master.port}")["Key"]) == str(master.key)
    status, reply = node_asked.get(f"recover/127.0.0.1/{master.port}")
    assert status == 500
    assert f"nothing is wrong with {master.key}" in reply["Message"]
    assert key_of(reply["Details"]) == str(master.key)
    assert node_asked.get(f"register-candidate/127.0.0.1/{replica.port}/must")[0] == 500


def _check_both_nodes_route_to_the_leader(pair: NodePair) -> None:
    for node in (pair.leader, pair.standby):
        assert node.get("routed-leader-check") == (200, "OK")


def _check_the_client_finds_the_leader(pair: NodePair) -> None:
    for order in ([pair.standby, pair.leader], [pair.leader, pair.standby]):
        done = orchestray("-c", "which-api", "-U", " ".join(f"{node.url}/api" for node in order))
        assert done.stdout.strip() == f"{pair.leader.url}/api", done


def _check_both_nodes_forget_a_server(pair: NodePair) -> None:
    """Check also that both nodes list the server again after it is rediscovered."""
    replica = pair.topology.replicas[0]
    for node in (pair.leader, pair.standby):  # prevent rediscovery during the check
        node.configure(DiscoveryIgnoreReplicaHostnameFilters=[f":{replica.port}"])
    pair.leader.api("reload-configuration")
    pair.standby.api("reload-configuration")
    pair.standby.api(f"forget/127.0.0.1/{replica.port}")  # the standby forwards it to the leader
    for node in (pair.leader, pair.standby):
        wait_until(lambda node=node: str(replica.key) not in node.instances(), PROPAGATION_SECONDS)
        wait_until(lambda node=node: len(node.actors("probe")) == 2, PROPAGATION_SECONDS)
        node.configure(DiscoveryIgnoreReplicaHostnameFilters=None)
        node.api("reload-configuration")
    pair.leader.api(f"discover/127.0.0.1/{replica.port}")
    for node in (pair.leader, pair.standby):
        node.wait_instances(pair.topology.servers)


def _check_grab_election(pair: NodePair) -> None:
    """Check that the standby can take the leadership, which the leader gives up first."""
    leader, standby = pair.leader, pair.standby
    for node, loser in ((standby, leader), (leader, standby)):
        assert node.get("grab-election")[0] == 200
        wait_until(lambda node=node, loser=loser: node.leads and not loser.leads, 10)


def _newest_term(node: Node, *, than: Node) -> int | None:
    """Return the newest term that ``node`` has logged, or None unless it is newer than that of ``than``."""
    own, others = (
        max(map(int, re.findall(r"leads with term (\d+)", each_node.log_text)), default=0)
        for each_node in (node, than)
    )
    return own if own > others else None


@pytest.mark.essential
def test_the_standby_takes_over_and_recovers_a_dead_master(pair: NodePair) -> None:
    """All processes of the leader are killed, and then the master. The standby recovers it exactly once."""
    leader, standby, topology = pair.leader, pair.standby, pair.topology
    term = wait_until(lambda: _newest_term(leader, than=standby), 10)
    preferred = topology.replicas[1]
    leader.api(f"register-candidate/127.0.0.1/{preferred.port}/prefer")
    wait_until(
        lambda: standby.instances()[str(preferred.key)]["PromotionRule"] == "prefer", PROPAGATION_SECONDS
    )
    leader.tracker.kill_all()
    promise = Promise(TAKEOVER_SECONDS)
    topology.master.kill()
    promise.wait_for(lambda: standby.leads, lambda: standby.log_text)
    standby.wait_for_log(rf"leads with term {term + 1}\n")
    standby.wait_for_log(rf"promoted {preferred.key} in place of {topology.master.key} ", 30)
    wait_until(lambda: standby.api("audit-recovery")[0]["IsSuccessful"], 20, lambda: standby.log_text)
    (recovery,) = standby.api("audit-recovery")
    assert recovery["IsSuccessful"]
    assert key_of(recovery["SuccessorKey"]) == str(preferred.key)
    standby.wait_settled(preferred, [topology.replicas[0]])


def test_both_nodes_serve_the_same_state_and_can_swap_leadership(pair: NodePair) -> None:
    _check_exactly_one_node_leads(pair)
    _check_both_nodes_show_the_topology(pair)
    _check_registrations_reach_the_standby(pair)
    _check_both_nodes_are_listed_as_available(pair)
    _check_changes_through(pair, pair.leader)
    _check_changes_through(pair, pair.standby)
    _check_both_nodes_route_to_the_leader(pair)
    _check_the_client_finds_the_leader(pair)
    _check_both_nodes_forget_a_server(pair)
    _check_grab_election(pair)
