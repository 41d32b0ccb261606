"""Raft members of 0.6.0, each a process, are upgraded one by one and rolled back during writes."""

import asyncio
import contextlib
from itertools import count, pairwise

import pytest

from tests.support.hosts.certificates import Authority
from tests.support.nodes.raft_members import SECRET, RaftMembers
from tests.support.nodes.releases import check_out_last_release
from tests.support.waiting import wait_until_async

pytestmark = pytest.mark.long


class Client:
    """Keeps proposing on every member, and records the confirmed commands and each lease that it sees."""

    def __init__(self):
        self.confirmed = []
        self.leases = {}
        """The first time and the last deadline of each (term, member), on the host's clock."""
        self._numbers = count()

    async def use(self, member, restarting):
        while True:
            async with restarting:
                if held := await member.ask("leadership"):
                    term, deadline, now = held
                    began, _ = self.leases.get((term, member.name), (now, 0))
                    self.leases[term, member.name] = began, deadline
                command = f"command {next(self._numbers)}"
                with contextlib.suppress(RuntimeError):
                    await member.ask("propose", command)
                    self.confirmed.append((member, command))
            await asyncio.sleep(0.02)

    async def wait_for_commit(self, members):
        before = len(self.confirmed)
        await wait_until_async(
            lambda: any(by in members for by, _ in self.confirmed[before:]), 20, "a commit"
        )


async def _wait_until_release_is_named(member):
    async def is_named():
        notes = [note for note in await member.ask("notes") if "0.6.0 or earlier" in note]
        return all(any(kind in note for note in notes) for kind in ("is not reached", "refused a raft"))

    await wait_until_async(is_named, 10, member.log)
    assert "0.6.0 or earlier" in member.log()


@pytest.mark.essential_cases("secret-3")
@pytest.mark.parametrize(
    ("credentials", "size"), [("secret", 3), ("secret", 5), ("certificate", 3), ("both", 3)]
)
async def test_nothing_is_lost_and_leaders_never_overlap(tmp_path, credentials, size):
    (release := tmp_path / "release").mkdir()
    check_out_last_release(release)
    authority = Authority(tmp_path / "authority")

    def own(name):
        files = authority.files(name)
        tls = [str(files.certificate), str(files.key), str(files.authority)]
        return {} if credentials == "secret" else {"tls": tls}

    secret = None if credentials == "certificate" else SECRET
    setup = RaftMembers(
        tmp_path, names="abcde"[:size], own=own, secret=secret, snapshot_every=20, keep_entries=2
    )
    members, client = list(setup.members.values()), Client()
    restarting = {member: asyncio.Lock() for member in members}

    async def install(member, code):
        async with restarting[member]:
            await member.kill()
            member.release = code
            await member.start()
        same = [other for other in members if other.release == code]
        await client.wait_for_commit(max(same, [other for other in members if other not in same], key=len))

    for member in members:
        member.release = release
    await setup.start()
    try:
        leader = await setup.leader()
        await setup.until(lambda states: not any(state["is_learner"] for state in states), "state")
        async with asyncio.TaskGroup() as group:
            writers = [group.create_task(client.use(member, restarting[member])) for member in members]
            first, *rest = *setup.others(leader), leader  # the old leader runs on while a new one is elected
            await install(first, None)
            await _wait_until_release_is_named(first)
            for member in rest:
                await install(member, None)
            for member in members:
                await install(member, release)
            for lock in restarting.values():
                await lock.acquire()
            for writer in writers:
                writer.cancel()
        await setup.wait_in_sync()
        confirmed = {command for _, command in client.confirmed}
        await setup.until(
            lambda logs: all(confirmed <= {command for _, command in log} for log in logs), "commands"
        )
    finally:
        await setup.stop()
    leases = sorted(client.leases.items())
    assert len(leases) >= 3
    for ((term, _), (_, deadline)), ((next_term, _), (began, _)) in pairwise(leases):
        assert term < next_term and deadline <= began, leases
