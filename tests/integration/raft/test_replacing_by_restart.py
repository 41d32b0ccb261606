"""Members are replaced and added by restarts, one after another, while commands are agreed on.

Each member is a process on loopback, see ``tests/support/nodes/raft_process.py``.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.mysql.servers import wait_until_async
from tests.support.nodes.raft_members import Member, Setup


@pytest.fixture
async def setup(tmp_path: Path) -> AsyncIterator[Setup]:
    setup = Setup(tmp_path)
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


async def _goes_on(setup: Setup, command: str) -> None:
    """Something is agreed on, and again when another has taken the lead."""
    leader = await setup.leader()
    await leader.ask("propose", command)
    await leader.ask("step_down")
    leader = await setup.leader()
    await leader.ask("propose", f"{command}, again")
    await setup.equal()


async def _decided_by(setup: Setup, members: str) -> None:
    await setup.until(lambda states: all(state["voters"] == list(members) for state in states), "state")


async def test_a_dead_member_is_replaced_and_nothing_stops(setup: Setup) -> None:
    await _goes_on(setup, "three")
    await setup.members.pop("c").kill()
    await _goes_on(setup, "two of three")
    await setup.add("d", "abd").start()
    for name in "ab":
        setup.configure(name, "abd")
        await _restart(setup.members[name])
        await setup.leader()
        await (await setup.leader()).ask("propose", f"{name} is restarted")
    await _decided_by(setup, "abd")
    await _goes_on(setup, "three again")
    await (await setup.leader()).kill()
    await (await setup.leader()).ask("propose", "without one of them, be it the old or the new")
    commands = [command for _, command in await (await setup.leader()).ask("commands")]
    assert commands[0] == "three"
    assert len(commands) == len(set(commands)) == 9


@pytest.mark.long
async def test_who_was_alone_becomes_three(tmp_path: Path) -> None:
    setup = Setup(tmp_path, names="a")
    await setup.start()
    try:
        await (await setup.leader()).ask("propose", "alone")
        for name in "bc":
            await setup.add(name, "abc").start()
        setup.configure("a", "abc")
        await _restart(setup.members["a"])
        await _decided_by(setup, "abc")
        await _goes_on(setup, "three")
        assert (await setup.members["c"].ask("commands"))[0][1] == "alone"
    finally:
        await setup.stop()


@pytest.mark.long
async def test_who_was_removed_and_comes_back_with_its_old_list_disturbs_nobody(setup: Setup) -> None:
    gone = setup.members.pop("c")
    await gone.kill()
    await setup.add("d", "abd").start()
    for name in "ab":
        setup.configure(name, "abd")
        await _restart(setup.members[name])
    await _decided_by(setup, "abd")
    leader = await setup.leader()
    term = (await leader.ask("leadership"))[0]
    await gone.start()
    try:

        async def is_refused() -> bool:
            return all("is not a member" in one["error"] for one in await gone.ask("peers"))

        await wait_until_async(is_refused, 10)
        assert await gone.ask("leadership") is None
        assert (await leader.ask("leadership"))[0] == term
    finally:
        await gone.kill()
