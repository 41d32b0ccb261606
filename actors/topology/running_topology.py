"""The state of a started Topology actor: the known servers, their findings and the gateways."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Collection
from functools import partial
from typing import Any

import structlog

from actors.clients import LeaderClient
from actors.events import EventRecord
from actors.packed import packed
from actors.spec import Configuration, NodeSpec
from actors.tasks import Periodic
from actors.topology.gateway_set import GatewaySet
from actors.topology.incoming_reports import IncomingReports
from actors.topology.known_servers import KnownServers
from actors.topology.masters import MasterReports
from actors.topology.node_supervisor import NodeSupervisor
from actors.topology.pushes import State
from actors.topology.standby_replicas import StandbyReplicas
from services.changes.cluster_view import ClusterView
from services.config import ConfigurationError, Settings, changed_keys
from services.config.credentials import Credentials
from services.healing.reinstalled_servers import untag_reinstalled
from services.host.times import utc_now
from services.inspection.login_checks import LoginChecks
from services.inspection.memory_losses import MemoryLosses
from services.inspection.readiness_tests import ReadinessTests
from services.leadership.replicated_store.store import Propose, make_replicated_store
from services.model.instance import CheckOutcome
from services.model.keys import NO_KEY, InstanceKey
from services.model.request_errors import NodeError, RefusedError, RequestUnconfirmedError
from services.monitoring.fast_polling import FastPollSelector
from services.monitoring.inventory import Inventory
from services.monitoring.silent_receivers import SilentReceivers
from services.monitoring.store_sync import StoreSync
from services.mysql.catalog import is_known_empty
from services.node.finding_log import FindingLog
from services.node.finding_webhooks import FindingWebhooks
from services.node.health_warnings import collect_warnings
from services.node.leader_handover import LeaderHandover
from services.node.log_copies import LogForwarder
from services.node.proxy_watch import ProxyWatch
from services.node.recovery_totals import RecoveryTotals
from services.node.startup_checks import refuse_unusable_raft_credentials
from services.node.verdicts import read_stored_blockers
from services.policies.polling import inventory_policy, login
from services.recovery.reason_events import NotRecovered
from services.registrations.topology_snapshots import PeriodicSnapshots
from services.store.backend import backend_of
from services.store.errors import StoreError, StoreTimeoutError, StoreUnavailableError
from services.store.store import Store

_log = structlog.get_logger(__name__)


class RunningTopology:
    """The components of a `TopologyActor`. Create them with ``load``, then call ``start`` to begin work."""

    def __init__(
        self, spec: NodeSpec, run: str, configuration: Configuration, store: Store, periodic: Periodic
    ) -> None:
        self._spec, self._store = spec, store
        self._warnings: tuple[str, ...] = ()
        self._has_backlog = asyncio.Event()
        self._undecided = FastPollSelector()
        self._masters = MasterReports()
        self._logins = LoginChecks()
        self._credentials: tuple[Credentials, ...] = ()
        self._credentials_error = ""
        self._standby = StandbyReplicas()
        self._configuration = configuration
        self._periodic = periodic
        self._copies = LogForwarder(
            store.audit, lambda: self.settings, spec.folder / "audit-copied", self._cluster_name
        )
        settings = configuration.settings
        inventory = Inventory(inventory_policy(settings, spec.hostname, spec.token))
        store_sync = StoreSync(store, inventory, self.event, in_raft=settings.RaftEnabled)
        self.gateways = GatewaySet(spec, run, self._gateway_state, store_sync.measured.take, periodic)
        self._recovery_totals = RecoveryTotals(store, store_sync.measured.totals)
        self._receivers = SilentReceivers()
        self._proxies = ProxyWatch(store, lambda: self.settings)
        self._memory_losses = MemoryLosses()
        self._leader = LeaderClient()
        self.handover = LeaderHandover(periodic.spawn, self.event, self._send_to_leader)
        self._finding_hooks = FindingWebhooks(
            lambda: self.settings, self.event, is_leader=lambda: store_sync.is_leader
        )
        self._finding_log = FindingLog(
            inventory,
            lambda: self.settings,
            partial(read_stored_blockers, store),
            self.event,
            self._finding_hooks.send,
        )
        self.readiness = ReadinessTests(
            store, inventory, self._finding_log.outlooks, lambda: self.settings, spec.hostname
        )
        self.servers = KnownServers(
            inventory,
            store_sync,
            lambda: self.settings,
            event=self.event,
            spawn=periodic.spawn,
            analyse=self._analyse_changes,
            show=self.gateways.changed,
        )
        self.reports = IncomingReports(self.servers, self._digest)
        self._supervisor = NodeSupervisor(
            spec, self.gateways, self.servers.polling, lambda: self.settings, self.event
        )
        self.leader_signs = self._supervisor.leader_signs

    @classmethod
    async def load(cls, spec: NodeSpec, run: str, periodic: Periodic) -> RunningTopology:
        """Open the store and load the known servers. Raises StoreError or any `Configuration` error."""
        configuration = Configuration(spec)
        store = await Store.open_when_reached(backend_of(configuration.settings))
        if configuration.settings.RaftEnabled:
            store = make_replicated_store(store, _proposer_through(LeaderClient()))
        running = cls(spec, run, configuration, store, periodic)
        try:
            await running.servers.store_sync.load()
        except BaseException as error:
            if isinstance(error, StoreUnavailableError) and not configuration.settings.uses_sqlite:
                return running  # poll the seeds for now, and load the store once it is available
            await store.close()
            raise
        return running

    def start(self) -> None:
        servers, every = self.servers, self._periodic.every
        servers.add_seeds()
        self._update_warnings()
        self.gateways.changed()
        self._periodic.spawn(servers.polling.adopt())
        self._periodic.run(servers.polling.probes.update_fallback)
        self._periodic.run(self._work_off_backlog)
        self._periodic.run(servers.polling.send_deferred)
        every(1.0, self._tick)
        every(1.0, self._report_masters)
        every(1.0, self._log_findings)
        every(2.0, lambda: self._standby.send(servers.now(), self.settings))
        every(1.0, self._copy_audit)
        every(1.0, self._untag_reinstalled)
        every(2.0, self._follow_credentials_files)
        every(4.0, self._check_logins)
        every(1.0, self._test_readiness)
        every(2.0, self._compare_positions)
        every(1.0, self._watch_proxies)
        every(2.0, self._examine_memory_tables)
        every(0.5, servers.keep_names)
        every(60.0, servers.forget_unseen)
        every(60.0, partial(servers.take_snapshots, PeriodicSnapshots(time.monotonic())))
        every(1.0, servers.polling.check)
        every(2.0, servers.polling.watch_probes)
        every(3.0, servers.polling.prefer_clusters_with_findings)
        every(5.0, servers.synchronise)
        every(5.0, self._recovery_totals.update)
        self._supervisor.start(self._periodic)
        self.gateways.start()

    async def stop(self) -> None:
        """Kill the probes and flush pending writes. Stop the periodic tasks first."""
        self.gateways.stop()
        await self._finding_hooks.stop()
        await self.servers.polling.stop()
        await self.servers.store_sync.close()
        await self._store.close()

    @property
    def settings(self) -> Settings:
        return self._configuration.settings

    async def _send_to_leader(self, view: ClusterView) -> NotRecovered:
        """Pass a view to the Leader. If a failover is about to start, routine work makes way for it."""
        cluster, inventory = view.cluster, self.servers.inventory
        is_due = cluster.master_key not in self.handover.not_acted_upon and any(
            finding.actionable and finding.analyzed_instance_key == cluster.master_key
            for finding in view.findings
        )
        if is_due and inventory.policy.analysis.recovers_master(cluster.name, cluster.alias):
            self._periodic.spawn(self.servers.polling.hold())
        self._periodic.spawn(self._finding_log.log_failures(view))
        return await self._leader.receive_findings(packed(view))

    async def _log_findings(self) -> None:
        if self.servers.store_sync.is_loaded:  # otherwise downtimes and deposed masters are unknown
            await self.servers.inventory.pace.make_way()
            await self._finding_log.update()

    def _digest(self) -> None:
        self.servers.inventory.findings(time.monotonic(), ())
        self.gateways.changed()

    async def _tick(self) -> None:
        await self.servers.inventory.pace.make_way()
        servers = self.servers
        servers.store_sync.measured.totals.poll_slowdown = servers.inventory.pace.slowdown(time.monotonic())
        servers.store_sync.apply_registrations(utc_now())
        self.analyse()
        self._update_warnings()
        self.gateways.changed()
        self._periodic.spawn(self._poll_undecided())
        self._periodic.spawn(servers.store_sync.identify(servers.now()))
        self._periodic.spawn(servers.update_deposed())
        self._periodic.spawn(servers.store_sync.save_cluster_records())

    async def _report_masters(self) -> None:
        if self._masters.update_readers(self.servers.now(), self.settings, self.servers.inventory.retired):
            self.gateways.changed()
        await self._masters.send(self.servers.now(), self.settings)

    async def _poll_undecided(self) -> None:
        undecided = self._undecided.at(self.servers.inventory, time.monotonic())
        if undecided:
            await self.servers.polling.poll_soon(undecided, burst=False)

    def _analyse_changes(self, urgent: Collection[InstanceKey]) -> None:
        """Analyse now. In a large fleet each analysis is costly, so routine changes join the backlog."""
        if urgent or not self.servers.inventory.pace.probes:
            self.analyse(urgent)
        else:
            self._has_backlog.set()

    def analyse(self, urgent: Collection[InstanceKey] = ()) -> None:
        """Analyse the topology and report the current problems to the Leader.

        If many clusters have changed, those of the ``urgent`` servers go first, and the rest follow in turns.
        """
        inventory = self.servers.inventory
        if self.servers.store_sync.is_loaded:  # otherwise downtimes and deposed masters are unknown
            self.handover.report(inventory, urgent)
        else:
            inventory.findings(time.monotonic(), urgent)
        if inventory.has_backlog or self.handover.has_backlog:
            self._has_backlog.set()

    async def _work_off_backlog(self) -> None:
        """Continue postponed analyses, forever. Two thirds of the time remain for merging reports."""
        while await self._has_backlog.wait():
            await self.servers.inventory.pace.make_way()
            self._has_backlog.clear()
            began = time.monotonic()
            self.analyse()
            self.gateways.changed()
            await asyncio.sleep(0)  # sending the views to the Leader is part of the cost
            await asyncio.sleep(2 * (time.monotonic() - began))

    def report_again(self) -> None:
        """Report all problems again, after a change of leadership."""
        self.handover.forget_reported()
        self.analyse()

    def report_unresolved(self) -> None:
        """Report the known problems again, because a new registration may allow their recovery."""
        self.handover.forget_unresolved()
        self.analyse()

    def event(self, kind: str, message: str, instance: InstanceKey, cluster: str) -> None:
        _log.info(kind, message=message, instance=str(instance), cluster=cluster)
        self.publish((utc_now(), kind, message, instance, cluster, ""))

    def publish(self, *events: EventRecord) -> None:
        for _, kind, message, *_ in events:
            if kind != "debug" or self.settings.Debug:
                self._copies.event(kind, message)
        self.gateways.changed(*events)

    async def _untag_reinstalled(self) -> None:
        servers, is_empty = self.servers, partial(is_known_empty, login=login(self.settings))
        if servers.store_sync.is_leader:
            with contextlib.suppress(StoreError):  # the health check reports store errors
                await untag_reinstalled(self._store, servers.now(), servers.inventory.registered, is_empty)

    async def _copy_audit(self) -> None:
        with contextlib.suppress(StoreError):  # the health check reports store errors
            await self._copies.copy_audit()

    def _cluster_name(self, key: InstanceKey) -> str:
        cluster = self.servers.now().cluster_of(key)
        return cluster.name if cluster is not None else ""

    def _gateway_state(self) -> State:
        now = time.monotonic()
        inventory, store_sync = self.servers.inventory, self.servers.store_sync
        return State(
            topology=inventory.topology(now),
            changed_instances=inventory.changed_instances,
            restated_instances=inventory.restated_instances,
            findings=inventory.last_findings,
            not_acted_upon=self.handover.not_acted_upon,
            configuration=self._configuration.loaded,
            recoveries_enabled=store_sync.recoveries_enabled,
            store_error=store_sync.last_error,
            warnings=self._warnings,
            readers=self._masters.readers,
        )

    def _update_warnings(self) -> None:
        own = collect_warnings(self.servers.inventory, self.settings, time.monotonic())
        self._warnings = (
            *own,
            *self.servers.polling.probes.warnings(),
            *self._masters.problems,
            *self._copies.problems,
            *self._logins.warnings(self.servers.inventory.instances),
            *filter(None, [self._credentials_error, self.servers.store_sync.warning]),
        )

    async def reload(self, extra: str) -> tuple[str, ...]:
        """Reload and apply the configuration. See `TopologyActor.reload`."""
        before = self.settings
        try:
            pending = self._configuration.reload(extra, check=refuse_unusable_raft_credentials)
        except ConfigurationError as error:
            raise RefusedError(str(error)) from None
        except OSError as error:
            raise RefusedError(f"cannot save a copy of the configuration: {error}") from None
        changed = ", ".join(changed_keys(before, self.settings)) or "nothing"
        waiting = f"; restart required for: {', '.join(pending)}" if pending else ""
        self.event("reload", f"configuration reloaded, changed: {changed}{waiting}", NO_KEY, "")
        await self._apply_settings()
        return pending

    async def _check_logins(self) -> None:
        inventory = self.servers.inventory
        watched = (inventory.instances[key] for key in inventory.watched)
        up = {server.key: server for server in watched if server.last_check_outcome is CheckOutcome.OK}
        if outdated := await self._logins.run(up, login(self.settings)):
            await self.servers.polling.probes.poll(outdated, burst=False)

    async def _test_readiness(self) -> None:
        store_sync = self.servers.store_sync
        if store_sync.is_leader and not store_sync.last_error:  # a refusal must be stored
            await self.servers.inventory.pace.make_way()
            await self.readiness.run_due()

    async def _watch_proxies(self) -> None:
        servers, store_sync = self.servers, self.servers.store_sync
        if store_sync.is_leader and (store_sync.proxies or store_sync.proxy_report.heard):
            await servers.inventory.pace.make_way()
            with contextlib.suppress(StoreError):  # the health check reports store errors
                if await self._proxies.run(servers.now(), store_sync.proxies, store_sync.proxy_report):
                    await servers.synchronise()

    async def _compare_positions(self) -> None:
        self._receivers.update(self.servers.inventory)

    async def _examine_memory_tables(self) -> None:
        await self.servers.inventory.pace.make_way()
        await self._memory_losses.update(self.servers.inventory, login(self.settings))

    async def _follow_credentials_files(self) -> None:
        """Apply changed credentials files. Other edits of the configuration still wait for a reload."""
        try:
            credentials = await asyncio.to_thread(self._configuration.read_credentials_files)
            before = self.settings
            if credentials != self._credentials:
                self._configuration.adopt()
        except ConfigurationError as error:
            self._credentials_error = f"the previous credentials stay in use: {error}"
            return
        self._credentials, self._credentials_error = credentials, ""
        if self.settings is not before and (changed := changed_keys(before, self.settings)):
            self.event("reload", f"credentials reloaded, changed: {', '.join(changed)}", NO_KEY, "")
            await self._apply_settings()

    async def _apply_settings(self) -> None:
        servers = self.servers
        servers.inventory.policy = inventory_policy(self.settings, self._spec.hostname, self._spec.token)
        servers.add_seeds()
        self._supervisor.reloaded()
        await servers.polling.arrange()
        await servers.polling.probes.renew()


def _proposer_through(leader: LeaderClient) -> Propose:
    """Return a function that commits store changes to the raft log through the Leader."""

    async def propose(command: bytes) -> Any:
        try:
            return await leader.agree(command)
        except RequestUnconfirmedError as error:
            raise StoreTimeoutError(f"the raft commit may or may not have succeeded: {error}") from None
        except NodeError as error:
            raise StoreUnavailableError(f"the raft commit failed, and nothing was done: {error}") from None

    return propose
