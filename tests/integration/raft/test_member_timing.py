"""Raft members, each a process on loopback, whose clocks jump or whose disks are slow."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

import pytest

from tests.support.nodes.raft_members import Member, RaftMembers, running_members
from tests.support.waiting import wait_until_async

pytestmark = pytest.mark.long

_LONGER_THAN_AN_ELECTION = 2.0


_FAKETIME = [*map(str, Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))]


@pytest.mark.alone  # the leader must keep its lease
@pytest.mark.skipif(not _FAKETIME, reason="libfaketime is not installed (apt-get install libfaketime)")
async def test_wall_clock_jumps_do_not_affect_leadership(tmp_path: Path) -> None:
    """The clocks of leader and followers jump forward and back. Then an election runs with wrong clocks."""
    clock = tmp_path / "clock"
    clock.write_text("+0")
    faked = {
        "LD_PRELOAD": _FAKETIME[0],
        "FAKETIME_TIMESTAMP_FILE": str(clock),
        "FAKETIME_NO_CACHE": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "FAKETIME_FORCE_MONOTONIC_FIX": "0",  # otherwise threads spin for the GIL, and miss heartbeats
    }
    async with running_members(tmp_path, environment=faked) as setup:
        leader = await setup.leader()
        term = (await leader.ask("leadership"))[0]
        for number, jump in enumerate(("+1d", "-1d", "+3650d", "-3650d", "+0")):
            clock.write_text(jump)
            days = 0 if jump == "+0" else float(jump[:-1])
            for member in setup.members.values():
                off = await member.ask("wall_clock") - time.time()
                assert off == pytest.approx(days * 86400, abs=3600), "the clock is really wrong there"
            until = time.monotonic() + _LONGER_THAN_AN_ELECTION
            while time.monotonic() < until:
                for member in setup.members.values():
                    state = await member.ask("state")
                    assert (state["leader"], state["term"]) == (leader.name, term), jump
                await asyncio.sleep(0.03)
            await leader.ask("propose", str(number))
            assert (await leader.ask("leadership"))[0] == term, jump
        clock.write_text("-365d")
        await leader.kill()
        successor = await setup.leader(3)
        clock.write_text("+365d")
        await successor.ask("propose", "last")
        await leader.start()
        await setup.until(lambda states: all(state["leader"] == successor.name for state in states), "state")
        await setup.wait_in_sync()


@pytest.mark.alone
async def test_slow_disks_cause_no_election_and_one_slow_follower_delays_no_commit(
    tmp_path: Path,
) -> None:
    """Each write is delayed before the real write and fsync (see
    tests/support/nodes/raft_process.py).
    """
    async with running_members(tmp_path) as setup:
        leader = await setup.leader()
        term = (await leader.ask("leadership"))[0]
        follower = setup.others(leader)[0]
        await follower.ask("slow", 2.0)  # ten commits that waited for it would take 20 s
        began = time.monotonic()
        for number in range(10):
            await leader.ask("propose", f"follower {number}")
        assert time.monotonic() - began < 15, "the other follower is enough"
        await follower.ask("slow", 0.15)
        await leader.ask("slow", 0.15)
        for number in range(5):
            await leader.ask("propose", f"leader {number}")
        assert (await leader.ask("leadership"))[0] == term
        await setup.wait_in_sync()


async def test_a_leader_whose_disk_hangs_is_replaced_and_rejoins_as_a_follower(tmp_path: Path) -> None:
    async with running_members(tmp_path) as setup:
        leader = await setup.leader()
        await leader.ask("propose", "before")
        await leader.ask("slow", 4.0)
        hanging = asyncio.ensure_future(leader.ask("propose", "meanwhile"))
        successor = await _successor(setup, leader)
        held = await successor.ask("leadership")
        await successor.ask("propose", "after")
        with pytest.raises(RuntimeError, match=r"CommitUnconfirmed|ProposalLost|NotLeading"):
            await hanging
        assert await leader.ask("leadership") is None
        await leader.ask("slow", 0.0)
        await setup.until(
            lambda states: all(state["leader"] == successor.name for state in states), "state", 20
        )
        await setup.wait_in_sync()
        assert (await successor.ask("leadership"))[0] == held[0], "the old leader's return causes no election"


async def _successor(setup: RaftMembers, leader: Member) -> Member:
    """Wait for a new leader without querying the old one, which is blocked in another request."""

    async def find_leader() -> Member | None:
        for other in setup.others(leader):
            if await other.ask("leadership"):
                return other
        return None

    return await wait_until_async(find_leader, 10)
