"""The responders of ``scripts/bench fleet`` look like the clusters that they simulate."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager

import pytest

from scripts.benchmarks.responders.counts import count_work
from scripts.benchmarks.responders.fleet import Fleet
from scripts.benchmarks.responders.members import Identity
from scripts.benchmarks.responders.templates import start_templates
from services.model.channel import ThreadState
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Login
from services.mysql.errors import ConnectError, StatementError
from services.mysql.polling.poll import PolledServer
from services.sandbox.accounts import Accounts
from services.sandbox.binaries import Mysqld
from tests.support.folders import short_directory


@pytest.fixture
def fleet(mariadbd: Mysqld) -> Iterator[Fleet]:
    folder = short_directory()
    topology, templates = start_templates(mariadbd, folder / "t", Accounts.random())
    try:
        with Fleet(templates, 10, 5, 1) as started:
            yield started
    finally:
        topology.stop()
        shutil.rmtree(folder, ignore_errors=True)


@asynccontextmanager
async def connected(fleet: Fleet, server: Identity) -> AsyncIterator[PolledServer]:
    login = Login(fleet.account.user, fleet.account.password)
    polled = await PolledServer.connect(InstanceKey(server.host, server.port), login, timeout=20)
    yield polled
    await polled.connection.close()


async def poll(fleet: Fleet, server: Identity) -> Instance:
    async with connected(fleet, server) as polled:
        return await polled.poll(timeout=20)


def keys(servers: list[Identity]) -> list[InstanceKey]:
    return sorted(InstanceKey(server.host, server.port) for server in servers)


@pytest.mark.long
async def test_each_responder_is_polled_as_a_server_of_its_own_cluster(fleet: Fleet) -> None:
    for cluster in fleet.clusters:
        master = await poll(fleet, cluster.master)
        assert list(master.replicas) == keys(list(cluster.replicas))
        assert (master.server_id, master.reported_host) == (cluster.master.server_id, cluster.master.host)
        assert not master.read_only
        replica = await poll(fleet, cluster.replicas[1])
        assert [replica.master_key] == keys([cluster.master])
        assert replica.receiver_state is replica.applier_state is ThreadState.RUNNING
        assert f"0-{cluster.master.server_id}-" in replica.gtid_slave_pos
    assert str(fleet.clusters[0].master) not in fleet.unpolled()
    assert str(fleet.clusters[0].replicas[2]) in fleet.unpolled()


@pytest.mark.long
async def test_responders_refuse_statements_that_change_a_server(fleet: Fleet) -> None:
    async with connected(fleet, fleet.clusters[0].master) as server:
        for statement in ("SET GLOBAL read_only = 1", "SELECT 1; STOP SLAVE", "SELECT GET_LOCK('a', 0)"):
            with pytest.raises(StatementError, match="responder of scripts/bench fleet"):
                await server.connection.query(statement, timeout=20)
        rows = await server.connection.query("SELECT 'STOP; SLAVE' AS a", timeout=20)
    assert rows == [[{"a": "STOP; SLAVE"}]]


@pytest.mark.long
async def test_dead_responders_refuse_hang_or_drop_connections(fleet: Fleet) -> None:
    deaths = fleet.die(0.5)
    found = {}
    for name, death in deaths.items():
        login = Login(fleet.account.user, fleet.account.password)
        with pytest.raises(ConnectError) as raised:
            await Connection.open(InstanceKey.parse(name), login, timeout=0.5)
        found[death] = raised.value.outcome
    assert found == {
        "refuses": CheckOutcome.REFUSED,
        "hangs": CheckOutcome.SILENT,
        "drops": CheckOutcome.UNREACHABLE,
    }


async def test_busy_but_healthy_servers_cause_no_full_report_and_no_analysis(fleet: Fleet) -> None:
    counts = await count_work(fleet, 150)  # long enough for each binary log to rotate
    assert (counts["polls"], counts["full reports"], counts["cluster analyses"]) == (1500, 0, 0)
    assert counts["parsed replies"] <= 10, "each MariaDB server shows another oldest log once"
    assert 0 < counts["bytes to Topology"] / counts["polls"] < 500
