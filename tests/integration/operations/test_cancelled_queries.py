"""Takeovers with an idle connection that has received a KILL QUERY, which MariaDB shows as killed."""

import asyncio

import pymysql
import pytest

from services.changes.errors import ChangeRefusedError
from services.mysql.clients.active_clients import list_connections
from services.planning.operations.takeover import END_TRANSACTIONS
from tests.support.changes.operation_runner import operation_runner
from tests.support.changes.recovery_harness import login_of
from tests.support.mysql.servers import connect

pytestmark = pytest.mark.long

TAKEOVER = "graceful-master-takeover-auto"


async def test_its_old_transaction_is_reported_as_open_and_can_be_ended(
    make_each_topology, tmp_path, monkeypatch
):
    monkeypatch.setattr("services.changes.steps.blocking_sessions._TRANSACTION_SECONDS", 1)
    topology = make_each_topology(replicas=1, semi_sync="lossless")
    old, new = topology.servers
    old.execute("CREATE TABLE app.cancelled (id INT PRIMARY KEY)")
    async with operation_runner(topology, tmp_path) as run:
        with connect(old, topology.accounts.application) as link:
            link.query("BEGIN")
            link.query("INSERT INTO app.cancelled VALUES (1)")
            old.execute(f"KILL QUERY {link.thread_id()}")
            await asyncio.sleep(2)
            with pytest.raises(ChangeRefusedError, match="has had a write transaction open"):
                await run(TAKEOVER, old, new.key)
            assert not (await run(TAKEOVER, old, new.key, argument=END_TRANSACTIONS)).error
            with pytest.raises(pymysql.OperationalError, match=r"2006|2013"):
                link.query("COMMIT")
    assert not new.query("SELECT * FROM app.cancelled")


async def test_it_counts_as_a_remaining_connection(make_each_topology):
    topology = make_each_topology(replicas=1)
    master = topology.master
    with connect(master, topology.accounts.application) as link:
        master.execute(f"KILL QUERY {link.thread_id()}")
        assert link.thread_id() in await list_connections(master.key, login_of(topology))
