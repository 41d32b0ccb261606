"""Servers that lack the recommended settings, and a DBA who follows printed steps on them."""

import re
from contextlib import ExitStack, contextmanager
from dataclasses import replace

from services.sandbox.binaries import find_mariadbd, find_mysqld
from services.sandbox.topology import MySQLTopology, TopologySpec, new_folder
from tests.integration.api.check_command import (
    add_options,
    remove_options,
)
from tests.support.changes.healing import SelfHealingCluster
from tests.support.mysql.servers import Stage
from tests.support.waiting import wait_until

STEP = re.compile(r"^    \d+\. (?:on (.+?): )?(.+)\n((?: {9}.+\n)*)", re.MULTILINE)


@contextmanager
def bare_cluster(version, replicas, grants=("REPLICATION CLIENT",)):
    """Start replication by position, with writable replicas that log no updates, and too few privileges."""
    mysqld = find_mariadbd() if version == "mariadb" else find_mysqld(*[version] * (version != "9"))
    options = {"log-replica-updates" if version == "9" else "log-slave-updates": "OFF"}
    if version == "mariadb":
        options |= {"gtid-strict-mode": "OFF", "binlog-format": "MIXED"}
    else:
        options |= {"gtid-mode": "OFF", "enforce-gtid-consistency": "OFF"}
    if version == "5.7":
        options |= {"master-info-repository": "FILE", "relay-log-info-repository": "FILE"}
    spec = TopologySpec(replicas=replicas, options=options)
    topology = MySQLTopology(mysqld, new_folder("orchestray-bare-"), spec, die_with_parent=True)
    by_position = mysqld.flavour.change_source.replace("POSITION = 1", "POSITION = 0").replace(
        "slave_pos", "no"
    )
    topology.flavour = replace(
        mysqld.flavour,
        change_source=by_position,
        executed="version",
        grants=grants or mysqld.flavour.grants,
        reads=(),
    )
    topology.start()
    try:
        for replica in topology.replicas:
            del replica.options[mysqld.flavour.read_only]
            replica.write_configuration()
            replica.execute("SET GLOBAL read_only = OFF")
        yield topology
    finally:
        topology.stop()


def await_writes(client):
    count = len(client.acknowledged_at)
    wait_until(lambda: len(client.acknowledged_at) > count + 1, 20, "writes hang")


def await_replication(server, client):
    await_writes(client)
    last = max(max(rows) for rows in client.acknowledged.values())
    wait_until(lambda: server.query("SHOW TABLES IN app LIKE 'acknowledged'"), 60)
    wait_until(lambda: server.query(f"SELECT 1 FROM app.acknowledged WHERE id = {last}"), 60)


def execute_step(server, text, lines, client):
    if lines[:1] == ["[mysqld]"]:
        add_options(server, lines)
    elif text.startswith("delete any line"):
        remove_options(server, lines)
    elif text == "restart the server":
        server.stop()
        await_writes(client)
        server.start()
    elif text.startswith("repeat this"):
        wait_until(lambda: server.query(lines[0])[0]["Value"] == text.split()[-1], 30, text)
    elif text.startswith("wait until"):
        await_replication(server, client)
    else:
        server.execute(*lines)


@contextmanager
def ordinary_cluster(server_binary, replicas, **spec):
    """Start asynchronous GTID replication, with a master that starts writable."""
    stage = Stage(server_binary)
    with ExitStack() as cleanup:
        cleanup.callback(stage.clear)
        cluster = SelfHealingCluster(stage.topology(TopologySpec(replicas=replicas, **spec)), cleanup)
        cluster.synchronise()
        yield cluster
