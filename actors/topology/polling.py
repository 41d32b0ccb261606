"""Assigns a probe to every known server, and reports servers that are not being polled."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection
from dataclasses import replace

from actors.packed import packed
from actors.probe import Assignment
from actors.probe_room import ProbeCapacity
from actors.ray_nodes import host_probe_capacity, live_nodes, ray_nodes
from actors.topology.probe_set import ProbeSet
from services.config import Settings
from services.host.times import utc_now
from services.host.tls_files import read_copies
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import ReportEvent
from services.model.request_errors import NodeError
from services.monitoring.inventory import Inventory
from services.monitoring.poll_pace import NOTICEABLE_SLOWDOWN
from services.monitoring.poll_priorities import poll_priorities
from services.monitoring.store_sync import StoreSync
from services.mysql.protocol.last_addresses import LastAddress
from services.mysql.watching.watcher import WatchPolicy
from services.node.health_warnings import unpolled_keys, unpolled_servers
from services.policies.logins import polling_login
from services.policies.polling import watch_policy

_COLLECT_SECONDS = 0.25
_COLLECT_SECONDS_PER_SERVER = 1e-4
"""About thirty times what `Polling.arrange` takes for each server."""
_PROBE_SILENCE_SECONDS = 2.0  # in addition to the poll interval


class Polling:
    def __init__(
        self,
        inventory: Inventory,
        store_sync: StoreSync,
        settings: Callable[[], Settings],
        event: ReportEvent,
    ) -> None:
        self.probes = ProbeSet(self._assignment)
        self._inventory = inventory
        self._store_sync = store_sync
        self._settings = settings
        self._event = event
        self._missed: frozenset[InstanceKey] = frozenset()
        self._stopping = self._is_collecting = False
        self._deferred: set[InstanceKey] = set()
        self._has_deferred = asyncio.Event()
        self._host_capacity = host_probe_capacity()

    def _policy(self) -> WatchPolicy:
        settings = self._settings()
        allowed = self._inventory.policy.analysis.hung_check_seconds - settings.InstancePollSeconds
        return replace(watch_policy(settings), late_after=float(allowed))

    def _capacity(self) -> ProbeCapacity:
        most = self._settings().ProbeActorsMax
        return ProbeCapacity(own=most, shared=most) if most else self._host_capacity

    def _assignment(self, keys: tuple[InstanceKey, ...], is_fallback: bool) -> Assignment:
        deposed = self._store_sync.clusters.deposed_to_recheck(utc_now())
        account = polling_login(self._settings())
        known = filter(None, map(self._inventory.instances.get, keys if is_fallback else ()))
        return Assignment(
            account,
            self._policy(),
            keys,
            deposed.intersection(keys) if deposed else deposed,
            files=read_copies(account.tls.paths if account.tls else ()),
            handed_over={server.key: LastAddress.of(server) for server in known},
        )

    async def adopt(self) -> None:
        """Adopt the running probes and poll all servers, because the age of stored state is unknown."""
        with contextlib.suppress(NodeError):
            await self.probes.found(live_nodes(await ray_nodes()))
        await self.probes.kill_leftover_probes(self._inventory.watched, self._capacity())
        await self.arrange()
        await self.probes.poll(self._inventory.watched, burst=False)

    async def arrange(self) -> None:
        if not self._stopping:
            await self.probes.arrange(self._inventory.watched, self._capacity())

    async def arrange_soon(self) -> None:
        """Like `arrange`, which visits all servers, but a large fleet collects its discoveries first."""
        if self._is_collecting:
            return
        self._is_collecting = True
        try:
            await asyncio.sleep(len(self._inventory.instances) * _COLLECT_SECONDS_PER_SERVER)
        finally:
            self._is_collecting = False
        await self.arrange()

    async def watch_probes(self) -> None:
        """Check silent probes. A healthy probe reports at every interval unless its servers are long dead."""
        settings = self._settings()
        silence = settings.InstancePollSeconds + _PROBE_SILENCE_SECONDS
        await self.probes.watch(silence, float(settings.RestartLeaderAfterSeconds))

    async def poll_soon(self, keys: Collection[InstanceKey], *, burst: bool) -> None:
        """Request polls for which no failover waits. A large fleet collects them, and omits bursts."""
        if not self._inventory.pace.probes:
            await self.probes.poll(keys, burst=burst, light=burst)
            return
        self._deferred.update(keys)
        self._has_deferred.set()

    async def send_deferred(self) -> None:
        while await self._has_deferred.wait():
            await asyncio.sleep(_COLLECT_SECONDS)
            await self._inventory.pace.make_way()
            self._has_deferred.clear()
            keys, self._deferred = self._deferred, set()
            await self.probes.poll(keys, burst=False, is_routine=True)

    async def hold(self) -> None:
        """Pause routine work for a moment in a large fleet, because a failover needs the CPU."""
        pace, now = self._inventory.pace, time.monotonic()
        if (paced := pace.probes) and pace.try_hold(now):
            await self.probes.call(paced, lambda probe: probe.hold(pace.held_seconds(now)))

    async def prefer_clusters_with_findings(self) -> None:
        pace, topology = self._inventory.pace, self._inventory.last_topology
        if pace.slowdown(time.monotonic()) < NOTICEABLE_SLOWDOWN:
            return
        preferred, exempt = map(packed, poll_priorities(topology, self._inventory.last_findings.found))
        await self.probes.call(pace.probes, lambda probe: probe.prefer(preferred, exempt))

    async def check(self) -> None:
        """Report servers that are not being polled, and update outdated assignments. Called every second."""
        self._report_missed()
        await self.probes.resend_outdated()

    def _report_missed(self) -> None:
        settings, now = self._settings(), time.monotonic()
        missed = frozenset(unpolled_keys(self._inventory, settings, now))
        if not self._missed.issuperset(missed):
            for message in unpolled_servers(self._inventory, settings, now):
                self._event("watching", message, NO_KEY, "")
        elif self._missed and not missed:
            self._event("watching", "all servers are being polled again", NO_KEY, "")
        self._missed = missed

    async def stop(self) -> None:
        """Kill all probes and prevent new ones from starting."""
        self._stopping = True
        await self.probes.kill_all()
