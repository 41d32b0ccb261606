"""Stores that an IO thread is being restarted outside a journal, so that any leader can complete that."""

from __future__ import annotations

import contextlib
import zlib
from collections.abc import AsyncIterator, Iterable

from services.model.keys import InstanceKey
from services.mysql.session import FencedSession
from services.store.errors import StoreError
from services.store.store import Store


class OpenRestarts:
    """Each record has the replica's original ``replica_net_timeout``, which a witness test lowers."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._net_timeouts: dict[InstanceKey, int] = {}

    def __contains__(self, key: InstanceKey) -> bool:
        return key in self._net_timeouts

    def take_over(self, stored: Iterable[tuple[InstanceKey, int]]) -> None:
        self._net_timeouts = dict(stored)

    @contextlib.asynccontextmanager
    async def recorded(self, cluster_id: str, session: FencedSession, term: int) -> AsyncIterator[int]:
        """Store and yield the original timeout. If the body fails, `Witnesses.restore` finds the record."""
        key = session.key
        # A host name may be too long for the store.
        name = f"{cluster_id}/{zlib.crc32(str(key).encode()):08x}"
        (row,) = await session.read(f"SELECT @@global.{session.dialect.net_timeout} AS seconds")
        net_timeout = self._net_timeouts.get(key, int(row["seconds"]))
        await self._store.witnesses.begin(name, key, net_timeout, term=term)
        self._net_timeouts[key] = net_timeout
        yield net_timeout
        with contextlib.suppress(StoreError):  # `Witnesses.restore` retries it
            await self.forget(name, key)

    async def forget(self, name: str, key: InstanceKey) -> None:
        self._net_timeouts.pop(key, None)
        await self._store.witnesses.end(name)
