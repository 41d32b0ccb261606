"""The repair of a master that is blocked by semi-sync, on real servers."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.integration.repairs.repair_steps import wait_for_recoveries
from tests.support.changes.replica_moves import running_topology
from tests.support.nodes.live_node import live_node

pytestmark = pytest.mark.long


@pytest.fixture(params=["mysql", "mariadb"])
def lossless(request: pytest.FixtureRequest) -> Iterator[MySQLTopology]:
    program = request.getfixturevalue("mysqld" if request.param == "mysql" else "mariadbd")
    with running_topology(program, TopologySpec(replicas=2, semi_sync="lossless")) as topology:
        yield topology


@pytest.mark.essential_cases("mariadb")
async def test_a_master_blocked_by_semi_sync_gets_an_acknowledging_replica(
    lossless: MySQLTopology, tmp_path: Path
) -> None:
    """Semi-sync is enabled on as many replicas as the master waits for, in order of priority."""
    master, (other, preferred) = lossless.master, lossless.replicas
    is_mariadb = lossless.flavour.name == "mariadb"
    name = f"rpl_semi_sync_{'slave' if is_mariadb else 'replica'}_enabled"
    thread = f"{'SLAVE' if is_mariadb else 'REPLICA'} IO_THREAD"
    settings = {
        "RecoverLockedSemiSyncMaster": True,
        "ReasonableLockedSemiSyncMasterSeconds": 1,
        "DetectSemiSyncEnforcedQuery": f"SELECT IF(@@port = {preferred.port}, 2, 1)",
    }
    async with live_node(lossless, tmp_path, **settings) as node:
        for server in lossless.replicas:
            server.execute(f"SET GLOBAL {name} = 0", f"STOP {thread}", f"START {thread}")
        await wait_for_recoveries(node)
        (recovery, *_) = await node.recoveries()
        assert (recovery.is_successful, recovery.successor_key) == (True, master.key), node.messages
        assert (other.variable(name), preferred.variable(name)) == ("0", "1")
        master.execute("CREATE DATABASE is_acknowledged")
