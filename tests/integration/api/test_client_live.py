"""Read-only commands of ``orchestray -c`` on a live node with MySQL. For MariaDB, see test_mariadb_node."""

from __future__ import annotations

import re

from api.cli.client.commands import COMMANDS
from api.cli.client.commands.composed import COMPOSED
from services.sandbox.server import MySQLServer
from tests.support.nodes.live_client import (
    CHANGING_COMMANDS,
    REFUSED_COMMANDS,
    expected_read_outputs,
    read_command_mismatches,
    refusal_mismatches,
)  # fmt: skip
from tests.support.nodes.live_routes import get_bare, run_client, run_client_in_process
from tests.support.nodes.node import WatchedCluster
from tests.support.waiting import wait_until

_RAFT_COMMANDS = ("raft-leader", "raft-health", "raft-leader-hostname", "raft-elect-leader")
_TESTED_ELSEWHERE = {  # in test_routes_recovery_live, test_change_routes, test_retire and registrations
    "retire", "test-replication-login", "revoke-access-tokens", "reconcile-memory-tables",
    "forget", "forget-cluster", "recover", "ack-cluster-recoveries", "ack-all-recoveries",
    "disable-global-recoveries", "enable-global-recoveries", "register-candidate", "locate-gtid-errant",
    "snapshot-topologies", "topology-tags", "tags", "tag-value", "tag", "untag", "untag-all", "tagged",
    "submit-pool-instances",
    "which-heuristic-cluster-pool-instances", "begin-downtime", "end-downtime", "begin-maintenance",
    "end-maintenance", "register-hostname-unresolve", "deregister-hostname-unresolve",
    "operations", "operation", "cancel-operation", "master-pos-wait", "force-master-failover",
    "submit-masters-to-kv-stores", "proxysql-test", "proxysql-servers",
    "cluster-record", "rehearse", "outlook", "explain", "replay", "disable-recoveries", "enable-recoveries",
    # in test_orchestrator_binary
    *(command.names[0] for command in COMPOSED), "recover-lite", "end-deposal", "follow-promotion",
    "regroup-replicas",
    "regroup-replicas-gtid", "relocate-below", "which-cluster-domain", "resolve", "bulk-instances",
    "reset-hostname-resolve-cache", "which-downtimed-instances",
}  # fmt: skip


def test_every_read_only_command_prints_the_actual_state_of_the_servers(
    settled_cluster: WatchedCluster,
) -> None:
    assert read_command_mismatches(settled_cluster) == []


def test_unsupported_commands_are_refused_with_a_message(settled_cluster: WatchedCluster) -> None:
    assert refusal_mismatches(settled_cluster) == []


def test_raft_commands_fail_without_raft(settled_cluster: WatchedCluster) -> None:
    for command in _RAFT_COMMANDS:
        status, lines, stderr = run_client_in_process(settled_cluster, command, "-H", "nobody")
        assert (status, lines) == (1, [])
        assert "not running with raft setup" in stderr


def test_help_lists_every_command_and_each_is_tested(settled_cluster: WatchedCluster) -> None:
    status, lines, _ = run_client(settled_cluster, "help")
    assert status == 0
    names = [name for line in lines if line.startswith('"') for name in re.findall(r'"([^"]+)"', line)]
    assert names[:3] == ["help", "which-api", "api"]
    assert sorted(names[3:]) == sorted(COMMANDS)
    tested = {words[0] for words, _ in expected_read_outputs(settled_cluster)}
    tested |= {*CHANGING_COMMANDS, *REFUSED_COMMANDS, *_RAFT_COMMANDS, *_TESTED_ELSEWHERE}
    assert set(COMMANDS) <= tested


def test_errant_transactions_are_located(settled_cluster: WatchedCluster) -> None:
    """The transactions span two of the leaf's binary logs. Empty ones on the master clean up afterwards."""
    leaf, master = settled_cluster.topology.below[0], settled_cluster.topology.master
    assert run_client_in_process(settled_cluster, "locate-gtid-errant", "-i", str(leaf.key))[0] == 1
    uuid = leaf.variable("server_uuid")
    leaf.execute("SET GLOBAL super_read_only = 0")
    leaf.execute("CREATE DATABASE errant")
    leaf.execute("FLUSH BINARY LOGS")
    leaf.execute("DROP DATABASE errant")
    leaf.execute("SET GLOBAL super_read_only = 1")
    try:
        wait_until(
            lambda: errant_gtids(settled_cluster, leaf) == [f"{uuid}:1-2"],
            30,
            lambda: errant_gtids(settled_cluster, leaf),
        )
        files = [str(row["Log_name"]) for row in leaf.query("SHOW BINARY LOGS")][-2:]
        assert run_client_in_process(settled_cluster, "locate-gtid-errant", "-i", str(leaf.key)) == (
            0,
            files,
            "",
        )
        assert "GTID:errant" in "\n".join(
            run_client_in_process(settled_cluster, "topology", "-i", str(leaf.key))[1]
        )
        assert run_client_in_process(settled_cluster, "api", "-P", "problems")[1] != ["[]"]
    finally:
        for number in (1, 2):
            master.execute(
                f"SET GTID_NEXT = '{uuid}:{number}'", "BEGIN", "COMMIT", "SET GTID_NEXT = 'AUTOMATIC'"
            )
    wait_until(
        lambda: errant_gtids(settled_cluster, leaf) == [""], 30, lambda: errant_gtids(settled_cluster, leaf)
    )


def test_a_snapshot_of_topologies_is_kept_in_the_audit(settled_cluster: WatchedCluster) -> None:
    master = settled_cluster.topology.master
    status, took, _ = run_client_in_process(settled_cluster, "snapshot-topologies")
    assert (status, len(took)) == (0, 1)
    assert took[0].endswith("ms")
    (newest, *_) = get_bare(settled_cluster, f"audit/instance/{master.host}/{master.port}", "[Audit]")
    assert newest["AuditType"] == "snapshot-topologies"
    lines = newest["Message"].split("\n")[1:]
    assert [line.split("[")[0].split()[-1] for line in lines] == [
        line.split("[")[0].split()[-1]
        for line in run_client_in_process(settled_cluster, "topology", "-a", str(master.key))[1]
    ]


def errant_gtids(watched_cluster: WatchedCluster, server: MySQLServer) -> list[str]:
    return run_client_in_process(watched_cluster, "which-gtid-errant", "-i", str(server.key))[1]
