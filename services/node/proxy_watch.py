"""Records which proxies have stopped following their clusters, so that the next leader knows them too."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from heapq import nsmallest

from services.config import Settings, settings_for
from services.host.lookups import Lookups, addresses_of, own_address_towards
from services.host.timeouts import wait_for
from services.model.addresses import is_address, is_loopback
from services.model.keys import InstanceKey
from services.model.records.proxies import KnownProxy, ProxyReport, with_checks, with_needs
from services.model.topology.tree import Cluster, Topology
from services.mysql.clients.active_clients import client_hosts
from services.mysql.errors import MySQLError
from services.policies.logins import polling_login
from services.store.attribute_records import PROXIES
from services.store.store import Store

_CLUSTERS_PER_ROUND = 20
_CLIENT_SECONDS = 60.0
"""A client counts for this long after it was seen, because many connect anew for each request."""
_LOOKUP_SECONDS = 2.0
_LOOKUPS = Lookups("proxy-clients", 2)


class ProxyWatch:
    """Call `run` regularly, on the leader."""

    def __init__(self, store: Store, settings: Callable[[], Settings]) -> None:
        self._store, self._settings = store, settings
        self._handled_at: dict[str, float] = {}
        self._clients_at: dict[tuple[str, str], float] = {}

    async def run(
        self, topology: Topology, stored: Mapping[str, tuple[KnownProxy, ...]], report: ProxyReport
    ) -> bool:
        """Return whether a record has changed. Raises StoreError."""
        due = []
        for cluster in topology.clusters if stored or report.heard else ():
            known = stored.get(cluster.id, ())
            if not cluster.is_fragment and (known or cluster.id in report.heard):
                proxies = self._updated(cluster, known, topology, report)
                if tuple(proxies) != known or any(proxy.silent_since for proxy in proxies):
                    due.append((cluster, proxies))
        now = time.monotonic()
        self._handled_at = {cluster.id: self._handled_at.get(cluster.id, 0.0) for cluster, _ in due}
        self._clients_at = {pair: at for pair, at in self._clients_at.items() if now - at < _CLIENT_SECONDS}
        chosen = nsmallest(_CLUSTERS_PER_ROUND, due, key=lambda pair: self._handled_at[pair[0].id])
        self._handled_at |= {cluster.id: now for cluster, _ in chosen}
        records = await asyncio.gather(*(self._with_needs(*pair) for pair in chosen))
        changed = {
            cluster.id: record
            for (cluster, _), record in zip(chosen, records, strict=True)
            if record != stored.get(cluster.id, ())
        }
        for cluster_id, record in changed.items():
            await PROXIES.put(self._store, cluster_id, record)
        return bool(changed)

    def _updated(
        self, cluster: Cluster, known: tuple[KnownProxy, ...], topology: Topology, report: ProxyReport
    ) -> list[KnownProxy]:
        if not self._settings().HAProxyAgentAddress:
            return []
        master, heard, brief = topology.instances.get(cluster.master_key), {}, set()
        for peer, writer in report.heard.get(cluster.id, {}).items():
            address = peer
            if is_loopback(peer) and master is not None:  # other nodes and the servers see another address
                address = own_address_towards(master.ip_address) or peer
            heard[address] = writer
            brief |= {address} if (cluster.id, peer) in report.brief else set()
        return with_checks(known, heard, brief, int(time.time()) if report.is_complete else None)

    async def _with_needs(self, cluster: Cluster, proxies: list[KnownProxy]) -> tuple[KnownProxy, ...]:
        settings = settings_for(self._settings(), cluster.name, cluster.alias)
        silent = [proxy for proxy in proxies if proxy.silent_since and settings.RequireFollowingProxies]
        for writer in {proxy.writer for proxy in silent}:
            hosts = await self._client_addresses(writer)
            for proxy in (proxy for proxy in silent if proxy.writer == writer):
                pair = cluster.id, proxy.address
                if proxy.is_needed if hosts is None else proxy.address in hosts:
                    self._clients_at[pair] = time.monotonic()
        since = time.monotonic() - _CLIENT_SECONDS
        used = [
            one.address
            for one in silent
            if self._clients_at.get((cluster.id, one.address), -math.inf) > since
        ]
        return with_needs(proxies, used, int(time.time()), is_required=settings.RequireFollowingProxies)

    async def _client_addresses(self, server: InstanceKey) -> set[str] | None:
        """Return None if the server cannot be read, as when a failover has just replaced it."""
        try:
            hosts = await client_hosts(server, polling_login(self._settings()))
        except MySQLError:
            return None
        addresses = set(filter(is_address, hosts))
        with suppress(OSError, TimeoutError):  # without skip_name_resolve, the server shows names
            lookups = (_LOOKUPS.run(addresses_of, host) for host in hosts - addresses)
            addresses.update(*await wait_for(asyncio.gather(*lookups), _LOOKUP_SECONDS))
        return addresses
