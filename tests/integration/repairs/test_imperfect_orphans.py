"""A dead intermediate master with filters, or with a replica whose SQL thread is stopped."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.conftest import MakeTopology
from tests.integration.repairs.repair_steps import SETTINGS, source_names, wait_for_recoveries
from tests.support.changes.replica_moves import Moves
from tests.support.nodes.live_node import live_node
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


async def test_an_orphan_is_not_moved_to_a_sibling_with_different_filters(
    make_each_topology: MakeTopology, tmp_path: Path
) -> None:
    topology = make_each_topology(replicas=2, below_last=1, semi_sync=None)
    moves = Moves.fresh(topology)
    statement = "CHANGE REPLICATION FILTER REPLICATE_WILD_DO_TABLE = ('{}.%')"
    if moves.mariadb:
        statement = "SET GLOBAL replicate_wild_do_table = '{}.%'"
    for name, schema in {"a": "mail", "b": "app", "c": "app"}.items():
        moves.servers[name].execute("STOP REPLICA", statement.format(schema), "START REPLICA")
    wait_until(lambda: all(map(moves.replicates, "abc")))
    async with live_node(topology, tmp_path, **SETTINGS) as node:
        moves.servers["b"].kill()
        await wait_for_recoveries(node)
    assert source_names(moves, "c") == ["m"]
    moves.harness.write(1)
    wait_until(lambda: moves.harness.rows(moves.servers["c"]) == {1})


@pytest.mark.parametrize("is_purged", [False, True], ids=["replaceable", "purged"])
async def test_a_stopped_sql_thread_stays_stopped_and_loses_nothing(
    make_each_topology: MakeTopology, tmp_path: Path, is_purged: bool
) -> None:
    topology = make_each_topology(replicas=1, below_last=2, semi_sync=None)
    moves = Moves.fresh(topology)
    harness, master, stopped = moves.harness, topology.master, moves.servers["b"]
    harness.stop_appliers(stopped)
    harness.write(1)
    wait_until(lambda: harness.rows(moves.servers["c"]))
    wait_until(lambda: len({moves.channel(name)["Read_Source_Log_Pos"] for name in "bc"}) == 1)

    def purge() -> bool:
        left = []
        for server in (master, moves.servers["c"]):
            server.execute(f"PURGE BINARY LOGS TO '{server.query('SHOW BINARY LOGS')[-1]['Log_name']}'")
            left.append(len(server.query("SHOW BINARY LOGS")))
        return left == [1, 1]

    if is_purged:
        for server in (master, moves.servers["c"]):
            server.execute("FLUSH LOCAL BINARY LOGS")
        wait_until(purge)
    async with live_node(topology, tmp_path, **SETTINGS) as node:
        moves.servers["a"].kill()
        await wait_for_recoveries(node)
        *_, recovery = await node.recoveries()
        assert recovery.lost_replicas == ((stopped.key,) if is_purged else ()), node.messages
    assert (source_names(moves, "b") == ["a"]) is is_purged
    assert (moves.channel("b")["Replica_SQL_Running"], harness.rows(stopped)) == ("No", set())
    stopped.execute("START REPLICA SQL_THREAD")
    wait_until(lambda: harness.rows(stopped) == {1})
