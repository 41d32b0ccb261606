"""The plan that ``orchestray check`` prints is followed literally, on bare servers under write load."""

import json

import pytest

from tests.integration.api.bare_clusters import (
    STEP,
    await_replication,
    await_writes,
    bare_cluster,
    execute_step,
)
from tests.integration.api.check_command import (
    check,
    minimal_settings,
    with_password,
)
from tests.support.mysql.writing_client import writing

pytestmark = pytest.mark.long


def follow_plan(report, topology, client):
    """Execute the plan's steps on the servers, and return the keys that it adds to the configuration."""
    servers, keys = {str(server.key): server for server in topology.servers}, {}
    for names, text, block in STEP.findall(report):
        assert "orchestray -c" not in block, "client commands need a running node"
        lines = with_password(topology, [line.strip() for line in block.splitlines()])
        keys |= json.loads(f"{{{''.join(lines)}}}") if "ClusterSettings" in text else {}
        for name in filter(None, names.split(", ")):
            execute_step(servers[name], text, lines, client)
            await_writes(client)
    return keys


@pytest.mark.parametrize(
    ("version", "replicas", "policy"),
    [
        # The tests of `setup` carry out the same plans in more combinations. These check the printed form.
        ("5.7", 1, "from the plan"),
        ("8.0", 2, "declined"),
        ("9", 2, "beforehand"),
        ("mariadb", 2, "from the plan"),
        ("mariadb", 2, "declined"),
    ],
)
def test_following_the_plan_twice_prepares_a_bare_cluster_without_failed_writes(
    version, replicas, policy, tmp_path
):
    with (
        bare_cluster(version, replicas) as topology,
        writing([topology.master], topology.accounts.application) as client,
    ):
        settings = minimal_settings(topology)
        settings |= (
            {"DurabilityPolicy": "lossless", "RejoinPolicy": "rebuild"} if policy == "beforehand" else {}
        )
        options = ["--manual-semi-sync"] if policy == "declined" else []
        for _ in range(2):  # the first plan has only the grants that reveal the replicas
            status, report = check(tmp_path, settings, *options)
            assert status == 1 and "has no replicas" not in report, report
            assert version != "5.7" or "log_replica_updates" not in report
            settings |= follow_plan(report, topology, client)
            for replica in topology.replicas:
                await_replication(replica, client)
        for replica in topology.replicas:  # the settings must survive a restart
            replica.restart()
            await_replication(replica, client)

        assert ("DurabilityPolicy" in settings) is (policy != "declined")
        status, after = check(tmp_path, settings, *options)
        assert "plan:" not in after, report + after
        assert status == 0, after
        assert (version, policy) == ("mariadb", "declined") or "replication account" not in after
        rows = client.acknowledged[topology.master.port][:]
        assert rows == list(range(1, len(rows) + 1)), "a write failed"


@pytest.mark.parametrize("replicas", [1, 2])
@pytest.mark.parametrize("policy", [None, "unmanaged", "lossless"])
def test_restarts_do_not_block_semi_sync_that_was_enabled_with_set_global(replicas, policy, tmp_path):
    with (
        bare_cluster("mariadb", replicas, grants=()) as topology,
        writing([topology.master], topology.accounts.application) as client,
    ):
        for replica in topology.replicas:
            replica.execute("SET GLOBAL rpl_semi_sync_slave_enabled = ON", "STOP SLAVE", "START SLAVE")
        topology.master.execute(
            "SET GLOBAL rpl_semi_sync_master_timeout = 18446744073709551615",
            "SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC",
            "SET GLOBAL rpl_semi_sync_master_enabled = ON",
        )
        settings = minimal_settings(topology, **({"DurabilityPolicy": policy} if policy else {}))

        follow_plan(check(tmp_path, settings)[1], topology, client)

        assert [replica.variable("log_slave_updates") for replica in topology.replicas] == ["1"] * replicas
        assert topology.master.status("Rpl_semi_sync_master_status") == "ON"
