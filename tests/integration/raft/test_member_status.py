"""What a member reports when a peer's host dies, and when its own address changes, as in Kubernetes."""

from __future__ import annotations

from pathlib import Path

import pytest

from services.host.ports import free_port
from services.leadership.raft.status import WAITING_FOR_LEADER
from tests.support.hosts.namespaces import set_connected, switched_namespaces, why_no_namespaces
from tests.support.nodes.raft_members import RaftMembers, running_members

pytestmark = [pytest.mark.long, pytest.mark.alone]


async def test_a_follower_notices_that_the_host_of_another_follower_has_died(tmp_path: Path) -> None:
    """The manual's upgrade relies on `raft status` on any member. A dead host closes no connection."""
    if reason := why_no_namespaces():
        pytest.skip(reason)
    with switched_namespaces(3) as namespaces:
        hosts, setup = dict(zip("abc", namespaces, strict=True)), RaftMembers(tmp_path)
        addresses = {name: [host.address, 10008] for name, host in hosts.items()}
        try:
            for name, member in setup.members.items():
                member.order |= {"bind": addresses[name], "members": addresses}
                with hosts[name].inside():
                    await member.start()
            leader = await setup.leader()
            await setup.until(lambda notes: not any(notes), "notes")
            dead, _ = setup.others(leader)
            set_connected(hosts[dead.name].address, namespaces, is_connected=False)
            await dead.kill()
            await setup.until(
                lambda notes: all(f"{dead.name} is not reached" in str(own) for own in notes), "notes", 5
            )
        finally:
            await setup.stop()


async def test_a_member_with_a_new_address_says_that_it_waits_for_the_leader(tmp_path: Path) -> None:
    async with running_members(tmp_path) as setup:
        leader = await setup.leader()
        moved, other = setup.others(leader)
        await moved.kill()
        moved.order["bind"] = ["127.0.0.1", free_port()]  # the others still have the old address
        await moved.start()
        await setup.until(lambda notes: WAITING_FOR_LEADER in str(notes), "notes")
        notes = str(await moved.ask("notes"))
        assert "DNS" in notes
        assert "raft has no leader" not in notes

        await leader.kill()
        await other.kill()
        await setup.until(lambda notes: "raft has no leader" in str(notes), "notes")
