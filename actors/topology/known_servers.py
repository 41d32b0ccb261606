"""Maintains the known servers: merges probe reports, and adds, checks or forgets servers on request."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Coroutine
from dataclasses import replace
from typing import Any

import structlog

from actors.clients import LeaderClient
from actors.topology.background_discovery import BackgroundDiscovery
from actors.topology.polling import Polling
from actors.topology.single_checks import check_once, locate_errant
from services.config import Settings
from services.host.timeouts import wait_for
from services.host.times import add_seconds, utc_now
from services.inspection.hostnames import look_up, refresh_hostnames
from services.inspection.memory_survey import read_restart_setup
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.keys import NO_KEY, InstanceKey, InvalidInstanceKeyError
from services.model.poll_reports import FullReport, Report
from services.model.records.recoveries import ReportEvent
from services.model.rejoin_state import errant_or_extra_gtids
from services.model.request_errors import (
    LoginRefusedError,
    NodeError,
    RefusedError,
    RequestUnconfirmedError,
    UnknownClusterError,
    UnknownInstanceError,
)
from services.model.topology.tree import Topology
from services.monitoring.inventory import Inventory
from services.monitoring.poll_changes import Changes, confirming_polls
from services.monitoring.store_sync import StoreSync
from services.mysql.clients.active_clients import count_active_clients, list_connections
from services.mysql.errors import MySQLError
from services.planning.setup.model import ServerSetup
from services.policies.logins import polling_login
from services.registrations.topology_snapshots import PeriodicSnapshots, SnapshotCluster
from services.store.errors import StoreError

_GATHER_SECONDS = 0.05
"""The maximum time that an analysis waits for polls of an unreachable server's neighbours."""
_log = structlog.get_logger(__name__)
_FRESH_POLL_SECONDS = 3.0
_PRIORITY_SECONDS = 30.0


class KnownServers:
    """The known servers. Calls ``analyse`` when findings may have changed, ``show`` to update gateways."""

    def __init__(
        self,
        inventory: Inventory,
        store_sync: StoreSync,
        settings: Callable[[], Settings],
        *,
        event: ReportEvent,
        spawn: Callable[[Coroutine[Any, Any, None]], None],
        analyse: Callable[[Collection[InstanceKey]], None],
        show: Callable[[], None],
    ) -> None:
        self.inventory = inventory
        self.store_sync = store_sync
        self.polling = Polling(inventory, store_sync, settings, event)
        self._settings = settings
        self._event = event
        self._spawn = spawn
        self._analyse = analyse
        self._show = show
        self._leader = LeaderClient()
        self._is_gathering = False
        self._urgent: set[InstanceKey] = set()  # servers whose clusters the next analysis must cover
        self._prioritised: dict[InstanceKey, float] = {}  # until when
        self._polled = asyncio.Event()  # replaced after each report
        self._in_background = BackgroundDiscovery(
            lambda key: self.discover(key, background=False),
            lambda key, why: event("discovered", f"not added: {why}", key, ""),
            spawn,
        )

    def now(self) -> Topology:
        return self.inventory.topology(time.monotonic())

    def add_seeds(self) -> None:
        settings, seeds = self._settings(), []
        for seed in settings.DiscoverySeeds:
            try:
                seeds.append(InstanceKey.parse(seed, settings.DefaultInstancePort))
            except InvalidInstanceKeyError as error:
                self._event("configuration", f"DiscoverySeeds: {error}", NO_KEY, "")
        for key in seeds:
            self.inventory.add(key, time.monotonic(), is_seed=True)
        self.store_sync.seed(seeds)

    # probe reports

    def merge(self, reports: list[tuple[InstanceKey, Report]]) -> tuple[Changes, tuple[InstanceKey, ...]]:
        """Merge a probe's reports. Return the changes, and the servers for which a full report is needed."""
        changes, lacking = self.inventory.read(reports, now=time.monotonic(), utc=utc_now())
        for key, report in reports:
            seen = report.observation if isinstance(report, FullReport) else report
            known = self.inventory.instances.get(key)
            self.store_sync.measured.check(
                key,
                seen.latency_seconds,
                known.last_check_error if known is not None else "",
                outcome=known.last_check_outcome.value if known is not None else "unknown",
                age_seconds=seen.age_seconds,
            )
        self._polled.set()
        self._polled = asyncio.Event()
        return changes, lacking

    async def polled(self, keys: Collection[InstanceKey], *, since: float, until: float) -> None:
        """Wait until all given servers have been polled after ``since``, or until the deadline ``until``."""

        def is_awaited(key: InstanceKey) -> bool:
            instance = self.inventory.instances.get(key)
            return instance is not None and instance.checked_at < since

        while any(map(is_awaited, keys)):
            left = until - time.monotonic()
            if left <= 0:
                return
            with contextlib.suppress(TimeoutError):
                await wait_for(self._polled.wait(), left)

    async def handle_changes(self, changes: Changes) -> None:
        self.store_sync.save((*changes.polled, *changes.tracked), moved=changes.moved)
        is_busy = self.inventory.has_backlog
        for key, note in changes.messages:
            cluster = (self.inventory.last_topology if is_busy else self.now()).cluster_of(key)
            self._event("check", note, key, cluster.name if cluster is not None else "")
        if deposed := self.store_sync.clusters.deposed_keys:
            for instance in (*changes.polled, *changes.moved, *changes.blocked):
                if instance.key in deposed:
                    self._spawn(self._fence_deposed(instance))
        if self.inventory.pace.probes:  # in a large fleet, only what a recovery may wait for is urgent
            changes = replace(changes, urgent=frozenset(filter(self._is_recoverable, changes.urgent)))
        urgent_polls = self._request_polls(changes)
        if changes.affects_analysis:
            self._analyse_soon(changes, urgent_polls)
        await self._handle_renamed_and_dropped(changes)
        if changes.recheck:
            self._spawn(self.polling.poll_soon(changes.recheck, burst=False))
        if changes.discovered:
            self._report_found(changes.discovered)
            self._spawn(self.polling.arrange_soon())
            await self.store_sync.identify(self.now())
        if changes.has_significant_changes:  # other changes can wait for the push after the next analysis
            self._show()

    def _request_polls(self, changes: Changes) -> Collection[InstanceKey]:
        """Poll the neighbours of failed servers, and return those that can confirm a failure.

        The calls run in the background, so that a hung probe cannot block the reporting probe.
        """
        inventory, urgent = self.inventory, changes.poll_now
        if inventory.pace.probes:
            urgent = frozenset(filter(self._is_recoverable, confirming_polls(changes, inventory.instances)))
            if others := changes.poll_now - urgent:
                self._spawn(self.polling.poll_soon(others, burst=True))
        if urgent:
            self._spawn(self.polling.probes.poll(urgent, burst=True, light=True))
            if inventory.pace.probes and any(map(self._is_failed_master, changes.urgent)):
                self._spawn(self.polling.hold())
        return urgent

    def _is_recoverable(self, key: InstanceKey) -> bool:
        """Return whether a recovery filter includes the server's cluster."""
        cluster, policy = self.inventory.last_topology.cluster_of(key), self.inventory.policy.analysis
        filters = policy.recovers_master, policy.recovers_intermediate_master
        return cluster is None or any(includes(cluster.name, cluster.alias) for includes in filters)

    def _is_failed_master(self, key: InstanceKey) -> bool:
        server, cluster = self.inventory.instances.get(key), self.inventory.last_topology.cluster_of(key)
        return (
            server is not None
            and cluster is not None
            and cluster.master_key == key
            and server.last_check_outcome.is_connection_failure
        )

    def prioritise(self, keys: Collection[InstanceKey]) -> None:
        """Treat these servers' reports as urgent for a while, because the Leader is changing them."""
        now = time.monotonic()
        self._prioritised = {key: until for key, until in self._prioritised.items() if until > now}
        self._prioritised |= dict.fromkeys(keys, now + _PRIORITY_SECONDS)

    def _analyse_soon(self, changes: Changes, polls: Collection[InstanceKey]) -> None:
        """Analyse now, or once the neighbours of a failed server have been polled.

        Only those polls can confirm a failure, and analysing after each one would delay the rest. If any
        neighbour is distant, analyse immediately, so that the Leader can open its sessions in the meantime.
        """
        now = time.monotonic()
        self._urgent |= changes.urgent
        self._urgent.update(
            server.key for server in changes.polled if self._prioritised.get(server.key, 0.0) > now
        )
        if self._is_gathering or (self.inventory.has_backlog and not self._urgent):
            return
        neighbours = (self.inventory.instances[key] for key in polls)
        if changes.polled or not polls or any(server.is_distant for server in neighbours):
            self._analyse_now()
        else:
            self._is_gathering = True
            self._spawn(self._analyse_when_polled(polls, now))

    async def _analyse_when_polled(self, keys: Collection[InstanceKey], since: float) -> None:
        try:
            await self.polled(keys, since=since, until=since + _GATHER_SECONDS)
        finally:
            self._is_gathering = False
        self._analyse_now()

    def _analyse_now(self) -> None:
        urgent, self._urgent = self._urgent, set()
        self._analyse(urgent)

    async def _fence_deposed(self, instance: Instance) -> None:
        """Pass a reachable deposed master to the Leader, which fences it before doing anything else."""
        with contextlib.suppress(NodeError):
            await self._leader.fence_deposed(instance)

    async def _handle_renamed_and_dropped(self, changes: Changes) -> None:
        """Remove stored data for the old names of renamed servers and for servers that were dropped."""
        for before, key in changes.renamed:
            self._event("discovered", f"{before} is now known as {key}", key, "")
            await self.store_sync.renamed(before, key)
        if changes.dropped and self.store_sync.is_leader:
            with contextlib.suppress(StoreError):
                await self.store_sync.forget(changes.dropped)
        if changes.renamed or changes.dropped:
            self._spawn(self.polling.arrange_soon())

    # periodic tasks

    async def keep_names(self) -> None:
        await self._announce_discovered(
            await refresh_hostnames(self.inventory, lambda: polling_login(self._settings()))
        )
        await self._handle_renamed_and_dropped(Changes(renamed=self.inventory.take_renames()))

    async def _announce_discovered(self, keys: frozenset[InstanceKey]) -> None:
        self._report_found(keys)
        if keys:
            await self.polling.arrange()

    def _report_found(self, keys: frozenset[InstanceKey]) -> None:
        # An idle source lists a retired replica for a while, so each poll adds it, only to drop it again.
        for key in sorted(keys - self.inventory.retired):
            self._event("discovered", f"found {key}", key, "")

    async def forget_unseen(self) -> None:
        """Forget servers that have not been seen for too long. The leader does this; other nodes follow."""
        hours = self._settings().UnseenInstanceForgetHours
        if not hours:
            return
        if not self.store_sync.is_leader:
            await self.store_sync.clusters.forget_empty(time.monotonic(), 3600.0 * hours)  # resets the timers
            return
        limit = add_seconds(utc_now(), -3600.0 * hours)
        keys = self.inventory.polls.long_unseen_servers(time.monotonic(), limit, 3600.0 * hours)
        if keys:
            _log.info("forgetting unseen instances", hours=hours, instances=[str(key) for key in keys])
            await self.forget(list(keys))
        with contextlib.suppress(StoreError):  # retried on the next run
            await self.store_sync.clusters.forget_empty(time.monotonic(), 3600.0 * hours)

    async def take_snapshots(self, regular: PeriodicSnapshots) -> None:
        async def register(snapshot: SnapshotCluster) -> None:
            await self._leader.register(snapshot)

        if self.store_sync.is_leader:
            now = time.monotonic()
            await regular.take_if_due(self.inventory.topology(now), self._settings(), now, register)

    async def update_deposed(self) -> None:
        """Return deposed masters to normal polling once they have rejoined their cluster."""
        ended = await self.store_sync.outside_changes.record(self.now())
        if ended:
            await self.polling.probes.renew(ended)

    async def follow_promotion(self, old: InstanceKey, new: InstanceKey) -> None:
        """Record that an operator has promoted ``new`` in place of ``old``. Raises RefusedError."""
        old, new = self._resolve_known(old), self._resolve_known(new)
        now = time.monotonic()
        await self.polling.probes.poll({old, new}, burst=False)
        await self.polled({old, new}, since=now, until=now + _FRESH_POLL_SECONDS)
        topology = self.now()
        try:
            why = await self.store_sync.outside_changes.follow_promotion(
                topology.instances[old], topology.instances[new], topology
            )
        except StoreError as error:
            raise RequestUnconfirmedError(f"the new master was not stored: {error}") from None
        if why:
            raise RefusedError(why, new)
        await self.polling.probes.renew({old, new})

    async def synchronise(self) -> None:
        """Read registrations from the store, along with servers that other nodes discovered or forgot."""
        try:
            new = await self.store_sync.synchronise()
        except StoreError as error:
            _log.warning("the store cannot be read", reason=str(error))
            return
        if new:
            await self.polling.arrange()

    # requests

    async def discover(self, key: InstanceKey, background: bool) -> Instance | None:
        """Check a server once, and start monitoring it if it is reachable.

        Returns None if a filter excludes the server, or if ``background`` is set and the check was queued.
        """
        inventory = self.inventory
        if inventory.policy.ignores_host(key):
            return None
        if background:
            self._in_background.add(key)
            return None
        if not inventory.names.is_resolved(key):
            await self._announce_discovered(await look_up(inventory, key.hostname))
        key = inventory.names.resolve(key)
        observation = await check_once(key, self._settings())
        if observation.instance is None and key not in inventory.instances:
            raise _check_failed_error(observation)
        if inventory.add(key, time.monotonic(), explicit=True):
            self._event("discovered", f"found {key}", key, "")
            self._spawn(self.polling.arrange_soon())
        changes = await self._merge_requested_check(observation)
        key = inventory.names.resolve(key)
        if key in changes.dropped:
            return None
        await self.store_sync.identify(self.now())
        return self.now().instances[key]

    async def refresh(self, key: InstanceKey) -> None:
        """Check a known server immediately. Raises RefusedError with the reason if the check fails."""
        await self._merge_requested_check(await check_once(self._resolve_known(key), self._settings()))

    async def _merge_requested_check(self, observation: Observation) -> Changes:
        """Merge the result of a requested check. Raises RefusedError if the check failed.

        A failure is not merged. Instead, the server's probe polls it immediately, and that result is used.
        """
        if observation.instance is None:
            await self.polling.probes.poll([observation.key], burst=True)
            raise _check_failed_error(observation)
        known = self.inventory.instances.get(observation.key)
        if known is not None and known.master_settings not in (None, observation.instance.master_settings):
            self._spawn(self.polling.probes.poll([known.key], burst=False))  # or it reports the old values
        changes = self.inventory.observe_on_request([observation], now=time.monotonic(), utc=utc_now())
        await self.handle_changes(changes)
        return changes

    def _resolve_known(self, key: InstanceKey) -> InstanceKey:
        key = self.inventory.names.resolve(key)
        if key not in self.inventory.instances:
            raise UnknownInstanceError(f"Cannot read instance: {key}")
        return key

    async def locate_errant(self, key: InstanceKey) -> tuple[str, ...]:
        """Return the binary logs that contain a server's errant transactions. Raises RefusedError."""
        topology = self.now()
        known = topology.instances.get(key)
        if known is None:
            raise UnknownInstanceError(f"Cannot read instance: {key}")
        masters = (
            topology.instances.get(cluster.master_key)
            for cluster in topology.clusters
            if cluster.id and cluster.id == known.cluster_id and not cluster.is_fragment
        )
        if not (errant := errant_or_extra_gtids(known, next(masters, None))):
            raise RefusedError(f"{key}: no errant-gtid", None)
        return await locate_errant(known, errant, self._settings())

    async def count_clients(self, key: InstanceKey, with_idle: bool) -> int:
        """Count the clients that are using a server. One that cannot be read has none to wait for."""
        with contextlib.suppress(MySQLError):
            key, account = self._resolve_known(key), polling_login(self._settings())
            if with_idle:
                return len(await list_connections(key, account))
            return await count_active_clients(key, account)
        return 0

    async def read_setup(self, key: InstanceKey) -> ServerSetup | None:
        known = self.now().instances.get(key)
        return None if known is None else await read_restart_setup(known, self._settings())

    async def forget(self, keys: list[InstanceKey]) -> None:
        """Remove servers from memory and the store. Raises UnknownInstanceError before removing any."""
        keys = list(map(self._resolve_known, keys))
        self.inventory.forget(keys, time.monotonic())
        try:
            await self.store_sync.forget(keys)
        except StoreError as error:
            raise RequestUnconfirmedError(f"removed from memory, but not from the store: {error}") from None
        for key in keys:
            self._event("forgotten", f"forgot {key}", key, "")
        await self.polling.arrange()

    async def forget_cluster(self, name: str) -> None:
        topology = self.now()
        cluster = topology.cluster_by_name(name)
        if cluster is None:
            raise UnknownClusterError(f"unknown cluster {name!r}")
        await self.forget([key for key in cluster.instance_keys if key in topology.instances])
        if not cluster.is_fragment:
            try:
                await self.store_sync.clusters.clear_deposed_masters(cluster.id)
            except StoreError as error:
                raise RequestUnconfirmedError(f"the old masters are still marked deposed: {error}") from None

    async def learn(self, keys: list[InstanceKey]) -> None:
        """Add servers that other raft members have discovered."""
        now = time.monotonic()
        await self._announce_discovered(frozenset(key for key in keys if self.inventory.add(key, now)))

    def hostname_resolves(self) -> dict[str, tuple[str, int]]:
        """Return each cached host name with its resolved name and expiry time, in Unix nanoseconds."""
        now, clock = time.monotonic(), time.time()
        return {
            name: (known.name, int((clock + known.until - now) * 1e9))
            for name, known in self.inventory.names.cache(self.inventory.instances, now).items()
        }


def _check_failed_error(observation: Observation) -> RefusedError:
    words = observation.outcome.orchestrator_error_text
    reason = observation.error or observation.outcome.value
    kind = LoginRefusedError if observation.outcome is CheckOutcome.DENIED else RefusedError
    return kind(f"{observation.key}: {reason}{f' ({words})' if words else ''}")
