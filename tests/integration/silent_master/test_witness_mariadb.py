"""Witness tests on MariaDB: a hung master is replaced, and a distant master is found alive."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

import pytest

from services.changes.failover.witness_receiver import WitnessVerdict, reconnect, watch
from services.mysql.session import FencedSession
from tests.conftest import MakeTopology
from tests.support.changes.fakes import FakeLease
from tests.support.changes.recovery_harness import RecoveryHarness, login_of
from tests.support.mysql.faulty_ports import Proxy
from tests.support.mysql.server_state import replicates_from
from tests.support.nodes.live_node import live_node

pytestmark = pytest.mark.long


class SlowProxy(Proxy):
    """A proxy that delays each request by 100 ms."""

    async def _requests(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(65536):
            await asyncio.sleep(0.1)
            writer.write(data)


async def test_a_hung_master_is_confirmed_dead_by_a_witness_and_replaced(
    make_mariadb_topology: MakeTopology, tmp_path: Path
) -> None:
    """The IO threads take five seconds to stop: they ask the hung master to kill their dump threads."""
    topology = make_mariadb_topology()
    harness = RecoveryHarness(topology)
    harness.create_table()
    harness.write(1)
    async with live_node(topology, tmp_path) as node:
        topology.master.pause()
        began = time.monotonic()
        await node.until(lambda: node.promoted_to)
        took = time.monotonic() - began
        (promoted,) = node.promoted_to
        await node.until(lambda: not node.coordinator.busy_clusters)
        assert node.messages_containing("testing it through its replicas")
        (recovery,) = await node.recoveries()
        assert recovery.is_successful
        assert recovery.lost_replicas == ()
        topology.master.resume()
        await node.until(lambda: harness.writable() == [harness.server(promoted)])
        for server in topology.replicas:
            if server.key != promoted:
                await node.until(lambda server=server: replicates_from(server, harness.server(promoted)))
        print(f"promoted after {took:.3f} s")


async def test_a_witness_far_from_its_master_finds_it_alive(make_mariadb_topology: MakeTopology) -> None:
    """The IO thread needs a dozen round trips between its login and its first read ("Preparing")."""
    topology = make_mariadb_topology(replicas=1, semi_sync=None)
    (replica,) = topology.replicas
    async with SlowProxy(topology.master.key) as far:
        await asyncio.to_thread(
            replica.execute,
            "STOP SLAVE",
            f"CHANGE MASTER TO MASTER_HOST='{far.key.hostname}', MASTER_PORT={far.key.port}",
            "START SLAVE",
        )
        session = await FencedSession.open(replica.key, login_of(topology), FakeLease())
        try:
            await reconnect(session, 10)
            report = await watch(session, 0.5, was_restarted=True)
            assert report.found is WitnessVerdict.ALIVE, report.text
            assert "logged in" in report.text
            await reconnect(session, 10)
            far.cut()
            report = await watch(session, 0.5, was_restarted=True)
            assert report.found is WitnessVerdict.DEAD, report.text
        finally:
            await session.close()
