"""When the Topology actor analyses the reports of its probes."""

from __future__ import annotations

import asyncio

import pytest

from actors.topology import known_servers
from actors.topology.known_servers import KnownServers
from services.config import Settings
from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.poll_reports import FullReport
from services.monitoring.store_sync import StoreSync
from services.store.store import Store
from tests.support.waiting import wait_until_async
from tests.unit.actors.findings_harness import MASTER, REPLICA, inventory_with, replica

REFUSED = Observation(key=MASTER, outcome=CheckOutcome.REFUSED)
DISCONNECTED = replica(receiver_state=ThreadState.OTHER, last_io_errno=2003)


class KnownServersHarness:
    """Records in ``analysed`` the state of the replica's IO thread at each analysis."""

    def __init__(self, store, *, is_distant=False):
        master = Observation(key=MASTER, outcome=CheckOutcome.OK, instance=Instance(key=MASTER))
        inventory = inventory_with(master, replica(is_distant=is_distant))
        self.analysed, self._tasks = [], []
        self.servers = KnownServers(
            inventory,
            StoreSync(store, inventory, lambda *_: None),
            Settings,
            event=lambda *_: None,
            spawn=lambda work: self._tasks.append(asyncio.ensure_future(work)),
            analyse=lambda _: self.analysed.append(inventory.instances[REPLICA].receiver_state),
            show=lambda: None,
        )

    async def report(self, observation):
        changes, _ = self.servers.merge([(observation.key, FullReport(1, observation))])
        await self.servers.handle_changes(changes)


@pytest.fixture
async def store(tmp_path):
    opened = await Store.open(tmp_path / "orchestray.db")
    yield opened
    await opened.close()


async def test_a_failure_is_analysed_once_when_the_neighbours_have_reported(store, monkeypatch):
    monkeypatch.setattr(known_servers, "_GATHER_SECONDS", 3600.0)
    harness = KnownServersHarness(store)
    await harness.report(REFUSED)
    await asyncio.sleep(0.01)
    assert harness.analysed == []
    await harness.report(DISCONNECTED)
    assert await wait_until_async(lambda: harness.analysed) == [ThreadState.OTHER]


async def test_a_neighbour_that_does_not_report_is_not_waited_for(store):
    harness = KnownServersHarness(store)
    await harness.report(REFUSED)
    await wait_until_async(lambda: harness.analysed)
    await harness.report(DISCONNECTED)
    assert harness.analysed == [ThreadState.RUNNING, ThreadState.OTHER]


async def test_distant_neighbours_are_not_waited_for(store):
    harness = KnownServersHarness(store, is_distant=True)
    await harness.report(REFUSED)
    assert harness.analysed == [ThreadState.RUNNING]
