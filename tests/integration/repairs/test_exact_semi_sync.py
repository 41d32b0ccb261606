"""EnforceExactSemiSyncReplicas on real servers: as many replicas acknowledge as the master waits for."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.changes.replica_moves import running_topology
from tests.support.mysql.reusable_topology import in_parallel
from tests.support.nodes.live_node import LiveNode, live_node
from tests.support.waiting import wait_until


@pytest.fixture(params=["mysql", "mariadb"])
def lossless(request: pytest.FixtureRequest) -> Iterator[MySQLTopology]:
    program = request.getfixturevalue("mysqld" if request.param == "mysql" else "mariadbd")
    with running_topology(program, TopologySpec(replicas=3, semi_sync="lossless")) as topology:
        yield topology


class SemiSync:
    """Reads and switches the replicas' semi-sync state, with the variable names of MySQL or MariaDB."""

    def __init__(self, topology: MySQLTopology) -> None:
        self.topology = topology
        is_mariadb = topology.flavour.name == "mariadb"
        self.replica_side = f"rpl_semi_sync_{'slave' if is_mariadb else 'replica'}_enabled"
        self._thread = f"{'SLAVE' if is_mariadb else 'REPLICA'} IO_THREAD"

    def switch(self, server: MySQLServer, *, on: bool) -> None:
        server.execute(
            f"SET GLOBAL {self.replica_side} = {int(on)}", f"STOP {self._thread}", f"START {self._thread}"
        )

    @property
    def clients(self) -> int:
        name = self.topology.flavour.semi_sync_clients
        (row,) = self.topology.master.query(f"SHOW GLOBAL STATUS LIKE '{name}'")
        return int(row["Value"])

    def enabled(self) -> list[bool]:
        """Return whether semi-sync is enabled, for each running replica."""
        running = [server for server in self.topology.replicas if server.is_running]
        return [server.variable(self.replica_side) == "1" for server in running]


async def _wait_for_semi_sync_state(
    node: LiveNode, semi_sync: SemiSync, clients: int, *enabled: bool
) -> None:
    def matches() -> bool:
        return semi_sync.clients == clients and semi_sync.enabled() == list(enabled)

    await node.until(matches, 40)


@pytest.mark.long
async def test_exactly_as_many_replicas_acknowledge_as_the_master_waits_for(
    lossless: MySQLTopology, tmp_path: Path
) -> None:
    """The highest-priority running replica acknowledges. A replica with priority 0 never does."""
    master, (never, second, first) = lossless.master, lossless.replicas
    semi_sync = SemiSync(lossless)
    settings = {
        "EnforceExactSemiSyncReplicas": True,
        "ReasonableLockedSemiSyncMasterSeconds": 1,
        "DetectSemiSyncEnforcedQuery": (
            f"SELECT CASE @@port WHEN {first.port} THEN 2 WHEN {second.port} THEN 1 ELSE 0 END"
        ),
    }
    assert semi_sync.clients == 3
    async with live_node(lossless, tmp_path, **settings) as node:
        await _wait_for_semi_sync_state(node, semi_sync, 1, False, False, True)
        master.execute("CREATE DATABASE a")
        first.kill()
        waiting = asyncio.create_task(
            asyncio.to_thread(master.query, "CREATE DATABASE b", timeout_seconds=60)
        )
        await _wait_for_semi_sync_state(node, semi_sync, 1, False, True)
        await waiting  # it would wait forever without the repair
        first.start()
        await _wait_for_semi_sync_state(node, semi_sync, 1, False, False, True)
        master.execute("CREATE DATABASE c")
        semi_sync.switch(never, on=True)
        await _wait_for_semi_sync_state(node, semi_sync, 1, False, False, True)
        recoveries = await node.recoveries()
        assert {recovery.analysis_entry.analysis for recovery in recoveries} == {
            "MasterWithTooManySemiSyncReplicas",
            "LockedSemiSyncMaster",
        }
        assert {recovery.successor_key for recovery in recoveries if recovery.is_successful} == {master.key}
        await asyncio.sleep(2.5)
        assert len(await node.recoveries()) == len(recoveries), "nothing is left to be done"


@pytest.mark.long
async def test_a_master_that_waits_for_two_gets_the_two_highest_priority_replicas(
    mysqld: object, tmp_path: Path
) -> None:
    """Only MySQL can wait for more than one acknowledgement."""
    with running_topology(mysqld, TopologySpec(replicas=3, semi_sync="lossless")) as topology:  # type: ignore[arg-type]
        semi_sync = SemiSync(topology)
        topology.master.execute("SET GLOBAL rpl_semi_sync_source_wait_for_replica_count = 2")
        in_parallel(lambda server: semi_sync.switch(server, on=False), topology.replicas[:2])
        wait_until(lambda: semi_sync.clients == 1, 20)
        settings = {"EnforceExactSemiSyncReplicas": True, "ReasonableLockedSemiSyncMasterSeconds": 1}
        query = f"SELECT IF(@@port = {topology.replicas[2].port}, 1, 2)"  # enabled, but lowest priority
        async with live_node(topology, tmp_path, DetectSemiSyncEnforcedQuery=query, **settings) as node:
            await _wait_for_semi_sync_state(node, semi_sync, 2, True, True, False)
            topology.master.execute("CREATE DATABASE a")
