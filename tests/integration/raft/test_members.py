"""Raft members, each a process on loopback, need a majority to commit but not to answer a peer query."""

from __future__ import annotations

import asyncio
import signal
import time
from pathlib import Path

import pytest

from tests.support.hosts.promises import check_speed
from tests.support.nodes.raft_members import Member, running_members

pytestmark = pytest.mark.long

_LONGER_THAN_AN_ELECTION = 2.0


async def _assert_proposal_fails(member: Member, command: str) -> None:
    with pytest.raises(RuntimeError, match=r"CommitUnconfirmed|NotLeading"):
        await member.ask("propose", command)


async def test_five_members_tolerate_two_failures_but_not_three(tmp_path: Path) -> None:
    async with running_members(tmp_path, names="abcde") as setup:
        for number in range(2):
            leader = await setup.leader()
            await leader.ask("propose", str(number))
            await leader.kill()
        leader = await setup.leader()
        await leader.ask("propose", "2")
        third = next(member for member in setup.others(leader) if member.is_running)
        await third.kill()
        until = time.monotonic() + 2 * _LONGER_THAN_AN_ELECTION
        lease = time.monotonic() + 1.0
        while time.monotonic() < until:
            for member in setup.members.values():
                if member.is_running and time.monotonic() > lease:
                    assert await member.ask("leadership") is None, "two of five are no majority"
            await asyncio.sleep(0.05)
        await _assert_proposal_fails(leader, "never")
        await third.start()
        await setup.leader()
        for member in setup.members.values():
            if not member.is_running:
                await member.start()
        await setup.until(lambda states: all(state["leader"] for state in states), "state")
        await setup.wait_in_sync()
        commands = [command for _, command in await leader.ask("commands")]
        assert commands[:3] == ["0", "1", "2"]


async def test_a_peer_query_returns_only_the_replies_that_arrive_in_time(tmp_path: Path) -> None:
    own = {"c": {"answers_after": 3.0}}
    async with running_members(tmp_path, own=lambda name: own.get(name, {})) as setup:
        for asker, answers in (("a", {"b"}), ("b", {"a"}), ("c", {"a", "b"})):
            replies = dict(await setup.members[asker].ask("ask", f"by {asker}", 2.0))
            assert replies == {name: f"{name} heard by {asker}" for name in answers}, "c replies too late"
        assert set(dict(await setup.members["a"].ask("ask", "?", 15.0))) == {"b", "c"}
        setup.members["b"].signal(signal.SIGSTOP)
        began = time.monotonic()
        assert dict(await setup.members["c"].ask("ask", "?", 2.0)) == {"a": "a heard ?"}
        check_speed(time.monotonic() - began, 2.5)
        setup.members["b"].signal(signal.SIGCONT)
        setup.members["a"].signal(signal.SIGCONT)
