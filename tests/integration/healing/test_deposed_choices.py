"""The options that docs/operate/rejoin.md offers for a deposed master with errant transactions.

Afterwards the old master must be able to replicate, and the new master never receives the errant rows.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from services.changes.errors import ChangeRefusedError
from services.planning.operations.request import OperationRequest
from services.sandbox.server import MySQLServer
from tests.conftest import MakeTopology
from tests.integration.healing.rejoin_steps import fail_over, rejoin_settings
from tests.support.changes.recovery_harness import RecoveryHarness
from tests.support.mysql.server_state import replicates_from
from tests.support.nodes.live_node import LiveNode, live_node

pytestmark = pytest.mark.long


async def _resolve_errant_gtids(name: str, node: LiveNode, old: MySQLServer) -> None:
    request = OperationRequest(name=name, key=old.key, by="ann")
    assert await node.deposed.handles_request(request)
    before = old.variable("gtid_executed")
    shown = await node.deposed.rejoin(request, node.lease, dry_run=True)
    assert f"remain on {old.key}" in shown.plan.notes[0]
    assert old.variable("gtid_executed") == before
    with pytest.raises(ChangeRefusedError, match="has 1 transaction"):
        await node.deposed.rejoin(OperationRequest(name="rejoin", key=old.key), node.lease)
    await node.deposed.rejoin(request, node.lease)


async def fail_over_and_diverge(harness: RecoveryHarness, folder: Path) -> MySQLServer:
    """Fail over, restart the old master unfenced, and insert errant row 666 there. Return the new master."""
    harness.create_table()
    harness.write(1)
    async with live_node(harness.topology, folder, **rejoin_settings(harness, "none")) as node:
        new = await fail_over(node, harness)
    await asyncio.to_thread(harness.master.start)
    harness.master.execute("INSERT INTO app.t VALUES (666)")
    return new


@pytest.mark.parametrize("choice", ["gtid-errant-inject-empty", "gtid-errant-reset-master"])
async def test_the_old_master_rejoins_after_its_errant_gtids_are_injected_or_reset(
    choice: str, make_topology: MakeTopology, tmp_path: Path
) -> None:
    harness = RecoveryHarness(make_topology(replicas=2, semi_sync=None))
    old, new = harness.master, await fail_over_and_diverge(harness, tmp_path)
    async with live_node(harness.topology, tmp_path, **rejoin_settings(harness, "none")) as node:
        await node.until(lambda: old.variable("super_read_only") == "1")
        await _resolve_errant_gtids(choice, node, old)
        await node.until(lambda: node.seen(old.key).is_last_check_valid)
        await node.deposed.rejoin(OperationRequest(name="rejoin", key=old.key), node.lease)
        new.execute("INSERT INTO app.t VALUES (2)")
        await node.until(lambda: harness.rows(old) == {1, 2, 666})
        assert harness.rows(new) == {1, 2}
        assert replicates_from(old, new)
        assert harness.writable() == [new]
        await node.until(lambda: node.messages_containing("it is no longer deposed"))
