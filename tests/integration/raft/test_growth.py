"""A single node grows to three, and nodes notice that their settings differ."""

import secrets
import sqlite3
from contextlib import closing

import pytest

from tests.support.nodes.node import orchestray
from tests.support.nodes.raft_nodes import RaftNodes
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.alone]
_ROWS = 1500


def count_rows(node):
    with closing(sqlite3.connect(node.database)) as store:
        return store.execute("SELECT COUNT(*) FROM attributes WHERE name = 'noise'").fetchone()[0]


@pytest.mark.parametrize("number", [0, 2])
def test_a_single_node_keeps_all_its_data_whichever_member_is_elected(mariadbd, number):
    """The rows do not compress, so they fill several commands."""
    with RaftNodes.configured(mariadbd, replicas=1) as nodes:
        single, master = nodes.nodes[number], nodes.topology.master.key
        single.configure(RaftEnabled=False)
        single.start().wait_instances(nodes.topology.servers)
        assert (
            orchestray("-c", "tag", "-i", str(master), "--tag", "kept=yes", "-U", single.url).returncode == 0
        )
        single.stop()
        with closing(sqlite3.connect(single.database)) as store, store:
            rows = ((f"host-{row}", secrets.token_hex(1000)) for row in range(_ROWS))
            store.executemany("INSERT INTO attributes VALUES (?, 'noise', ?, '2027-01-01T00:00:00Z')", rows)
        single.configure(RaftEnabled=True)

        nodes.start()

        wait_until(lambda: all(count_rows(node) == _ROWS for node in nodes.nodes), 20, nodes.diagnostics)
        for node in nodes.nodes:
            assert "kept=yes" in orchestray("-c", "tags", "-i", str(master), "-U", node.url).stdout


def test_every_node_warns_while_the_settings_for_a_cluster_differ(mariadbd):
    def shown(node):
        return orchestray("show", "-U", node.url).stdout

    with RaftNodes.started(mariadbd, replicas=1) as nodes:
        odd = nodes.nodes[1]
        odd.configure(ClusterSettings={"alias=shop": {"RecoveryPeriodBlockSeconds": 5}})
        odd.api("reload-configuration")
        named = "ClusterSettings of alias=shop"
        wait_until(lambda: all(named in shown(node) for node in nodes.nodes), 15, lambda: shown(odd))
        odd.configure(ClusterSettings=None)
        odd.api("reload-configuration")
        wait_until(lambda: not any("differ" in shown(node) for node in nodes.nodes), 15, lambda: shown(odd))
