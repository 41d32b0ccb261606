"""A node leaves the servers outside its networks alone, and never takes them for dead."""

import time

import pytest

from tests.integration.rewind.crashes import shown
from tests.support.changes.healing import self_healing_cluster
from tests.support.mysql.password_listener import password_listener
from tests.support.nodes.node import orchestray

pytestmark = pytest.mark.long
KEY = "MySQLTopologyAllowedNetworks"


def test_neither_a_replica_nor_a_caller_leads_the_node_to_another_address(server_binary):
    with self_healing_cluster(server_binary) as cluster, password_listener(host="127.0.0.9") as listener:
        master, _, liar = cluster.servers
        liar.options |= {"report-host": listener.key.hostname, "report-port": str(listener.key.port)}
        liar.restart()
        keys = {KEY: ["127.0.0.1"], "AllowCleartextPasswords": True, "DiscoverByShowSlaveHosts": True}
        cluster.start_node(waits=False, InstancePollSeconds=1, **keys)
        cluster.until(lambda: KEY in shown(cluster, master))
        for command in ("discover", "resolve"):
            assert KEY in cluster.client(command, "-i", listener.key).stderr
        report = orchestray("check", "--config", str(cluster.node.config))
        assert report.returncode == 1 and f"problem: {listener.key} is not contacted" in report.stdout
        assert not listener.connections
        assert cluster.node.log_text.count(f"{listener.key}: not contacted") == 1
        cluster.reload(**{KEY: None})
        cluster.until(lambda: cluster.topology.accounts.orchestray.password.encode() in listener.received)


def test_a_master_outside_the_networks_is_not_replaced(server_binary):
    with self_healing_cluster(server_binary, options={"sync-binlog": "1"}) as cluster:
        master = cluster.start_node(InstancePollSeconds=1).wait_settled()
        master.execute("SET GLOBAL read_only = OFF")  # the last step of the setup's plan
        check = "check", "--config", str(cluster.node.config)
        lax, strict = orchestray(*check), orchestray(*check, "--strict")
        assert f"{KEY}: is not set" in lax.stdout
        assert (lax.returncode, strict.returncode) == (0, 1), lax.stdout
        cluster.reload(**{KEY: ["127.0.1.0/24"]})
        cluster.until(lambda: f"{master.key} is not contacted" in shown(cluster, master))
        cluster.until(
            lambda: not master.query("SELECT 1 FROM information_schema.processlist WHERE user = 'orchestray'")
        )
        time.sleep(5)
        assert "DeadMaster" not in cluster.node.log_text and cluster.master() is master
        cluster.reload(**{KEY: ["127.0.0.1"]})
        cluster.until(lambda: shown(cluster, master).startswith("OK"))
        master.kill()
        assert cluster.master() is not master
