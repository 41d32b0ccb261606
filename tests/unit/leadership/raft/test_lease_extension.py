"""Lease extensions survive a restart."""

from __future__ import annotations

from pathlib import Path

from services.leadership.consensus.state import HardState, Persist
from services.leadership.raft.storage import Storage


async def test_a_member_remembers_that_it_extends_leases(tmp_path: Path) -> None:
    storage = Storage(tmp_path / "raft.db", "a", frozenset("abc"))
    try:
        await storage.open()
        await storage.write(Persist(hard=HardState(1, None, 0)))
        assert not (await storage.open()).extends_leases
        await storage.write(Persist(extends_leases=True))
        assert (await storage.open()).extends_leases
    finally:
        await storage.close()
        storage.end()
