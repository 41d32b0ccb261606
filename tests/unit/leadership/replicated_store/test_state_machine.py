"""The replicated store: applying each entry exactly once, snapshots, and which member owns a store."""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from services.host.ports import free_port
from services.leadership.raft.errors import StateMachineUnavailableError
from services.leadership.replicated_store.agreed_changes import OPERATIONS
from services.leadership.replicated_store.applied_index import leave_raft
from services.leadership.replicated_store.commands import encode
from services.leadership.replicated_store.snapshot import dump
from services.leadership.replicated_store.state_machine import StoreStateMachine
from services.model.records.recoveries import AuditEntry
from services.model.records.registrations import Downtime
from services.store.errors import StoreRefusedError, StoreUnavailableError
from services.store.instances import KnownInstance
from services.store.recoveries import RecoveryFilter
from services.store.store import Store
from tests.store.samples import MASTER, OTHER, REPLICA, T0, recovery
from tests.support.waiting import wait_until_async
from tests.unit.leadership.replicated_store.members import single_member, start, three_members

LATER = "2026-11-22T21:00:00Z"
A_YEAR_LATER = "2027-11-22T21:00:00Z"
DOWNTIME = Downtime(key=REPLICA, owner="me", reason="why", begins_at=T0, ends_at=A_YEAR_LATER)


def _command(name: str, *arguments: Any, **named: Any) -> bytes:
    return encode(OPERATIONS[name], *arguments, **named)


def _audit_command(message: str) -> bytes:
    return _command("audit.add", AuditEntry(at=T0, type="t", message=message))


async def _audit_entries(store: Store) -> list[tuple[int, str]]:
    return [(entry.id, entry.message) for entry in await store.audit.page()]


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    store = await Store.open(tmp_path / "store.db")
    yield store
    await store.close()


async def _machine(store: Store, member: str = "a", *, is_new: bool = False) -> StoreStateMachine:
    machine = StoreStateMachine(store.database, member)
    await machine.begin(is_new=is_new)
    return machine


async def test_an_applied_entry_is_not_applied_again(store: Store) -> None:
    """If a process dies after applying an entry but before raft records that, it gets the entry again."""
    machine = await _machine(store)
    await machine.apply(1, _audit_command("one"))
    await machine.apply(2, _audit_command("two"))
    again = StoreStateMachine(store.database, "a")
    assert await again.begin(is_new=False) == 2
    await again.apply(2, _audit_command("two"))
    assert await _audit_entries(store) == [(2, "two"), (1, "one")]


async def test_a_refused_or_invalid_command_still_advances_the_applied_index(store: Store) -> None:
    machine = await _machine(store)
    outcome = await machine.apply(7, _command("journal.add_step", "none", "x", at=T0))
    assert isinstance(outcome.error, StoreRefusedError)
    assert await machine.begin(is_new=False) == 7
    outcome = await machine.apply(
        8, _command("recoveries.acknowledge", RecoveryFilter(), owner="", comment="", at=T0)
    )
    assert isinstance(outcome.error, ValueError)
    outcome = await machine.apply(9, _command("registrations.end_downtime", MASTER))
    assert outcome.result() is False
    assert await machine.begin(is_new=False) == 9


async def test_an_entry_is_not_skipped_if_the_store_is_locked(store: Store, tmp_path: Path) -> None:
    """The entry stays pending while another process locks the file, and is applied afterwards."""
    machine = await _machine(store)
    with closing(sqlite3.connect(tmp_path / "store.db", isolation_level=None)) as holder:
        holder.execute("BEGIN IMMEDIATE")
        with pytest.raises(StateMachineUnavailableError, match="locked by another process"):
            await machine.apply(1, _audit_command("one"))
        holder.execute("ROLLBACK")
    assert await machine.begin(is_new=False) == 0
    assert (await machine.apply(1, _audit_command("one"))).error is None
    assert await _audit_entries(store) == [(1, "one")]


@pytest.mark.parametrize("error", [MemoryError("no memory"), OSError("no disk"), AttributeError("a defect")])
async def test_a_local_error_is_not_recorded_as_the_commands_outcome(
    store: Store, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    """Other members may apply the same command successfully."""
    machine = await _machine(store)
    with monkeypatch.context() as patched:

        async def add(*_: object) -> None:
            raise error

        patched.setattr(machine._parts["audit"], "add", add)
        with pytest.raises(type(error)):
            await machine.apply(1, _audit_command("one"))
    assert await machine.begin(is_new=False) == 0
    assert (await machine.apply(1, _audit_command("one"))).error is None
    assert await _audit_entries(store) == [(1, "one")]


async def test_an_out_of_range_integer_is_refused_and_the_applied_index_advances(store: Store) -> None:
    machine = await _machine(store)
    outcome = await machine.apply(1, _command("founding.lead", "a", 2**70, "http://a:3000"))
    assert isinstance(outcome.error, StoreRefusedError)
    assert await machine.begin(is_new=False) == 1


async def test_a_command_of_a_newer_version_is_waited_for(store: Store) -> None:
    machine = await _machine(store)
    with pytest.raises(StateMachineUnavailableError, match="upgrade this node"):
        await machine.apply(1, b'{"op":"tags.put","args":{}}')
    assert await machine.begin(is_new=False) == 0


async def test_a_store_that_belongs_to_another_member_is_refused(store: Store) -> None:
    await _machine(store, "a")
    with pytest.raises(StateMachineUnavailableError, match="belongs to raft member a, but this node is b"):
        await _machine(store, "b")
    with pytest.raises(StateMachineUnavailableError, match="belongs to raft member a"):
        await StoreStateMachine(store.database, "b").apply(1, _audit_command("one"))
    assert await _audit_entries(store) == []


async def test_a_restore_replaces_replicated_data_and_keeps_local_observations(tmp_path: Path) -> None:
    """A downtime that ended while a node was down is removed from that node too (orchestrator keeps it)."""
    theirs, ours = await Store.open(tmp_path / "theirs.db"), await Store.open(tmp_path / "ours.db")
    leader, away = await _machine(theirs, "a"), await _machine(ours, "b")
    common = [
        _command("founding.found", "log", ""),
        _command("instances.discover", [MASTER, REPLICA]),
        _command("registrations.begin_downtime", DOWNTIME),
        _audit_command("one"),
        _audit_command("two"),
    ]
    for index, command in enumerate(common, 1):
        await leader.apply(index, command)
        await away.apply(index, command)
    await ours.instances.update_many([KnownInstance(MASTER, "seen here"), KnownInstance(OTHER, "nobody's")])
    await leader.apply(6, _command("registrations.end_downtime", REPLICA))
    await leader.apply(7, _command("instances.forget", [REPLICA]))
    await leader.apply(8, _command("instances.discover", [OTHER]))
    await leader.apply(9, _command("audit.purge", A_YEAR_LATER, days=1.0))
    await leader.apply(10, _command("founding.lead", "a", 5, "http://a:3000"))
    await away.restore(10, await leader.snapshot())
    assert await ours.registrations.downtimes(LATER) == ()
    assert [(known.key, known.facts) for known in await ours.instances.load_all()] == [
        (OTHER, ""),
        (MASTER, "seen here"),
    ]
    assert (away.leader.term, away.leader.uri) == (5, "http://a:3000")
    for machine in (leader, away):  # the ids of purged rows are not reused
        await machine.apply(11, _audit_command("three"))
    assert await _audit_entries(ours) == await _audit_entries(theirs) == [(3, "three")]
    assert await ours.database.read(dump) == await theirs.database.read(dump)
    assert await StoreStateMachine(ours.database, "b").begin(is_new=False) == 11
    await theirs.close()
    await ours.close()


async def test_a_new_log_is_seeded_from_the_first_leaders_store(tmp_path: Path) -> None:
    """A standalone node loses no data when it becomes a raft member."""
    before = await Store.open(tmp_path / "0" / "store.db")
    await before.registrations.begin_downtime(DOWNTIME)
    await before.audit.add(AuditEntry(at=T0, type="t", message="long ago"))
    await before.close()
    async with single_member(tmp_path) as member:
        assert await member.store.registrations.downtimes(LATER) == (DOWNTIME,)
        await member.store.audit.add(AuditEntry(at=T0, type="t", message="now"))
        assert await _audit_entries(member.store) == [(2, "now"), (1, "long ago")]


async def test_an_entry_committed_during_a_snapshot_is_applied(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with single_member(tmp_path) as member:
        applier = member.seat.node._applier
        snapshot = applier._machine.snapshot
        begun, ends = asyncio.Event(), asyncio.Event()

        async def slow() -> bytes:
            begun.set()
            await ends.wait()
            return await snapshot()

        monkeypatch.setattr(applier._machine, "snapshot", slow)
        await member.seat.node.snapshot()
        await asyncio.wait_for(begun.wait(), 10)
        adding = asyncio.create_task(member.store.audit.add(AuditEntry(at=T0, type="t", message="meanwhile")))
        await wait_until_async(lambda: applier._queue, 10)
        ends.set()
        await adding
        assert await _audit_entries(member.store) == [(1, "meanwhile")]


async def test_a_restarted_member_leads_only_in_a_newer_term(tmp_path: Path) -> None:
    ports = [free_port()]
    first = await start(tmp_path, ports)
    await first.wait_until_leader()
    held = first.seat.leadership()
    await first.store.audit.add(AuditEntry(at=T0, type="t", message="kept"))
    await first.stop()
    second = await start(tmp_path, ports)
    assert second.seat.leadership() is None
    await second.wait_until_leader()
    newer = second.seat.leadership()
    assert held is not None
    assert newer is not None
    assert newer.term > held.term
    assert await _audit_entries(second.store) == [(1, "kept")]
    await second.stop()


async def test_a_single_member_recovers_from_losing_its_log_or_its_store(tmp_path: Path) -> None:
    """A lost log is seeded from the store, and a lost store is rebuilt from the log."""
    ports = [free_port()]
    member = await start(tmp_path, ports)
    await member.wait_until_leader()
    await member.store.audit.add(AuditEntry(at=T0, type="t", message="kept"))
    await member.stop()
    for file in (tmp_path / "0").glob("raft.db*"):
        file.unlink()
    member = await start(tmp_path, ports)
    await member.wait_until_leader()
    await member.store.audit.add(AuditEntry(at=T0, type="t", message="after"))
    assert await _audit_entries(member.store) == [(2, "after"), (1, "kept")]
    await member.stop()
    for file in (tmp_path / "0").glob("store.db*"):
        file.unlink()
    member = await start(tmp_path, ports)
    await member.wait_until_leader()
    assert await _audit_entries(member.store) == [(2, "after"), (1, "kept")]
    await member.stop()


async def test_the_log_replaces_a_store_that_was_used_without_raft_meanwhile(tmp_path: Path) -> None:
    """Changes made without raft were never replicated, and must not cause log entries to be skipped."""
    ports = [free_port()]
    member = await start(tmp_path, ports)
    await member.wait_until_leader()
    await member.store.audit.add(AuditEntry(at=T0, type="t", message="agreed"))
    await member.stop()
    store = await Store.open(tmp_path / "0" / "store.db")
    await leave_raft(store.database)
    await store.audit.add(AuditEntry(at=T0, type="t", message="alone"))
    await store.close()
    member = await start(tmp_path, ports)
    await member.wait_until_leader()
    assert await _audit_entries(member.store) == [(1, "agreed")]
    await member.stop()


async def test_three_members_agree_and_the_next_leader_has_everything(tmp_path: Path) -> None:
    async with three_members(tmp_path, snapshot_every=10, keep_entries=2) as members:
        leader = next(member for member in members if member.is_leader)
        held = leader.seat.leadership()
        assert held is not None
        follower = next(member for member in members if member is not leader)
        with pytest.raises(StoreUnavailableError, match=rf"nothing was done: {leader.name} is the leader"):
            await follower.store.audit.add(AuditEntry(at=T0, type="t", message="lost"))
        late = next(member for member in members if member not in (leader, follower))
        await wait_until_async(lambda: follower.seat.leader_uri == leader.seat.leader_uri != "", 5)
        await late.stop()
        await leader.store.registrations.begin_downtime(DOWNTIME)
        await leader.store.recoveries.begin(recovery(term=held.term))
        for number in range(30):
            await leader.store.journal.add_step("1:a", str(number), at=T0)
        await leader.store.registrations.end_downtime(REPLICA)
        number = members.index(late)
        ports = [int(member.name.rpartition(":")[2]) for member in members]
        members[number] = late = await start(tmp_path, ports, number, snapshot_every=10, keep_entries=2)
        at = leader.seat.node.state().applied_index
        await late.wait_until_applied(at)
        await follower.wait_until_applied(at)
        assert "registrations" in late.changed
        expected = await leader.local.database.read(dump)
        assert await late.local.database.read(dump) == await follower.local.database.read(dump) == expected
        await leader.stop()
        left = [member for member in members if member is not leader]
        await wait_until_async(lambda: any(member.is_leader for member in left), 10)
        next_leader = next(member for member in left if member.is_leader)
        newer = next_leader.seat.leadership()
        assert newer is not None
        assert newer.term > held.term
        (unfinished,) = await next_leader.store.journal.open_recoveries()
        assert unfinished.recovery.uid == "1:a"
        with pytest.raises(StoreRefusedError, match=f"term {held.term} is over"):
            await next_leader.store.recoveries.begin(recovery("2:b", term=held.term))
        with pytest.raises(StoreUnavailableError):
            await leader.store.audit.add(AuditEntry(at=T0, type="t", message="too late"))
