"""MariaDB failovers through the coordinator, from the analysis to the audit, with a real store."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pymysql
import pytest

from services.changes.failover.deposed import fence_deposed
from services.host.times import utc_now
from services.model.mariadb_gtid import MariadbGtidSet
from services.store.recoveries import RecoveryFilter
from tests.conftest import MakeTopology
from tests.integration.failover.coordinator_node import CoordinatorNode
from tests.support.changes.recovery_harness import RecoveryHarness, login_of
from tests.support.mysql.servers import connect
from tests.support.mysql.writing_client import MasterWriter
from tests.support.waiting import wait_until


@pytest.fixture
async def node(make_mariadb_topology: MakeTopology, tmp_path: Path) -> AsyncIterator[CoordinatorNode]:
    harness = RecoveryHarness(make_mariadb_topology())
    harness.create_table()
    await harness.poll_all()
    async with CoordinatorNode.running(harness, tmp_path) as node:
        yield node


@pytest.mark.essential
async def test_a_killed_master_is_replaced_without_losing_acknowledged_writes(node: CoordinatorNode) -> None:
    harness = node.harness
    writer = MasterWriter(harness.topology)
    writer.start()
    await asyncio.to_thread(wait_until, lambda: len(writer.acknowledged) > 200, 30)
    harness.master.kill()
    await asyncio.to_thread(writer.join, 20)
    acknowledged = set(writer.acknowledged)

    promoted = harness.server(await node.recover())
    assert harness.writable() == [promoted]
    promoted.execute("INSERT INTO app.t VALUES (0)")  # waits for an acknowledgement
    for server in harness.replicas:
        wait_until(
            lambda server=server: 0 in harness.rows(server), describe=lambda server=server: server.log_tail()
        )
        assert acknowledged <= harness.rows(server)
    assert promoted.variable("rpl_semi_sync_master_enabled") == "1"
    (recovery,) = await node.store.recoveries.page(RecoveryFilter(), now=utc_now())
    assert (recovery.is_successful, recovery.successor_key) == (True, promoted.key)
    assert recovery.lost_replicas == ()


async def test_a_deposed_master_is_fenced_at_first_contact_and_the_loss_is_reported(
    node: CoordinatorNode,
) -> None:
    harness, login = node.harness, login_of(node.harness.topology)
    harness.master.kill()
    promoted = harness.server(await node.recover())
    (deposed,) = await node.store.clusters.deposed_masters()
    assert MariadbGtidSet.parse(deposed.executed_gtid_set), "needed to report the loss"
    harness.master.start()
    harness.master.execute("SET GLOBAL rpl_semi_sync_master_enabled = 0", "INSERT INTO app.t VALUES (99)")
    client = connect(harness.master, harness.topology.accounts.application)
    said = await fence_deposed(await harness.poll(harness.master), login, node.lease, node.store)
    assert "it is now read-only" in said
    assert f"it has 1 transaction that {promoted.key} lacks" in said
    assert harness.writable() == [promoted]
    with pytest.raises(pymysql.MySQLError), client.cursor() as cursor:
        cursor.execute("SELECT 1")
    client.close()
    again = await fence_deposed(await harness.poll(harness.master), login, node.lease, node.store)
    assert again == "", "it is reported only once"
    harness.master.execute("SET GLOBAL read_only = 0")
    third = await fence_deposed(await harness.poll(harness.master), login, node.lease, node.store)
    assert "was writable: made read-only again" in third
    assert harness.writable() == [promoted]
