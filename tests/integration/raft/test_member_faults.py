"""Three raft members, each a process on loopback: killed, stopped, cut off, with disks that fail."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import sqlite3
import statistics
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from services.host.ports import free_port
from services.leadership.raft.config import Address, RaftConfig
from services.leadership.raft.errors import RaftConfigurationError
from services.model.keys import InstanceKey
from tests.support.hosts.promises import check_speed
from tests.support.mysql.faulty_ports import Proxy
from tests.support.nodes.raft_members import SECRET, Member, RaftMembers
from tests.support.waiting import MARGIN, wait_until_async

pytestmark = [pytest.mark.long, pytest.mark.alone]  # elections are sensitive to timing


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


@pytest.mark.long
async def test_a_killed_leader_is_replaced_and_nothing_acknowledged_is_lost(setup: RaftMembers) -> None:
    """The median of five times from SIGKILL to a new leader with a lease is at most 1.5 s."""
    took, acknowledged = [], []
    for number in range(5):
        leader = await setup.leader()
        for part in range(5):
            await leader.ask("propose", f"{number}.{part}")
            acknowledged.append(f"{number}.{part}")
        killed_at = time.monotonic()
        await leader.kill()
        await setup.leader()
        took.append(time.monotonic() - killed_at)
        await leader.start()
        await setup.until(
            lambda states: all(state["leader"] and not state["error"] for state in states), "state"
        )
    await setup.wait_in_sync()
    for member in setup.members.values():
        assert [command for _, command in await member.ask("commands")] == acknowledged
    check_speed(statistics.median(took), 1.5, lambda: took)


async def test_no_command_is_lost_when_all_members_are_killed_at_once(setup: RaftMembers) -> None:
    leader = await setup.leader()
    for number in range(20):
        await leader.ask("propose", str(number))
    for member in setup.members.values():
        member.signal(signal.SIGKILL)
    for member in setup.members.values():
        await member.kill()
    await setup.start()
    await setup.leader()
    await setup.wait_in_sync()
    assert [command for _, command in await leader.ask("commands")] == [str(number) for number in range(20)]


async def test_a_paused_leader_has_no_lease_when_it_resumes(setup: RaftMembers) -> None:
    leader = await setup.leader()
    term, _, _ = await leader.ask("leadership")
    leader.signal(signal.SIGSTOP)
    successor = await setup.leader(besides=leader.name)
    newer, _, _ = await successor.ask("leadership")
    assert newer > term
    leader.signal(signal.SIGCONT)
    assert await leader.ask("leadership") is None, "the lease expired during the pause"
    await setup.until(lambda states: all(state["leader"] == successor.name for state in states), "state")


async def test_a_leader_that_keeps_being_delayed_keeps_its_term(setup: RaftMembers) -> None:
    leader = await setup.leader()
    term, _, _ = await leader.ask("leadership")
    for seconds in (0.25, 0.6, 1.5, 1.5):  # the first is within the shortest election timeout
        leader.signal(signal.SIGSTOP)
        await asyncio.sleep(seconds)
        leader.signal(signal.SIGCONT)
        await leader.ask("propose", str(seconds))
        await asyncio.sleep(0.2)
    assert (await leader.ask("leadership"))[0] == term
    leader.signal(signal.SIGSTOP)
    await setup.leader(besides=leader.name)
    leader.signal(signal.SIGCONT)
    assert await leader.ask("leadership") is None


async def test_the_lease_of_a_partitioned_leader_ends_before_the_next_begins(tmp_path: Path) -> None:
    """All traffic to and from member A goes through proxies, which are then cut."""
    setup = RaftMembers(tmp_path)
    async with contextlib.AsyncExitStack() as stack:
        proxies: list[Proxy] = []

        async def add_proxy(sender: str, to: str) -> None:
            proxy = await stack.enter_async_context(Proxy(InstanceKey("127.0.0.1", setup.ports[to])))
            setup.members[sender].order["members"][to] = ["127.0.0.1", proxy.key.port]
            proxies.append(proxy)

        for sender, to in ("ab", "ac", "ba", "ca"):
            await add_proxy(sender, to)
        await setup.start()
        stack.push_async_callback(setup.stop)
        await setup.leader()
        a = setup.members["a"]
        for _ in range(20):
            if (leader := await setup.leader()) is a:
                break
            with contextlib.suppress(RuntimeError):
                await leader.ask("yield", "a")
        assert await a.ask("leadership")
        for proxy in proxies:
            proxy.cut()
        old_lease_end = 0.0
        with pytest.raises(RuntimeError, match=r"CommitUnconfirmed|NotLeading"):
            await a.ask("propose", "never")
        while held := await a.ask("leadership"):
            old_lease_end = max(old_lease_end, held[1])
        successor = await setup.leader(besides="a")
        _, _, now = await successor.ask("leadership")
        assert now > old_lease_end
        await successor.ask("propose", "kept")
        for proxy in proxies:
            proxy.reconnect()
        await setup.wait_in_sync()
        assert [command for _, command in await a.ask("commands")] == ["kept"]


async def test_a_leader_can_yield_to_a_named_member_and_step_down(setup: RaftMembers) -> None:
    leader = await setup.leader()
    successor = setup.others(leader)[0]
    await leader.ask("yield", successor.name)
    assert (await setup.leader()).name == successor.name
    await successor.ask("step_down")
    with pytest.raises(RuntimeError, match="NotLeadingError"):
        await successor.ask("propose", "x")
    await setup.leader()


async def test_a_command_that_fails_is_recorded_and_the_next_is_applied(setup: RaftMembers) -> None:
    leader = await setup.leader()
    with pytest.raises(RuntimeError, match=r"CommandFailedError.*poison cannot be applied"):
        await leader.ask("propose", "poison")
    assert await leader.ask("propose", "good") == 1
    await setup.until(lambda states: all(state["failed_commands"] == 1 for state in states), "state")
    await setup.wait_in_sync()


async def test_a_member_with_a_blocked_state_machine_does_not_lead_and_skips_no_command(
    setup: RaftMembers,
) -> None:
    leader = await setup.leader()
    await leader.ask("propose", "before")
    await leader.ask("hindrance", "no room")
    with pytest.raises(RuntimeError, match=r"CommitUnconfirmed|NotLeading"):
        await leader.ask("propose", "meanwhile")
    assert (await leader.ask("state"))["error"] == "no room"
    assert await leader.ask("leadership") is None
    successor = await setup.leader(besides=leader.name)
    await successor.ask("propose", "after")
    for other in setup.others(successor):
        await other.ask("hindrance", "no room")
    await successor.ask("propose", "last")
    await successor.kill()
    until = time.monotonic() + 1.5  # longer than an election
    while time.monotonic() < until:
        for other in setup.others(successor):
            assert await other.ask("leadership") is None, "a blocked member must not lead"
    for other in setup.others(successor):
        await other.ask("hindrance", "")
    await setup.leader()
    await setup.wait_in_sync()
    commands = [command for _, command in await leader.ask("commands")]
    assert commands == ["before", "meanwhile", "after", "last"]
    await successor.start()


@pytest.mark.parametrize("what", ["defect", "memory", "os"])
async def test_a_local_error_does_not_make_a_member_skip_a_command(setup: RaftMembers, what: str) -> None:
    """The command is valid, and other members apply it. The failing member reports the error and retries."""
    leader = await setup.leader()
    broken = setup.others(leader)[0]
    await leader.ask("propose", "before")
    await broken.ask("broken", what)
    await leader.ask("propose", "while broken")
    await leader.ask("propose", "after")

    async def reports_error() -> bool:
        return "blocks all later entries" in (await broken.ask("state"))["error"]

    await wait_until_async(reports_error, 5)
    assert (await broken.ask("state"))["failed_commands"] == 0
    await broken.ask("broken", "")
    await setup.until(lambda states: not any(member_state["error"] for member_state in states), "state")
    await setup.wait_in_sync()
    commands = [command for _, command in await broken.ask("commands")]
    assert commands == ["before", "while broken", "after"]


async def test_leadership_is_not_yielded_to_an_unreachable_member(setup: RaftMembers) -> None:
    leader = await setup.leader()
    held, gone = await leader.ask("leadership"), setup.others(leader)[0]
    await gone.kill()

    async def is_unreachable() -> bool:
        return not all(peer["can_send"] for peer in await leader.ask("peers"))

    await wait_until_async(is_unreachable, 5)
    with pytest.raises(RuntimeError, match=f"{gone.name} is unreachable and cannot become the leader"):
        await leader.ask("yield", gone.name)
    assert (await leader.ask("leadership"))[0] == held[0], "the leader keeps its term"
    await gone.start()


async def test_a_follower_refuses_and_names_the_leader(setup: RaftMembers) -> None:
    leader = await setup.leader()
    with pytest.raises(RuntimeError, match=f"NotLeadingError: the raft leader is {leader.name}"):
        await setup.others(leader)[0].ask("propose", "x")


@pytest.mark.parametrize(
    "state",
    ["missing", pytest.param("empty", marks=pytest.mark.long), "corrupt", "corrupt vote", "another's"],
)
async def test_a_member_with_a_missing_or_damaged_log_rejoins_with_a_fresh_log(
    setup: RaftMembers, state: str
) -> None:
    """With a missing or empty log, a member catches up as a learner before it votes.

    With a corrupt log or that of another member, it reports an error that explains the fix.
    """
    leader = await setup.leader()
    for number in range(5):
        await leader.ask("propose", str(number))
    follower, other = setup.others(leader)
    await follower.kill()
    for file in follower.file.parent.glob("raft.db*"):
        if state == "missing":
            file.unlink()
        elif state == "empty":
            file.write_bytes(b"")
        elif state == "corrupt":
            file.write_bytes(b"this is no database" * 1000)
    if state == "corrupt vote":
        with contextlib.closing(sqlite3.connect(follower.file)) as connection, connection:
            connection.execute("UPDATE member SET voted_for = 'c', term = term + 7")
    if state == "another's":
        await other.kill()
        with contextlib.closing(sqlite3.connect(other.file)) as connection:
            connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        await other.start()
        for file in follower.file.parent.glob("raft.db*"):
            file.unlink()
        follower.file.write_bytes(other.file.read_bytes())
    await follower.start()
    if state not in ("missing", "empty"):
        messages = {
            "corrupt": "corrupt",
            "corrupt vote": "checksum of its term",
            "another's": "belongs to the raft",
        }
        await setup.until(
            lambda states: any(messages[state] in member_state["error"] for member_state in states), "state"
        )
        error = (await follower.ask("state"))["error"]
        assert str(follower.file) in error
        assert "move the file" in error
        for file in follower.file.parent.glob("raft.db*"):
            file.unlink()  # the suggested fix; the member then continues without a restart
    await setup.until(
        lambda states: (
            not any(member_state["is_learner"] or member_state["error"] for member_state in states)
        ),
        "state",
        seconds=15,
    )
    await setup.wait_in_sync()
    await (await setup.leader()).kill()
    await setup.leader()  # this needs the vote of the member that lost its log


async def test_a_full_disk_stops_a_member_until_space_is_freed(setup: RaftMembers) -> None:
    # A new leader also writes the member list, which must not be the write that finds the disk full.
    await setup.until(lambda states: all(state["has_member_list"] for state in states), "state")
    leader = await setup.leader()
    await leader.ask("propose", "before")
    await leader.ask("file_limit", _size_of_journal(leader.file))
    with pytest.raises(RuntimeError, match="CommitUnconfirmedError"):
        await leader.ask("propose", "x" * 100_000)
    state = await leader.ask("state")
    assert str(leader.file) in state["error"]
    assert await leader.ask("leadership") is None
    successor = await setup.leader(besides=leader.name)
    await successor.ask("propose", "after")
    await leader.ask("file_limit", None)
    await setup.until(lambda states: not any(member_state["error"] for member_state in states), "state")
    await setup.wait_in_sync()


def _size_of_journal(file: Path) -> int:
    return file.with_name(f"{file.name}-wal").stat().st_size


async def test_a_second_process_on_the_same_log_is_refused(setup: RaftMembers, tmp_path: Path) -> None:
    first = setup.members["a"]
    order = {**first.order, "bind": ["127.0.0.1", free_port()]}
    second = Member("second", order, tmp_path)
    await second.start()
    try:
        deadline = time.monotonic() + 5 * MARGIN
        while "another process" not in (await second.ask("state"))["error"]:
            assert time.monotonic() < deadline
            await asyncio.sleep(0.05)
    finally:
        await second.kill()


async def test_a_member_with_a_wrong_secret_is_rejected(setup: RaftMembers) -> None:
    leader = await setup.leader()
    follower = setup.others(leader)[0]
    await follower.kill()
    follower.order["secret"] = "another secret, long enough too"
    await follower.start()
    deadline = time.monotonic() + 8 * MARGIN
    while not all("another secret" in peer["error"] for peer in await follower.ask("peers")):
        assert time.monotonic() < deadline, await follower.ask("peers")
        await asyncio.sleep(0.05)
    assert not any(peer["can_receive"] for peer in await follower.ask("peers"))
    assert (await setup.leader()).name == leader.name, "the leader must not change"
    assert "another secret" in leader.log()
    assert SECRET not in leader.log()


async def test_a_member_that_is_far_behind_gets_a_snapshot_in_chunks(tmp_path: Path) -> None:
    """The 4 MB of state exceed one frame. Heartbeats continue meanwhile, so the leader does not change."""
    setup = RaftMembers(tmp_path, snapshot_every=20, keep_entries=2)
    await setup.start()
    try:
        leader = await setup.leader()
        await setup.until(lambda states: not any(state["is_learner"] for state in states), "state")
        late = setup.others(leader)[0]
        await late.kill()
        for number in range(45):
            await leader.ask("propose", f"{number}" + "x" * 100_000)
        await late.start()
        await setup.until(lambda states: len({state["applied_index"] for state in states}) == 1, "state")
        assert await late.ask("restored") >= 40
        assert (await setup.leader()).name == leader.name
    finally:
        await setup.stop()


def test_non_loopback_addresses_require_a_secret_or_tls(tmp_path: Path) -> None:
    members = {"a": Address("a.example", 1), "b": Address("b.example", 1)}
    with pytest.raises(RaftConfigurationError, match="without TLS files or a secret"):
        RaftConfig(node_id="a", members=members, bind=Address("0.0.0.0", 1), file=tmp_path / "raft.db")
