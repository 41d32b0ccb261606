"""Runs raft members in this process, each with its own election and store."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from services.host.ports import free_port
from services.host.tasks import cancel_and_wait
from services.leadership.consensus.state import Timing
from services.leadership.election.raft_election import RaftElection
from services.leadership.raft.config import Address, RaftConfig
from services.leadership.replicated_store.store import make_replicated_store
from services.store.backend import Backend, SQLiteBackend
from services.store.store import Store
from tests.support.waiting import wait_until_async

TIMING = Timing(heartbeat=0.02, election_min=0.1, election_max=0.2)


@dataclass
class Member:
    """A running member. ``local`` is its own database, and ``store`` writes through the raft log."""

    seat: RaftElection
    local: Store
    store: Store
    changed: list[str]
    _election_task: asyncio.Task[None]

    @property
    def name(self) -> str:
        return self.seat.node.config.node_id

    @property
    def is_leader(self) -> bool:
        return self.seat.leadership() is not None

    async def wait_until_leader(self) -> None:
        await wait_until_async(lambda: self.is_leader, 10, self.seat.status)

    async def wait_until_applied(self, index: int) -> None:
        await wait_until_async(
            lambda: self.seat.node.state().applied_index >= index, 10, self.seat.node.state
        )

    async def stop(self) -> None:
        """Stop the member as if it had crashed. This is idempotent."""
        if self._election_task.done():
            return
        await cancel_and_wait([self._election_task])
        await self.seat.node.stop()
        await self.local.close()


async def _run_election(seat: RaftElection) -> None:
    while True:
        await seat.step()
        await seat.wait()


async def start(
    folder: Path,
    ports: Sequence[int],
    number: int = 0,
    backend: Backend | None = None,
    **more: int,
) -> Member:
    members = {f"127.0.0.1:{port}": Address("127.0.0.1", port) for port in ports}
    name = list(members)[number]
    folder = folder / str(number)
    local = await Store.open(backend or SQLiteBackend(folder / "store.db"))
    config = RaftConfig(
        node_id=name,
        members=members,
        bind=members[name],
        file=folder / "raft.db",
        secret="a secret of the test, long enough",
        timing=TIMING if len(ports) == 1 else Timing(),
        **more,
    )
    changed: list[str] = []

    async def prepared() -> None:
        return

    seat = RaftElection(
        config, local.database, uri=f"http://node-{number}:3000", prepare=prepared, applied=changed.append
    )
    await seat.start()
    election_task = asyncio.ensure_future(_run_election(seat))
    return Member(seat, local, make_replicated_store(local, seat.propose), changed, election_task)


@asynccontextmanager
async def single_member(folder: Path, backend: Backend | None = None) -> AsyncIterator[Member]:
    """Run a single-member cluster, and yield the member once it is the leader."""
    member = await start(folder, [free_port()], backend=backend)
    try:
        await member.wait_until_leader()
        yield member
    finally:
        await member.stop()


@asynccontextmanager
async def three_members(folder: Path, **more: int) -> AsyncIterator[list[Member]]:
    """Run three members, and yield them once one is the leader."""
    ports = [free_port() for _ in range(3)]
    async with AsyncExitStack() as exit_stack:
        members = []
        for number in range(3):
            members.append(await start(folder, ports, number, **more))
            exit_stack.push_async_callback(_stop_member, members, number)
        await wait_until_async(lambda: any(member.is_leader for member in members), 15)
        yield members


async def _stop_member(members: list[Member], number: int) -> None:
    await members[number].stop()
