"""Membership changes, disaster recovery and credential rotation, with all members in one process."""

import asyncio
import secrets
from dataclasses import replace

import pytest

from services.host.ports import free_port
from services.leadership.election.raft_status import build_member_status
from services.leadership.raft.config import Address, RaftConfig
from services.leadership.raft.errors import RaftError, StorageError
from services.leadership.raft.node import RaftNode
from services.leadership.raft.recovery import recover
from services.leadership.raft.running_members import require_cluster_down
from tests.support.hosts.certificates import Authority
from tests.support.waiting import wait_until_async

SECRET, NEXT_SECRET = "the secret of this test", "the next secret of this test"


class FakeStateMachine:
    """Records the applied commands. The first command is the id of the log."""

    def __init__(self):
        self.commands = []

    @property
    def log_id(self):
        return self.commands[0] if self.commands else ""

    async def begin(self, *, is_new):
        self.commands = []
        return 0

    async def apply(self, index, command):
        self.commands.append(command.decode())

    async def check(self): ...


class Members:
    def __init__(self, folder):
        self._folder, self.nodes, self.machines, self.configs = folder, {}, {}, {}

    def name(self):
        return f"127.0.0.1:{free_port()}"

    async def start(self, name, listed=(), **changes):
        """Start a member. Without ``listed``, it keeps its previous configuration."""
        if listed:
            addresses = {member: Address("127.0.0.1", int(member.partition(":")[2])) for member in listed}
            file = self._folder / secrets.token_hex(4) / "raft.db"
            self.configs[name] = RaftConfig(
                node_id=name, members=addresses, bind=addresses[name], file=file, secret=SECRET
            )
        self.configs[name] = replace(self.configs[name], **changes)
        self.machines[name] = FakeStateMachine()
        self.nodes[name] = RaftNode(self.configs[name], self.machines[name])
        await self.nodes[name].start()

    async def bootstrap(self, names):
        for name in names:
            await self.start(name, names)
        await self.propose(secrets.token_hex(8))
        await self.wait_until_settled(names)

    async def stop(self, *names):
        for name in names:
            await self.nodes.pop(name).stop()

    async def leader(self):
        await self.until(lambda: any(node.leadership() for node in self.nodes.values()))
        return next(node for node in self.nodes.values() if node.leadership())

    async def names_leader_first(self):
        leader = (await self.leader()).config.node_id
        return [leader, *(name for name in self.nodes if name != leader)]

    async def propose(self, text):
        await (await self.leader()).propose(text.encode())

    async def wait_until_settled(self, names):
        def is_settled(node):
            state = node.state()
            is_linked = all(
                peer.can_send and peer.can_receive and not peer.is_learner for peer in node.peers()
            )
            has_vote = state.has_member_list and state.cluster and not state.is_learner
            return is_linked and has_vote and state.voters == state.members == tuple(sorted(names))

        await self.until(lambda: all(is_settled(self.nodes[name]) for name in names))

    async def until(self, condition):
        await wait_until_async(
            condition, 20, lambda: [(node.state(), node.peers()) for node in self.nodes.values()]
        )


@pytest.fixture
async def members(tmp_path):
    cluster = Members(tmp_path)
    await cluster.bootstrap([cluster.name() for _ in range(3)])
    yield cluster
    await cluster.stop(*cluster.nodes)


async def test_a_dead_member_is_replaced_and_the_new_member_list_overrides_the_configuration(members):
    leader, other, dead = await members.names_leader_first()
    await members.stop(dead)
    new = members.name()
    await members.start(new, [leader, new])
    await members.until(
        lambda: not any(peer.can_send for peer in members.nodes[leader].peers() if peer.member == dead)
    )
    await asyncio.sleep(members.configs[leader].timing.election_max)
    with pytest.raises(RaftError, match=f"raft remove {dead}"):
        await members.nodes[leader].change_member(new, is_member=True)
    with pytest.raises(RaftError, match="no majority"):
        await members.nodes[leader].change_member(other, is_member=False)

    await members.nodes[leader].change_member(dead, is_member=False)
    await members.nodes[leader].change_member(new, is_member=True)
    await members.wait_until_settled([leader, other, new])
    await members.stop(other)
    await members.start(other)
    await members.wait_until_settled([leader, other, new])

    await members.start(dead)
    await members.stop(leader)
    await members.propose("with the new vote")
    await members.until(lambda: "with the new vote" in members.machines[new].commands)
    assert members.nodes[dead].leader is None


@pytest.mark.parametrize("fails_once", [False, True])
async def test_the_leader_hands_over_before_it_is_removed(members, fails_once):
    leader, *others = await members.names_leader_first()
    node = members.nodes[leader]

    async def time_out():
        del node.hand_over

    if fails_once:
        node.hand_over = time_out
    await node.change_member(leader, is_member=False)
    await members.wait_until_settled(others)
    assert (await members.leader()).config.node_id in others


async def test_the_log_of_another_cluster_is_refused(members):
    names = await members.names_leader_first()
    foreign = members.configs[names[2]].file
    await members.stop(*names)
    await members.bootstrap(names)
    await members.stop(names[2])
    await members.start(names[2], file=foreign)
    await members.until(
        lambda: any("another raft cluster" in peer.error for peer in members.nodes[names[2]].peers())
    )
    await members.propose("after")
    assert members.nodes[names[2]].leader is None
    assert "after" not in members.machines[names[2]].commands


async def test_a_recovered_survivor_keeps_its_log_and_retires_the_old_members(members):
    leader, survivor, third = await members.names_leader_first()
    await members.propose("before")
    await members.until(lambda: "before" in members.machines[survivor].commands)
    await members.stop(leader, survivor, third)
    await recover(members.configs[survivor], "")
    await members.start(survivor)
    await members.propose("after")
    assert members.machines[survivor].commands[1:] == ["before", "after"]

    for name in (leader, third):
        await members.start(name)
    await members.until(
        lambda: all("is obsolete" in members.nodes[member].state().error for member in (leader, third))
    )
    assert [name for name, node in members.nodes.items() if node.leadership()] == [survivor]


async def test_the_secret_is_rotated_one_member_at_a_time(members):
    names = await members.names_leader_first()
    for first, second in ((SECRET, NEXT_SECRET), (NEXT_SECRET, SECRET), (NEXT_SECRET, None)):
        for name in names:
            members.configs[name] = replace(members.configs[name], secret=first, second_secret=second)
            await members.nodes[name].use_credentials(members.configs[name])
            await members.propose("meanwhile")
    await members.stop(names[2])
    await members.start(names[2], secret=SECRET)
    await members.until(
        lambda: all("another secret" in peer.error for peer in members.nodes[names[2]].peers())
    )
    await members.nodes[names[2]].use_credentials(replace(members.configs[names[2]], secret=NEXT_SECRET))
    await members.wait_until_settled(names)


async def test_connections_recover_after_restarts_of_a_member_under_load(members):
    names = await members.names_leader_first()
    for number in range(15):
        proposals = asyncio.gather(*(members.propose(f"{number}") for _ in range(5)), return_exceptions=True)
        await members.stop(names[2])
        await members.start(names[2])
        await proposals
    await members.wait_until_settled(names)


def notes_of(node):
    return " ".join(build_member_status(node, is_leader=False, leader_uri="").notes)


async def test_recovery_is_advised_and_allowed_only_without_a_majority(members):
    leader, other, removed = await members.names_leader_first()
    await members.nodes[leader].change_member(removed, is_member=False)
    await members.until(lambda: "not a member" in notes_of(members.nodes[removed]))
    await members.until(lambda: members.nodes[removed].leader is None)
    assert "raft recover" not in notes_of(members.nodes[removed])
    assert "cannot tolerate a node failure" in notes_of(members.nodes[leader])
    await members.stop(removed)
    with pytest.raises(RaftError, match="a raft cluster runs on"):
        await require_cluster_down(members.configs[removed], ())

    await members.stop(leader)
    await members.until(lambda: "raft recover" in notes_of(members.nodes[other]))
    await require_cluster_down(members.configs[removed], ())


async def test_recovering_a_removed_member_does_not_disturb_the_running_cluster(members):
    leader, other, removed = await members.names_leader_first()
    await members.nodes[leader].change_member(removed, is_member=False)
    await members.wait_until_settled([leader, other])
    await members.stop(removed)
    await recover(members.configs[removed], "")
    await members.start(removed)
    await members.until(lambda: "another working raft cluster" in members.nodes[removed].state().error)
    assert members.nodes[removed].leadership() is None
    await members.wait_until_settled([leader, other])
    await members.propose("still")


async def test_only_one_of_several_recovered_members_becomes_leader(members):
    names = await members.names_leader_first()
    await members.stop(*names)
    for name in names:
        await recover(members.configs[name], "")
        await members.start(name)
    nodes = members.nodes.values()
    await members.until(lambda: sum("another working raft" in node.state().error for node in nodes) == 2)
    await members.leader()
    assert sum(node.leadership() is not None for node in members.nodes.values()) == 1


async def test_a_members_disk_failure_is_reported_by_its_peers(members, monkeypatch):
    _, other, failing = await members.names_leader_first()

    async def fail(_persist):
        raise StorageError("the disk is full", repairable=False)

    monkeypatch.setattr(members.nodes[failing]._storage, "write", fail)
    await members.propose("anything")
    await members.until(lambda: f"{failing} reports: the disk is full" in notes_of(members.nodes[other]))


async def test_a_new_certificate_that_peers_would_refuse_is_not_used(members, tmp_path):
    names, files = await members.names_leader_first(), Authority(tmp_path / "old").files("127.0.0.1")
    await members.stop(*names)
    for name in names:
        await members.start(name, tls=files)
    await members.wait_until_settled(names)
    untrusted = replace(Authority(tmp_path / "new").files("127.0.0.1"), authority=files.authority)
    for name in names:
        await members.nodes[name].use_credentials(replace(members.configs[name], tls=untrusted))
        assert "still using the previous TLS files" in notes_of(members.nodes[name])
    await members.stop(names[0])
    await members.start(names[0])
    await members.wait_until_settled(names)
