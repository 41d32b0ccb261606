"""A dead intermediate master on real servers: its replicas are moved, or are reported as lost."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from services.model.records.recoveries import JournalEntry, JournalPhase
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import MySQLTopology, TopologySpec
from services.store.errors import StoreFullError
from tests.integration.repairs.repair_steps import SETTINGS, source_names, wait_for_recoveries
from tests.support.changes.replica_moves import Moves, running_topology, without_gtid
from tests.support.nodes.live_node import live_node

pytestmark = pytest.mark.long

_SPEC = TopologySpec(replicas=2, below_last=2, replica_net_timeout=4)


@pytest.fixture(scope="module", params=["mysql", "mariadb"])
def by_gtid(request: pytest.FixtureRequest) -> Iterator[MySQLTopology]:
    program = request.getfixturevalue("mysqld" if request.param == "mysql" else "mariadbd")
    with running_topology(program, _SPEC) as topology:
        yield topology


@pytest.mark.essential_cases("mariadb")
async def test_replicas_of_a_dead_intermediate_master_move_to_its_sibling(
    by_gtid: MySQLTopology, tmp_path: Path
) -> None:
    moves = Moves.fresh(by_gtid)
    ran = tmp_path / "hooks"
    hooks = {
        name: [f"echo {name} $ORC_SUCCESSOR_PORT >> {ran}"]
        for name in (
            "PreFailoverProcesses",
            "PostMasterFailoverProcesses",
            "PostIntermediateMasterFailoverProcesses",
            "PostFailoverProcesses",
            "PostUnsuccessfulFailoverProcesses",
        )
    }
    sibling, dead = moves.servers["a"], moves.servers["b"]
    async with live_node(by_gtid, tmp_path, **SETTINGS, **hooks) as node:
        dead.kill()
        await wait_for_recoveries(node)
        (recovery,) = await node.recoveries()
        assert recovery.is_successful, node.messages
        assert recovery.successor_key == sibling.key
        assert recovery.lost_replicas == ()
        assert recovery.blocked_until
        assert source_names(moves, "a", "c", "d") == ["m", "a", "a"]
        moves.assert_sound()
        await node.until(lambda: ran.exists() and ran.read_text().count("\n") == 3)
        assert ran.read_text().splitlines() == [
            "PreFailoverProcesses",
            f"PostIntermediateMasterFailoverProcesses {sibling.port}",
            f"PostFailoverProcesses {sibling.port}",
        ]
        # A master that dies now is still replaced, because the block applies only to intermediate masters.
        by_gtid.master.kill()
        await node.until(lambda: node.promoted_to, 30)


@pytest.mark.essential_cases("mariadb")
async def test_a_master_that_dies_with_an_intermediate_master_is_recovered_first(
    by_gtid: MySQLTopology, tmp_path: Path
) -> None:
    moves = Moves.fresh(by_gtid)
    successor, intermediate = moves.servers["a"], moves.servers["b"]
    async with live_node(by_gtid, tmp_path, **SETTINGS) as node:
        for server in (intermediate, by_gtid.master):
            server.kill()  # blocks the node's event loop, so that the node sees both failures together
        await wait_for_recoveries(node)
        (recovery,) = await node.recoveries()
        assert node.promoted_to == [successor.key] == [recovery.successor_key], node.messages
        assert set(recovery.lost_replicas) == {moves.servers[name].key for name in "bcd"}
        assert source_names(moves, "c", "d") == ["b", "b"], "a repair ran before the failover"


async def test_without_a_sibling_one_orphan_moves_to_the_master_and_becomes_the_others_source(
    by_gtid: MySQLTopology, tmp_path: Path
) -> None:
    moves = Moves.fresh(by_gtid)
    async with live_node(by_gtid, tmp_path, **SETTINGS) as node:
        moves.servers["a"].kill()
        moves.servers["b"].kill()
        await wait_for_recoveries(node)
        (recovery,) = await node.recoveries()
        assert recovery.is_successful, node.messages
        assert sorted(source_names(moves, "c", "d")) in (["c", "m"], ["d", "m"])
        moves.assert_sound()


@pytest.fixture(scope="module")
def by_position(mysqld: Mysqld) -> Iterator[MySQLTopology]:
    with running_topology(without_gtid(mysqld), _SPEC) as topology:
        yield topology


async def test_without_gtid_a_requested_recovery_moves_the_orphans_to_the_master(
    by_position: MySQLTopology, tmp_path: Path
) -> None:
    """The matching position in the binary log of the dead server's source is known exactly."""
    moves = Moves.fresh(by_position)
    dead = moves.servers["b"]
    async with live_node(by_position, tmp_path) as node:
        await node.until(lambda: node.seen(dead.key).binlog_coordinates_stale_seconds > 0)
        dead.kill()
        why = "RecoverIntermediateMasterClusterFilters does not match"
        await node.until(lambda: node.messages_containing(why), 30)
        (view,) = (view for view in node.views() if view.instance(dead.key))
        finding = next(entry for entry in view.findings if entry.analyzed_instance_key == dead.key)
        assert await node.coordinator.recover_now(view, finding) == by_position.master.key
        assert source_names(moves, "a", "c", "d") == ["m", "m", "m"]
        moves.assert_sound()


async def test_without_gtid_a_lagging_orphan_is_reported_as_lost_and_moved_once_it_catches_up(
    by_position: MySQLTopology, tmp_path: Path
) -> None:
    moves = Moves.fresh(by_position)
    dead, behind = moves.servers["b"], moves.servers["d"]
    async with live_node(by_position, tmp_path, **SETTINGS) as node:
        behind.execute("STOP REPLICA SQL_THREAD")
        moves.harness.write(-1, -2)  # assert_sound counts up from 1
        await node.until(lambda: node.seen(dead.key).binlog_coordinates_stale_seconds > 0)
        dead.kill()
        await wait_for_recoveries(node)
        (recovery,) = await node.recoveries()
        assert recovery.is_successful, node.messages
        assert recovery.lost_replicas == (behind.key,)
        assert not recovery.blocked_until or recovery.blocked_until <= recovery.recovery_end_timestamp
        assert source_names(moves, "c", "d") == ["m", "b"]
        await node.until(lambda: node.messages_containing(f"{behind.key} is lost: "))
        behind.execute("START REPLICA SQL_THREAD")  # then its position is known too
        await wait_for_recoveries(node, 2)
        assert source_names(moves, "d") == ["m"]
        moves.assert_sound()


async def test_an_interrupted_repair_is_resumed_and_completed(by_gtid: MySQLTopology, tmp_path: Path) -> None:
    """The store fails after the replicas are moved, but before that is journalled."""
    moves = Moves.fresh(by_gtid)
    async with live_node(by_gtid, tmp_path, **SETTINGS) as node:
        write, failed = node.store.journal.write, list[JournalEntry]()

        async def fail_once(*entries: JournalEntry) -> None:
            done = [entry for entry in entries if (entry.kind, entry.phase) == ("move", JournalPhase.DONE)]
            if done and not failed:
                failed.extend(done)
                raise StoreFullError("no room")
            await write(*entries)

        node.store.journal.write = fail_once  # type: ignore[method-assign]
        moves.servers["b"].kill()
        await wait_for_recoveries(node)
        (recovery,) = await node.recoveries()
        assert failed and recovery.is_successful, node.messages
        steps = await node.store.journal.steps(recovery.uid)
        assert any("resumed in term" in step.message for step in steps)
        assert source_names(moves, "c", "d") == ["a", "a"]
        moves.assert_sound()
