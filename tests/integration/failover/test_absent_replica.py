"""Failovers by a real node, with a replica that hangs before or during the failover."""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest

from services.changes.stale_dump_threads import StaleDumpThreads
from services.config import Settings
from services.config.values import Secret
from services.model.instance import CheckOutcome
from services.mysql.dialect import dialect_for
from tests.support.changes.fakes import FakeLease
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.nodes.node import key_of, settings_of
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def test_a_hung_replica_of_an_idle_master_stops_blocking_failover_even_after_a_node_restart(
    make_node, make_each_topology
):
    """The replica's dump thread stays on the master, as it would after the loss of the replica's host."""
    topology = make_each_topology()
    node = make_node(
        settings_of(topology.accounts.orchestray, topology.master, AbsentReplicaSeconds=2)
    ).start()
    node.wait_settled(topology.master, topology.replicas, 90)
    hung, *others = topology.replicas
    hung.pause()
    node.wait_for_log("killed its dump thread", 30)
    node.wait_for_log(f"{hung.key} .* no longer blocks failover", 30)
    node.stop()
    topology.master.kill()
    node.start()
    node.wait_for_log(f"promoted .* lost: {hung.key}", 60)
    (promoted,) = (replica for replica in others if replica.variable("read_only") == "0")
    promoted.execute("CREATE DATABASE committed")


@pytest.mark.parametrize(
    ("outcome", "is_kept"), [(CheckOutcome.REFUSED, True), (CheckOutcome.STALLED, False)]
)
async def test_a_replica_that_has_returned_since_its_last_poll_keeps_its_dump_thread(
    make_each_topology, outcome, is_kept
):
    topology, events = make_each_topology(replicas=1), []
    master, account = topology.master, topology.accounts.orchestray
    settings = Settings(MySQLTopologyUser=account.user, MySQLTopologyPassword=Secret(account.password))
    absent = [replace(await RecoveryHarness(topology).poll(topology.replicas[0]), last_check_outcome=outcome)]
    cluster = SimpleNamespace(master_key=master.key, id="shop", name="shop")
    locks = SimpleNamespace(hold=lambda *_: nullcontext())
    dumps = "SELECT id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'"
    before = wait_until(lambda: master.query(dumps))

    threads = StaleDumpThreads(lambda: settings, locks, lambda *event: events.append(event))
    await threads._kill(SimpleNamespace(cluster=cluster, replicas_of=lambda _: absent), absent, FakeLease())

    assert (master.query(dumps) == before, not events) == (is_kept, is_kept), events


def test_hooks_and_the_api_do_not_wait_for_a_replica_that_cannot_connect(
    make_node, make_each_topology, tmp_path
):
    topology = make_each_topology(replicas=2, semi_sync=None)
    chosen, slow = topology.replicas
    ran, user = tmp_path / "ran", topology.accounts.replication.user
    lock = "SET sql_log_bin = 0", f"ALTER USER '{user}'@'%' ACCOUNT LOCK"
    chosen.execute("SET GLOBAL read_only = 0", *lock, dialect_for(chosen.variable("version")).set_read_only)
    hooks = {"PostMasterFailoverProcesses": [f"echo {{successorPort}} >>{ran}"]}
    node = make_node(settings_of(topology.accounts.orchestray, topology.master, **hooks)).start()
    node.wait_settled(topology.master, topology.replicas, 90)
    node.api(f"register-candidate/{slow.host}/{slow.port}/must_not")
    topology.master.kill()
    wait_until(ran.exists, 30, lambda: node.log_text)
    wait_until(lambda: key_of(node.api(f"master/{slow.key}")["Key"]) == str(chosen.key))
    assert not node.api("audit-recovery")[0]["RecoveryEndTimestamp"]
    node.wait_for_log(f"promoted .* lost: {slow.key}", 30)
    assert ran.read_text().split() == [str(chosen.port)]
