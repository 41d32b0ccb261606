"""A raft log that was replaced by an older copy of itself, for example by restoring a backup."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

from services.host.ports import free_port
from services.host.tasks import cancel_and_wait
from services.leadership.consensus.core import Raft
from services.leadership.consensus.messages import Entry
from services.leadership.consensus.state import LEARNER, HardState, Stored
from services.leadership.raft.applier import Applier
from services.leadership.raft.config import Address, RaftConfig
from services.leadership.raft.node import RaftNode
from tests.support.waiting import wait_until_async


class FakeStateMachine:
    """Remembers the applied index across restarts of the member."""

    log_id = ""

    def __init__(self) -> None:
        self.applied = 0

    async def begin(self, *, is_new: bool) -> int:
        self.applied = 0 if is_new else self.applied
        return self.applied

    async def apply(self, index: int, command: bytes) -> object:
        self.applied = index
        return None

    async def check(self) -> None: ...

    async def snapshot(self) -> bytes:
        return b""

    async def restore(self, index: int, data: bytes) -> None:
        self.applied = index


@asynccontextmanager
async def running_node(file: Path, store: FakeStateMachine) -> AsyncIterator[RaftNode]:
    address = Address("127.0.0.1", free_port())
    node = RaftNode(RaftConfig(node_id="a", members={"a": address}, bind=address, file=file), store)
    await node.start()
    try:
        yield node
    finally:
        await node.stop()


async def _wait_until_elected(node: RaftNode) -> None:
    await wait_until_async(lambda: node.leadership() is not None, 10, "elected")


async def test_an_older_copy_of_the_log_is_refused_with_instructions(tmp_path: Path) -> None:
    file, store = tmp_path / "raft.db", FakeStateMachine()
    async with running_node(file, store) as node:
        await _wait_until_elected(node)
        await node.propose(b"before the backup")
    shutil.copy(file, tmp_path / "backup")
    async with running_node(file, store) as node:
        await _wait_until_elected(node)
        await node.propose(b"after the backup")
    shutil.copy(tmp_path / "backup", file)
    async with running_node(file, store) as node:
        await wait_until_async(lambda: "is an older copy" in node.state().error, 10, "refused")
        assert "move the file (and its -wal) away" in node.state().error
        assert not node.state().takes_part
        assert node.leadership() is None


async def test_a_log_that_is_as_new_as_the_store_is_used(tmp_path: Path) -> None:
    file, store = tmp_path / "raft.db", FakeStateMachine()
    for _ in range(3):
        async with running_node(file, store) as node:
            await _wait_until_elected(node)
            await node.propose(b"something")


async def test_a_learner_whose_store_is_ahead_of_its_log_starts_over() -> None:
    store = FakeStateMachine()
    store.applied = 500
    applier = Applier(store, snapshot_every=100, keep=10, wake=lambda: None)
    learnt = Stored(HardState(3, None, LEARNER), entries=(Entry(1, 3, None),))
    applier.begin(Raft("a", ("a", "b"), learnt, 0.0, random=Random(1)), is_new=False)
    working = asyncio.ensure_future(applier.run())
    await wait_until_async(lambda: store.applied == 0, 10, "the store is reset")
    await cancel_and_wait([working])
    assert not applier.is_ahead
    assert applier.at == 0
