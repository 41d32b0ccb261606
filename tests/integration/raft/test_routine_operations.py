"""Real nodes go through the routine operations in the manual. Failover must work after each."""

import pytest

from services.sandbox.topology import TopologySpec
from tests.support.backends.leader_handover import mysql_settings
from tests.support.nodes.node import orchestray, settings_of
from tests.support.nodes.raft_nodes import RaftNodes
from tests.support.nodes.releases import check_out_last_release
from tests.support.nodes.routine import Routine, member_of, offline_command, raft_command
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def fail_over(routine, topology):
    running = [server for server in topology.servers if server.is_running]
    (master,) = [server for server in running if server.variable("read_only") in ("0", "OFF")]
    running.remove(master)
    routine.leader().wait_settled(master, running, 60)
    master.kill()
    wait_until(
        lambda: any(server.variable("read_only") in ("0", "OFF") for server in running),
        40,
        routine.diagnostics,
    )


def prefer(routine, server):
    path = f"register-candidate/{server.host}/{server.port}/prefer"
    wait_until(lambda: routine.leader().get(path)[0] == 200, 30, routine.diagnostics)  # leaders can change


def wait_preferred(routine, server):
    for node in routine.nodes:
        wait_until(
            lambda node=node: node.instances().get(str(server.key), {}).get("PromotionRule") == "prefer",
            30,
            routine.diagnostics,
        )


def test_members_are_replaced_and_credentials_rotated_without_restarts(mysqld):
    with RaftNodes.configured(mysqld) as raft:
        routine = raft.routine
        routine.use_tls()
        raft.start()
        routine.wait_healthy()
        kept, dead = raft.others(routine.leader())
        routine.replace(routine.leader(), is_dead=False)
        routine.rotate_secret()
        routine.rotate_certificates()
        new = routine.replace(dead, is_dead=True)
        routine.hand_over(new, asked=next(node for node in raft.nodes if not node.leads))
        status = raft_command(kept, "status")
        assert status.returncode == 0, status
        listed = [line.split()[0] for line in status.stdout.splitlines()[1:]]
        assert listed == sorted(map(member_of, raft.nodes)), status.stdout

        raft.kill(new)
        fail_over(routine, raft.topology)
        assert raft_command(kept, "status").returncode == 1
        refused = raft_command(kept, "remove", member_of(kept))
        assert refused.returncode == 1 and f"raft remove {member_of(new)}" in refused.stderr


def test_a_survivor_and_a_backup_each_become_a_new_cluster(mysqld):
    with RaftNodes.started(mysqld, replicas=3) as raft:
        routine, preferred = raft.routine, raft.topology.replicas[2]
        prefer(routine, preferred)
        wait_preferred(routine, preferred)
        survivor, *lost = raft.nodes
        backup = routine.back_up(lost[0])
        assert (
            "stop this node first" in orchestray("raft", "recover", "--config", str(survivor.config)).stderr
        )
        for node in lost:
            raft.kill(node)
        wait_until(lambda: "orchestray raft recover" in str(survivor.get("health")), 30, routine.diagnostics)
        stale = ("backup", str(raft.folder / "stale"), "--config", str(survivor.config))
        assert "is not healthy" in orchestray(*stale).stderr
        assert orchestray(*stale, "--even-if-stale").returncode == 0

        routine.recover(survivor)
        wait_preferred(routine, preferred)
        routine.restore(backup, on=lost[1])
        wait_preferred(routine, preferred)
        routine.wait_healthy()
        raft.kill(lost[1])
        fail_over(routine, raft.topology)
        assert preferred.variable("read_only") == "0"


def test_raft_nodes_of_0_6_0_are_upgraded_and_rolled_back_as_the_manual_says(mysqld, tmp_path):
    release = check_out_last_release(tmp_path)
    with RaftNodes.configured(mysqld, replicas=4) as raft:
        routine, topology = raft.routine, raft.topology
        for node in raft.nodes:
            node.release = release
        raft.start()
        routine.wait_healthy()
        last = routine.leader()
        first, second = raft.others(last)
        wait_until(lambda: raft_command(last, "status").returncode == 0, 30, routine.diagnostics)

        routine.install(first, None)
        offline_command(first, "health")
        wait_until(lambda: "0.6.0 or earlier" in str(first.get("health")), 30, routine.diagnostics)
        assert not first.leads
        fail_over(routine, topology)
        preferred = next(server for server in topology.replicas if server.variable("read_only") == "1")
        prefer(routine, preferred)

        routine.install(second, None)
        offline_command(first, "health", "--ready")
        assert raft.leader() is not last
        fail_over(routine, topology)
        assert preferred.variable("read_only") == "0"

        routine.install(last, None)
        wait_until(lambda: raft_command(last, "status").returncode == 0, 30, routine.diagnostics)
        for node in raft.nodes:
            routine.install(node, release)
        fail_over(routine, topology)
        for node in raft.nodes:
            wait_until(lambda node=node: _successful_recoveries(node) == 3, 30, routine.diagnostics)


def _successful_recoveries(node):
    return sum(entry["IsSuccessful"] for entry in node.api("audit-recovery"))


def test_masters_are_replaced_during_an_upgrade_and_its_rollback_on_a_shared_backend(
    stage, make_node, tmp_path
):
    release = check_out_last_release(tmp_path)
    backend, topology = stage.server(), stage.topology(TopologySpec(replicas=4))
    shared = mysql_settings(backend.port, backend.user, backend.password)
    settings = settings_of(topology.accounts.orchestray, topology.master, **shared)
    routine = Routine([make_node(settings) for _ in range(2)], tmp_path)
    for node in routine.nodes:
        node.release = release
        node.configure(NodeDirectory=str(node.folder / f"n{node.port}"))
        node.start()
    routine.wait_healthy()
    upgraded, old = routine.nodes
    routine.install(upgraded, None)
    routine.install(old, release)  # the other node leads now
    fail_over(routine, topology)
    routine.install(upgraded, release)
    fail_over(routine, topology)
    for node in routine.nodes:
        routine.install(node, None)
    fail_over(routine, topology)


def test_a_backup_moves_the_store_out_of_a_monitored_cluster(stage, make_node, tmp_path):
    topology, elsewhere = stage.topology(TopologySpec(replicas=2)), stage.server()
    master = topology.master
    master.execute("CREATE USER store IDENTIFIED BY 'its password'", "GRANT ALL ON orchestray.* TO store")
    inside = mysql_settings(master.port, "store", "its password")
    node = make_node(settings_of(topology.accounts.orchestray, master, **inside))
    node.configure(NodeDirectory=str(node.folder / "node"))
    node.start().wait_instances(topology.servers)
    wait_until(lambda: "backend of orchestray" in str(node.try_api("health")), 20, lambda: node.get("health"))
    assert "backend of orchestray" in orchestray("check", "--config", str(node.config)).stdout
    _, takeover = node.get(f"graceful-master-takeover-auto/{master.host}/{master.port}")
    assert "backend of orchestray" in takeover["Message"]

    routine = Routine([node], tmp_path)
    backup = routine.back_up(node)
    node.stop()
    node.configure(**mysql_settings(elsewhere.port, elsewhere.user, elsewhere.password))
    offline_command(node, "restore", backup)
    elsewhere.kill()
    node.start().wait_instances(topology.servers)
    wait_until(lambda: "is unreachable" in str(node.get("health")), 20, lambda: node.get("health"))
    assert not node.leads

    elsewhere.start()
    fail_over(routine, topology)
    assert "backend of orchestray" not in str(node.get("health"))
