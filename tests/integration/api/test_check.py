"""``orchestray check`` on real servers: its advice is followed literally until it finds no problem."""

from __future__ import annotations

import json
import re

import pytest

from services.host.ports import free_port
from services.sandbox.topology import TopologySpec
from tests.integration.api.check_command import check
from tests.support.nodes.node import settings_of
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.mark.parametrize("flavour", ["stage", "mariadb_stage"])
def test_following_the_advice_of_check_makes_a_cluster_lossless(request, flavour: str, tmp_path) -> None:
    topology = request.getfixturevalue(flavour).topology(TopologySpec(replicas=2))
    account, (stopped, other) = topology.accounts.orchestray, topology.replicas
    servers = {str(server.key): server for server in topology.servers}
    stopped.execute("STOP REPLICA")
    grants = other.query(
        f"SELECT CONCAT('`', user, '`@`', host, '`') AS a FROM mysql.user WHERE user = '{account.user}'"
    )
    read_only = topology.flavour.read_only.replace("-", "_")
    other.execute(
        f"SET GLOBAL {read_only} = 0",
        "SET sql_log_bin = 0",
        f"REVOKE RELOAD ON *.* FROM {grants[0]['a']}",
        f"SET GLOBAL {read_only} = 1",
    )
    settings = settings_of(account, stopped, other, DetectClusterAliasQuery="SELECT 'orders'")

    status, text = check(tmp_path, {**settings, "RecoverMasterClusterFilters": []})
    assert status == 1
    assert f"orders ({topology.master.key}), 3 servers" in text
    was_stopped = f"replication on {stopped.key} was stopped"
    for gap in ("RecoverMasterClusterFilters", was_stopped, "GRANT RELOAD", "can lose acknowledged"):
        assert gap in text
    assert account.password not in text
    managed = check(tmp_path, {**settings, "DurabilityPolicy": "lossless"})[1]
    assert "sync_relay_log" not in text + managed and "starts writable" in managed
    assert ("cannot read the replication account" in text) is (flavour == "mariadb_stage")

    def follow_advice() -> dict | None:
        status, text = check(tmp_path, settings, "--json")
        (cluster,) = json.loads(text)["Clusters"]
        for fix in (fix for problem in cluster["Problems"] for fix in problem["Fixes"]):
            if found := re.fullmatch(r"on ([\d.:]+)(?:, [^:]+)?: (.+);", fix):
                servers[found[1]].execute(*found[2].split("; "))
        for step in cluster["Plan"]:
            if step["Lines"] in (["START REPLICA"], ["START SLAVE"]):  # its fix would need a node
                for name in step["Servers"]:
                    servers[name].execute(*step["Lines"])
        return None if status else cluster

    assert "lossless" in wait_until(follow_advice, 60, lambda: check(tmp_path, settings)[1])["Summary"]


def test_configuration_and_connection_errors_name_their_cause(tmp_path) -> None:
    login = {"MySQLTopologyUser": "u", "MySQLTopologyPassword": "p"}
    for settings, arguments, expected in (
        ({"InstancePollSeconds": "soon"}, (), "InstancePollSeconds"),
        (login, (), '"DiscoverySeeds"'),
        (login, (f"127.0.0.1:{free_port()}",), "is unreachable: connection refused"),
    ):
        status, text = check(tmp_path, settings, *arguments)
        assert (status, expected in text) == (1, True), text


def test_a_grant_takes_effect_without_a_restart_of_the_node(stage, make_node) -> None:
    topology = stage.topology(TopologySpec(replicas=1))
    master, account = topology.master, topology.accounts.orchestray
    (host,) = (
        row["h"] for row in master.query(f"SELECT host AS h FROM mysql.user WHERE user = '{account.user}'")
    )
    master.execute(f"REVOKE RELOAD ON *.* FROM '{account.user}'@'{host}'")
    node = make_node(settings_of(account, master)).start()
    master.execute(node.wait_for_log(r"GRANT RELOAD ON \*\.\* TO `[^`]+`@`[^`]+`", 30)[0])
    node.wait_for_log(f"{master.key}: the account now has all required privileges", 30)


def test_check_names_a_read_only_master_and_the_keys_that_mariadb_needs_to_heal(
    mariadb_stage, tmp_path
) -> None:
    topology = mariadb_stage.topology(TopologySpec(replicas=1))
    topology.master.execute("SET GLOBAL read_only = ON")
    settings = settings_of(topology.accounts.orchestray, topology.master, RejoinPolicy="rebuild")
    notes = ("is the master and is read-only", "Rejoins will be refused", "this version has no CLONE")
    text = check(tmp_path, settings)[1]
    assert [note for note in notes if note not in text] == []
    topology.master.execute("SET GLOBAL read_only = OFF")
    text = check(
        tmp_path, settings | {"ReplicationCredentialsQuery": "SELECT 'u', 'p'", "RebuildProcesses": ["true"]}
    )[1]
    assert [note for note in notes if note in text] == []
