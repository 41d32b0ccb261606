"""Members are replaced and added by a rolling restart while commands are being committed.

Each member is a process on loopback; see ``tests/support/nodes/raft_process.py``.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.nodes.raft_members import Member, RaftMembers
from tests.support.waiting import wait_until_async

pytestmark = pytest.mark.long


@pytest.fixture
async def setup(tmp_path: Path) -> AsyncIterator[RaftMembers]:
    setup = RaftMembers(tmp_path)
    await setup.start()
    try:
        await setup.leader()
        await setup.until(lambda states: not any(state["is_learner"] for state in states), "state")
        yield setup
    finally:
        await setup.stop()


async def _restart(member: Member) -> None:
    await member.kill()
    await member.start()
    await member.ask("state")  # a leader keeps its lease while the process boots, but cannot commit


async def _commit_across_an_election(setup: RaftMembers, command: str) -> None:
    """Commit a command, make the leader step down, and commit another."""
    leader = await setup.leader()
    await leader.ask("propose", command)
    await leader.ask("step_down")
    leader = await setup.leader()
    await leader.ask("propose", f"{command}, again")
    await setup.wait_in_sync()


async def _wait_for_voters(setup: RaftMembers, members: str) -> None:
    await setup.until(lambda states: all(state["voters"] == list(members) for state in states), "state")


async def test_a_dead_member_is_replaced_while_commands_keep_committing(setup: RaftMembers) -> None:
    await _commit_across_an_election(setup, "three")
    await setup.members.pop("c").kill()
    await _commit_across_an_election(setup, "two of three")
    await setup.add("d", "abd").start()
    for name in "ab":
        setup.configure(name, "abd")
        await _restart(setup.members[name])
        await setup.leader()
        await (await setup.leader()).ask("propose", f"{name} is restarted")
    await _wait_for_voters(setup, "abd")
    await _commit_across_an_election(setup, "three again")
    await (await setup.leader()).kill()
    await (await setup.leader()).ask("propose", "without one of them, be it the old or the new")
    commands = [command for _, command in await (await setup.leader()).ask("commands")]
    assert commands[0] == "three"
    assert len(commands) == len(set(commands)) == 9


async def test_a_single_member_grows_to_three_and_keeps_its_log(tmp_path: Path) -> None:
    setup = RaftMembers(tmp_path, names="a")
    await setup.start()
    try:
        await (await setup.leader()).ask("propose", "alone")
        for name in "bc":
            await setup.add(name, "abc").start()
        setup.configure("a", "abc")
        await _restart(setup.members["a"])
        await _wait_for_voters(setup, "abc")
        await _commit_across_an_election(setup, "three")
        assert (await setup.members["c"].ask("commands"))[0][1] == "alone"
    finally:
        await setup.stop()


async def test_a_removed_member_that_returns_is_rejected_and_does_not_disturb_the_leader(
    setup: RaftMembers,
) -> None:
    gone = setup.members.pop("c")
    await gone.kill()
    await setup.add("d", "abd").start()
    for name in "ab":
        setup.configure(name, "abd")
        await _restart(setup.members[name])
    await _wait_for_voters(setup, "abd")
    leader = await setup.leader()
    term = (await leader.ask("leadership"))[0]
    await gone.start()
    try:

        async def is_refused() -> bool:
            return all("is not a member" in peer["error"] for peer in await gone.ask("peers"))

        await wait_until_async(is_refused, 10)
        assert await gone.ask("leadership") is None
        assert (await leader.ask("leadership"))[0] == term
    finally:
        await gone.kill()
