"""Discovers topologies once for ``orchestray check``, without running a node or changing anything."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Collection

from services.config import Settings
from services.host.timeouts import wait_for
from services.host.times import utc_now
from services.inspection.hostnames import refresh_hostnames
from services.model.instance import CheckOutcome, Observation
from services.model.keys import InstanceKey
from services.monitoring.inventory import Inventory
from services.mysql.watching.watcher import Watcher
from services.policies.logins import polling_login
from services.policies.polling import inventory_policy, watch_policy

_LIMIT_SECONDS = 60.0
_QUERIES_SECONDS = 1.0
_POLL_SECONDS = 0.01


async def survey(settings: Settings, seeds: Collection[InstanceKey]) -> Inventory:
    """Discover the topologies of the seed servers. A server not read within a minute has no check outcome."""
    discovery = _Discovery(settings)
    try:
        with contextlib.suppress(TimeoutError):
            await wait_for(discovery.run(seeds), _LIMIT_SECONDS)
    finally:
        await asyncio.gather(*(watcher.stop() for watcher in discovery.watchers.values()))
    if not settings.uses_sqlite and not settings.RaftEnabled:
        await _mark_backend(discovery.inventory, settings)
    return discovery.inventory


async def _mark_backend(inventory: Inventory, settings: Settings) -> None:
    from services.store.backend import MySQLBackend, backend_of
    from services.store.mysql_session import server_of

    backend = backend_of(settings)
    assert isinstance(backend, MySQLBackend)
    server = await asyncio.to_thread(server_of, backend)
    for key in server.among(inventory.instances.values()) if server is not None else ():
        inventory.set_registered(key, holds_backend=True)


class _Discovery:
    def __init__(self, settings: Settings) -> None:
        self.inventory = Inventory(inventory_policy(settings))
        self.watchers: dict[InstanceKey, Watcher] = {}
        self._login, self._policy = polling_login(settings), watch_policy(settings)
        self._awaited: set[InstanceKey] = set()

    async def run(self, seeds: Collection[InstanceKey]) -> None:
        for key in seeds:
            self.inventory.add(key, time.monotonic(), explicit=True)
        await self._discover()
        deadline = time.monotonic() + _QUERIES_SECONDS
        while any(watcher.is_classifying for watcher in self.watchers.values()):
            if time.monotonic() > deadline:
                break
            await asyncio.sleep(_POLL_SECONDS)
        # Errant transactions are detected only if a source is read after its replicas.
        servers = self.inventory.topology(time.monotonic()).instances
        for depth in sorted({server.replication_depth for server in servers.values()}, reverse=True):
            for key, server in servers.items():
                if (
                    server.replication_depth == depth
                    and server.last_check_outcome is CheckOutcome.OK
                    and key in self.watchers
                ):
                    self._awaited.add(key)
                    self.watchers[key].check_now()
            await self._discover()

    async def _discover(self) -> None:
        """Poll servers, including newly discovered ones, until every known server has been read."""
        while True:
            if not self._awaited or self.inventory.names.names_to_look_up(time.monotonic()):
                await refresh_hostnames(self.inventory, lambda: self._login)
            for key in set(self.inventory.watched) - self.watchers.keys():
                self._awaited.add(key)
                self.watchers[key] = Watcher(key, self._login, self._policy, self._on_observation)
                self.watchers[key].start()
            if not self._awaited and not self.inventory.names.names_to_look_up(time.monotonic()):
                return
            await asyncio.sleep(_POLL_SECONDS)

    def _on_observation(self, seen: Observation) -> None:
        self._awaited.discard(seen.key)
        self.inventory.observe([seen], now=time.monotonic(), utc=utc_now())
