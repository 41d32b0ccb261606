"""Three real nodes that agree by raft, each with its own SQLite file."""

from __future__ import annotations

import re
import shutil
import signal
import sqlite3
import statistics
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from typing import Any

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.integration.api.registrations import check_registrations_reach_all_nodes
from tests.support.folders import short_directory
from tests.support.hosts.promises import Promise, check_speed
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import Node, http_get, key_of, orchestray
from tests.support.nodes.raft_nodes import SECRET, RaftNodes
from tests.support.outside.documented_haproxy import HAProxy
from tests.support.waiting import MARGIN, wait_until

pytestmark = [pytest.mark.alone, pytest.mark.with_ray]

PROPAGATION_SECONDS = 10
RECOVERED_SECONDS = 3.0
ELECTION_SECONDS = 1.5
PROXY_SWITCH_SECONDS = 1.0
"""HAProxy checks every half second which node leads."""


@pytest.fixture
def setup(mysqld: Mysqld) -> Iterator[RaftNodes]:
    stage, folder = Stage(mysqld), short_directory()
    with ExitStack() as cleanup:
        cleanup.callback(shutil.rmtree, folder, ignore_errors=True)
        cleanup.callback(stage.clear)
        topology = stage.topology(TopologySpec(replicas=2, semi_sync="lossless"))
        setup = RaftNodes(folder, topology, cleanup)
        setup.start()
        yield setup


def _common_reply(nodes: list[Node], path: str) -> Any:
    """Wait until all nodes give the same reply, and return it."""

    def same() -> list[Any] | None:
        replies = [node.try_api(path, 5) for node in nodes]
        return replies if replies[0] is not None and all(reply == replies[0] for reply in replies) else None

    return wait_until(same, PROPAGATION_SECONDS, lambda: [node.try_api(path, 5) for node in nodes])[0]


def _cluster(node: Node, server: MySQLServer) -> str:
    known = node.instances().get(str(server.key))
    return str(known["ClusterName"]) if known else ""


def _term(node: Node) -> int:
    """Return the newest term in which the node has logged that it leads, or 0."""
    return max(map(int, re.findall(r"leads with term (\d+)", node.log_text)), default=0)


def _check_all_nodes_report_the_same_leader(setup: RaftNodes) -> None:
    leader = setup.leader()
    address, followers = setup.member(leader), setup.others(leader)
    for node in setup.nodes:
        status = wait_until(
            lambda node=node: (s := node.api("raft-status"))["LeaderURI"] == leader.url and s,
            PROPAGATION_SECONDS,
        )
        assert status == {
            "RaftBind": setup.member(node),
            "RaftAdvertise": setup.member(node),
            "State": "Leader" if node is leader else "Follower",
            "Healthy": True,
            "IsPartOfQuorum": True,
            "Leader": address,
            "LeaderURI": leader.url,
            "Peers": sorted(map(setup.member, setup.nodes)),
        }
        assert node.api("raft-leader") == address
        assert node.api("raft-health") == "healthy"
        health = node.api("health")
        assert health["ActiveNode"]["Hostname"] == address
        wait_until(lambda node=node: len(node.api("health")["AvailableNodes"]) == 3, PROPAGATION_SECONDS)
        assert len(node.actors("probe")) == 3, "every node watches for itself"
    for node in followers:
        assert node.get("leader-check") == (404, "Not leader")
        assert node.get("routed-leader-check") == (200, "OK")
    assert SECRET not in setup.diagnostics()


def _check_changes_reach_all_nodes(setup: RaftNodes) -> None:
    """Check also that a follower forwards a change, and replies as the leader does."""
    leader, preferred = setup.leader(), setup.topology.replicas[1]
    first, second = setup.others(leader)
    path = f"register-candidate/127.0.0.1/{preferred.port}/prefer"
    assert first.get(path) == leader.get(path)
    check_registrations_reach_all_nodes(first, setup.nodes, preferred)
    assert second.get("disable-global-recoveries") == (
        200,
        {"Code": "OK", "Message": "Disabled global recoveries", "Details": "disabled"},
    )
    refused = f"recover/127.0.0.1/{preferred.port}"
    assert first.get(refused) == leader.get(refused)
    assert first.get(refused)[0] == 500
    for node in setup.nodes:
        wait_until(
            lambda node=node: node.instances()[str(preferred.key)]["PromotionRule"] == "prefer",
            PROPAGATION_SECONDS,
        )
        wait_until(lambda node=node: node.api("check-global-recoveries") == "disabled", PROPAGATION_SECONDS)
    leader.api("enable-global-recoveries")
    for node in setup.nodes:
        wait_until(lambda node=node: node.api("check-global-recoveries") == "enabled", PROPAGATION_SECONDS)


def _check_killing_the_leader_and_the_master_together(setup: RaftNodes) -> None:
    """Check that another node leads within 1.5 s, and recovers the master within 3 s."""
    topology, leader = setup.topology, setup.leader()
    preferred = topology.replicas[1]
    left, term = setup.others(leader), _term(leader)
    promise = Promise(RECOVERED_SECONDS)
    began = time.monotonic()
    setup.kill(leader)
    topology.master.kill()
    new_leader = wait_until(lambda: next((node for node in left if node.leads), None), 20, setup.diagnostics)
    election_seconds = time.monotonic() - began
    promise.wait_for(lambda: preferred.variable("read_only") == "0", setup.diagnostics)
    print(f"next acts after {election_seconds:.2f} s, recovered after {promise.elapsed:.2f} s")
    check_speed(election_seconds, ELECTION_SECONDS * 1.2)  # one sample; a long test checks the median
    wait_until(lambda: _term(new_leader) > term, 10, setup.diagnostics)
    new_leader.wait_for_log(rf"promoted {preferred.key} in place of {topology.master.key} ", 30)
    new_leader.wait_settled(preferred, [topology.replicas[0]])
    (recovery,) = _common_reply(left, "audit-recovery")
    assert recovery["IsSuccessful"]
    assert key_of(recovery["SuccessorKey"]) == str(preferred.key)
    assert len(_common_reply(left, f"audit-recovery-steps/{recovery['UID']}")) > 5
    wait_until(
        lambda: _common_reply(left, "audit-failure-detection"), PROPAGATION_SECONDS
    )  # replicated after the recovery
    for node in left:
        wait_until(
            lambda node=node: node.instances()[str(topology.master.key)]["IsDowntimed"], PROPAGATION_SECONDS
        )
        assert node.instances()[str(preferred.key)]["PromotionRule"] == "prefer"
        wait_until(
            lambda node=node: _cluster(node, preferred) == str(preferred.key),
            PROPAGATION_SECONDS,
            setup.diagnostics,
        )


def _check_the_killed_node_catches_up(setup: RaftNodes) -> None:
    (killed,) = [node for node in setup.nodes if node not in setup.running]
    killed.start()
    _assert_same_state_on_all_nodes(setup)
    wait_until(
        lambda: killed.api("raft-status")["LeaderURI"] == setup.leader().url,
        PROPAGATION_SECONDS,
        setup.diagnostics,
    )


def _check_a_node_without_data_catches_up(setup: RaftNodes) -> None:
    lost = setup.others(setup.leader())[0]
    assert lost.stop() == 0
    setup.wipe_disk(lost)
    lost.start()
    _assert_same_state_on_all_nodes(setup)


def _assert_same_state_on_all_nodes(setup: RaftNodes) -> None:
    (recovery,) = _common_reply(setup.nodes, "audit-recovery")
    assert _common_reply(setup.nodes, f"audit-recovery-steps/{recovery['UID']}")
    preferred = setup.topology.replicas[1]
    for node in setup.nodes:
        wait_until(
            lambda node=node: (
                (instance := node.instances().get(str(preferred.key)))
                and instance["PromotionRule"] == "prefer"
            ),
            20,
            setup.diagnostics,
        )
        wait_until(lambda node=node: _cluster(node, preferred) == str(preferred.key), 20, setup.diagnostics)
        wait_until(lambda node=node: node.get("health")[0] == 200, 20, lambda node=node: node.get("health"))


def _check_a_restarted_leader_actor_needs_a_new_term(setup: RaftNodes) -> None:
    leader = setup.leader()
    term = max(map(_term, setup.nodes))
    leader.actor("leader").signal(signal.SIGKILL)
    wait_until(lambda: (now := setup.current_leader) and _term(now) > term, 20, setup.diagnostics)


def _check_yield_and_reelect(setup: RaftNodes) -> None:
    leader = setup.leader()
    successor = setup.others(leader)[0]
    wait_until(lambda: len(leader.api("health")["AvailableNodes"]) == 3, 30, setup.diagnostics)
    leader.api(f"raft-yield/{setup.member(successor)}")
    wait_until(lambda: setup.current_leader is successor, 10, setup.diagnostics)
    wait_until(lambda: _term(successor) > _term(leader), 10, setup.diagnostics)
    wait_until(lambda: leader.get("routed-leader-check")[0] == 200, 10, setup.diagnostics)
    leader.api(f"raft-yield/{setup.member(leader)}")  # a follower forwards the request
    wait_until(lambda: setup.current_leader is leader, 10, setup.diagnostics)
    term = wait_until(lambda: _term(leader) > _term(successor) and _term(leader), 10, setup.diagnostics)
    leader.api("reelect")
    wait_until(lambda: (now := setup.current_leader) and _term(now) > term, 10, setup.diagnostics)
    assert setup.leader().api("raft-snapshot") == "snapshot created"


def _check_a_minority_serves_reads_but_does_not_lead(setup: RaftNodes) -> None:
    last, *killed = sorted(setup.nodes, key=lambda node: not node.leads)
    for node in killed:
        setup.kill(node)
    promise = Promise(2.0)
    promise.wait_for(lambda: not last.leads, setup.diagnostics)
    wait_until(lambda: last.get("raft-health")[0] == 500, 5)
    assert last.api("raft-state") == "Candidate"
    assert "is not reached" in last.get("raft-health")[1]["Message"]
    assert len(last.api("all-instances")) == 3
    status, reply = wait_until(
        lambda: (response := last.get("health"))[0] == 500 and response, 15, setup.diagnostics
    )
    assert "no acting node" in reply["Message"]
    shown = orchestray("-U", f"{last.url}/api", "-c", "clusters")
    assert (shown.returncode, shown.stdout.split()) == (0, last.api("clusters")), shown
    status, reply = last.get("disable-global-recoveries")
    assert (status, reply["Code"]) == (500, "ERROR")
    for node in killed:
        node.launch()
    wait_until(lambda: setup.current_leader, 60, setup.diagnostics)
    for node in killed:
        node.wait_for_log("serving http", 90)


def _check_a_leader_with_a_locked_store_hands_over(setup: RaftNodes) -> None:
    """Lock the leader's SQLite file. The node must report that, step down, and catch up afterwards."""
    leader, replica = setup.leader(), setup.topology.replicas[0]
    others = setup.others(leader)
    with closing(sqlite3.connect(leader.database, isolation_level=None)) as holder:
        holder.execute("BEGIN IMMEDIATE")
        wait_until(lambda: any(node.leads for node in others), 20, setup.diagnostics)
        status, reply = leader.get("health")
        assert status == 500
        assert "locked by another process" in reply["Message"]
        new_leader = next(node for node in others if node.leads)
        new_leader.api(f"register-candidate/127.0.0.1/{replica.port}/prefer_not")
    for node in setup.nodes:
        wait_until(
            lambda node=node: node.instances()[str(replica.key)]["PromotionRule"] == "prefer_not",
            20,
            setup.diagnostics,
        )
        wait_until(lambda node=node: node.get("health")[0] == 200, 20, lambda node=node: node.get("health"))


def _check_a_node_with_a_corrupt_log_reports_it_and_stays_out(setup: RaftNodes) -> None:
    node = setup.others(setup.leader())[0]
    assert node.stop() == 0
    file = node.folder / "raft" / "orchestray-raft.db"
    for part in file.parent.glob("orchestray-raft.db*"):
        part.unlink()
    file.write_bytes(b"this is no database" * 1000)
    node.start()
    # Health also fails for a moment before raft has tried to open its log.
    wait_until(lambda: str(file) in node.get("health")[1]["Message"], 20, setup.diagnostics)
    assert node.api("raft-state") == "Shutdown"
    for path in ("health", "raft-health"):
        status, reply = node.get(path)
        assert status == 500
        assert str(file) in reply["Message"]
        assert "move the file" in reply["Message"]
    assert len(node.api("all-instances")) == 3
    for part in file.parent.glob("orchestray-raft.db*"):
        part.unlink()  # the suggested fix; the node then continues without a restart
    wait_until(lambda: node.try_api("raft-health") == "healthy", 20, setup.diagnostics)
    wait_until(lambda: node.get("health")[0] == 200, 20, lambda: node.get("health"))
    assert node.stop() == 0
    node.start()
    _assert_same_state_on_all_nodes(setup)


@pytest.mark.long
def test_haproxy_follows_the_leader(setup: RaftNodes) -> None:
    """With the documented configuration, changes go through HAProxy before and after the leader's death."""
    leader = setup.leader(60)
    left = setup.others(leader)
    for node in left:
        wait_until(lambda node=node: node.try_api("raft-health") == "healthy", 30, setup.diagnostics)
    servers = {
        f"orc-{number}.example.com:3000": f"127.0.0.1:{node.port}"
        for number, node in enumerate(setup.nodes, 1)
    }
    proxy = HAProxy(setup.nodes[0].folder, "orchestray", "bind :80", servers)
    try:
        url = f"http://127.0.0.1:{proxy.port}/api"

        def token() -> str | None:
            with suppress(OSError):
                status, reply = http_get(f"{url}/health", 2)
                return str(reply["Details"]["Token"]) if status == 200 else None
            return None

        def status_via_proxy(path: str) -> int:
            with suppress(OSError):
                return http_get(f"{url}/{path}", 5 * MARGIN)[0]
            return 0

        first = leader.api("health")["Token"]
        wait_until(lambda: token() == first, 10, lambda: proxy.log_text)
        assert status_via_proxy("disable-global-recoveries") == 200
        setup.kill(leader)
        promise = Promise(ELECTION_SECONDS + PROXY_SWITCH_SECONDS)
        promise.wait_for(
            lambda: status_via_proxy("enable-global-recoveries") == 200,
            lambda: proxy.log_text + setup.diagnostics(),
        )
        print(f"a change through the proxy {promise.elapsed:.2f} s after the leader's death")
        new_leader = setup.leader()
        assert token() == new_leader.api("health")["Token"] != first
    finally:
        proxy.stop()
    leader.start()
    wait_until(lambda: leader.try_api("raft-state") == "Follower", 30, setup.diagnostics)


@pytest.mark.long
def test_a_killed_leader_is_replaced_quickly_ten_times_in_a_row(setup: RaftNodes) -> None:
    """The median time from SIGKILL of the leader's processes to a new leader is at most 1.5 s."""
    took = []
    for _ in range(10):
        leader = setup.leader(60)
        left = setup.others(leader)
        for node in left:
            wait_until(lambda node=node: node.try_api("raft-health") == "healthy", 30, setup.diagnostics)
        began = time.monotonic()
        setup.kill(leader)
        wait_until(lambda left=left: any(node.leads for node in left), 20, setup.diagnostics)
        took.append(time.monotonic() - began)
        leader.start()
        wait_until(lambda node=leader: node.try_api("raft-state") == "Follower", 30, setup.diagnostics)
    print(f"next acts after {', '.join(f'{seconds:.2f}' for seconds in took)} s")
    check_speed(statistics.median(took), ELECTION_SECONDS, lambda: took)


@pytest.mark.essential
def test_three_nodes_agree_and_survive_the_loss_of_the_leader_with_a_master(setup: RaftNodes) -> None:
    _check_all_nodes_report_the_same_leader(setup)
    _check_changes_reach_all_nodes(setup)
    _check_killing_the_leader_and_the_master_together(setup)


@pytest.mark.long
def test_members_recover_from_lost_processes_data_and_majorities(setup: RaftNodes) -> None:
    _check_changes_reach_all_nodes(setup)
    _check_killing_the_leader_and_the_master_together(setup)
    _check_the_killed_node_catches_up(setup)
    _check_a_node_without_data_catches_up(setup)
    _check_a_restarted_leader_actor_needs_a_new_term(setup)
    _check_yield_and_reelect(setup)
    _check_a_minority_serves_reads_but_does_not_lead(setup)
    _check_a_leader_with_a_locked_store_hands_over(setup)
    _check_a_node_with_a_corrupt_log_reports_it_and_stays_out(setup)
