"""Builds the overview of all clusters. It is cached until an input changes, since many clients read it."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from services.analysis import AnalysisCode, ReplicationAnalysis
from services.analysis.families import Family, families_of
from services.analysis.finding import Finding
from services.analysis.remedies import RemedyChecker
from services.analysis.tested_readiness import untested_needs
from services.analysis.verdict import Verdict
from services.host.times import utc_now
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.recoveries import Recovery
from services.model.records.registrations import RecoveriesDisabled
from services.model.topology.tree import Cluster, Topology
from services.monitoring.measuring.past import ReplicationHistory
from services.node.interface import Node
from services.node.status import vital_host
from services.node.verdicts import may_act, read_stored_blockers, remedy_checker, running_changes, verdict_of
from services.planning.operations.kinds import Driver, kind_of
from services.policies.analysis import analysis_policy
from services.recovery.failover.outlook import FailurePrediction, Outlook, RecoveryBlockers, build_outlook
from services.recovery.failover.outlooks import OutlookCache
from services.store.errors import StoreError
from services.store.recoveries import RecoveryFilter
from services.views.clusters import ClusterFacts, State, cluster_state, max_lag
from services.views.headline import Health
from services.views.outcomes import is_failover
from services.views.servers import ServerStatus, StatusContext, server_status
from services.views.succession import FailoverPrediction, Protection, describe_protection, predict_failover
from services.views.words import ShortNames

_POLL_SECONDS = 1.0
"""The interval at which the store is read again."""
_FAST_POLL_SECONDS = 0.2
"""The interval at which the store is read again while a recovery is running."""
_STORE_TIMEOUT_SECONDS = 0.5
"""The longest that a request waits for the store before it falls back to cached data."""
_TIME_SLICE_SECONDS = 0.005


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterLine:
    cluster: Cluster
    servers: tuple[Instance, ...]
    """The cluster's servers, including those that a failover detached together with an old master."""
    old_masters: frozenset[InstanceKey]
    master: Instance | None
    verdict: Verdict
    running: Sequence[Recovery]
    """The recoveries and requested operations that are running in the cluster."""
    statuses: Mapping[InstanceKey, ServerStatus]
    state: State
    succession: FailoverPrediction
    untested: tuple[str, ...]
    protection: Protection
    outlook: Outlook
    about: StatusContext
    lag_seconds: int | None
    lagging: frozenset[InstanceKey]
    lag_trend: Sequence[int | None]
    recoveries_off: RecoveriesDisabled | None
    """Set if recoveries are disabled for this cluster specifically."""
    made_at: float
    """The creation time, as a Unix timestamp."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Overview:
    lines: tuple[ClusterLine, ...]
    """The clusters, sorted by health with the worst first, then by alias."""
    names: ShortNames
    holding: RecoveryBlockers
    unacknowledged: tuple[Recovery, ...] = ()
    """The most recent unacknowledged recoveries from failures."""

    def line_of(self, cluster: Cluster) -> ClusterLine | None:
        """Return the line of a cluster. For a fragment, return the line of the cluster that it belongs to."""
        for line in self.lines:
            if line.cluster.name == cluster.name:
                return line
        same = (
            line
            for line in self.lines
            if cluster.master_key in line.statuses or line.cluster.id == cluster.id != ""
        )
        return next(same, None)


_CheckedRemedies = tuple[tuple[object, ...], dict[Finding, Finding]]


@dataclass(frozen=True, slots=True)
class _StoreData:
    unacknowledged: tuple[Recovery, ...] = ()
    found: RecoveryBlockers = field(default_factory=RecoveryBlockers)


async def read_recovery_blockers(node: Node) -> RecoveryBlockers:
    """Read the node and store state that could currently block a recovery."""
    return _with_node_state(node, await read_stored_blockers(node.store))


def _with_node_state(node: Node, stored: RecoveryBlockers) -> RecoveryBlockers:
    """Add the node's state. The faults of a follower do not count, because another node would act."""
    status, leader = node.status(), node.acting()
    is_follower = not status.is_leader and leader.node not in ("", leader.me)
    return replace(
        stored,
        acting=leader.node if status.is_leader or is_follower else "",
        is_follower=is_follower,
        vital_host=vital_host(status),
        faults=() if is_follower else status.faults,
        enabled=node.global_recoveries_enabled,
        not_acted_upon={finding.analyzed_instance_key: finding.obstacles for finding in node.analysis},
    )


def build_short_names(node: Node) -> ShortNames:
    settings = node.settings
    return ShortNames(
        node.topology.instances,
        without=settings.RemoveTextFromHostnameDisplay,
        default_port=settings.DefaultInstancePort,
    )


class OverviewCache:
    """Caches the overview of one node within one process."""

    def __init__(self, outlooks: OutlookCache) -> None:
        self._outlooks = outlooks
        self._lock = asyncio.Lock()
        self._stored, self._read_at = _StoreData(), 0.0
        self._read_for: tuple[object, ...] = ()
        self._reading: asyncio.Task[None] | None = None
        self._inputs: tuple[object, ...] = ()
        self._cached: Overview | None = None
        self._remedies: dict[str, _CheckedRemedies] = {}
        self._names: tuple[tuple[object, ...], ShortNames] = ((), ShortNames(()))

    async def of(self, node: Node) -> Overview:
        """Return the current overview. A rebuild regularly yields to other tasks on the event loop."""
        async with self._lock:
            stored = await self._current_store_data(node)
            topology, analysis, settings = node.topology, node.analysis, node.settings
            minute = int(time.time() // 60)
            enabled, status = node.global_recoveries_enabled, node.status()
            acting = f"{node.acting().node} {status.is_leader} {status.faults} {vital_host(status)}"
            inputs = (topology, analysis, settings, stored, minute, enabled, acting)
            if self._cached is None or not _same_inputs(inputs, self._inputs):
                self._cached = await self._build(node, topology, analysis, stored)
                self._inputs = inputs
            return self._cached

    async def _current_store_data(self, node: Node) -> _StoreData:
        """Return the store data (the same object if unchanged). A hung store briefly delays one request."""
        is_running = any(recovery.is_running for recovery in self._stored.found.recoveries)
        seconds = _FAST_POLL_SECONDS if is_running else _POLL_SECONDS
        is_fresh = time.monotonic() - self._read_at < seconds and _same_inputs(
            _signs_of_change(node), self._read_for
        )
        if not is_fresh and (self._reading is None or self._reading.done()):
            self._reading = asyncio.ensure_future(self._read_store(node))
            await asyncio.wait({self._reading}, timeout=_STORE_TIMEOUT_SECONDS)
        return self._stored

    async def _read_store(self, node: Node) -> None:
        signs, holding = _signs_of_change(node), await read_recovery_blockers(node)
        unacknowledged = self._stored.unacknowledged
        if not holding.store_error:
            try:
                which = RecoveryFilter(unacknowledged=True, failures=True)
                unacknowledged = await node.store.recoveries.page(which, now=utc_now())
            except StoreError as error:
                holding = replace(holding, store_error=str(error))
        stored = _StoreData(unacknowledged, replace(holding, not_acted_upon={}))
        if stored != self._stored:
            self._stored = stored
        self._read_at, self._read_for = time.monotonic(), signs

    def _cached_names(self, node: Node, topology: Topology) -> ShortNames:
        inputs = (topology.clusters, node.settings)
        if not _same_inputs(inputs, self._names[0]):
            self._names = inputs, build_short_names(node)
        return self._names[1]

    async def _build(
        self, node: Node, topology: Topology, analysis: Iterable[ReplicationAnalysis], stored: _StoreData
    ) -> Overview:
        names = self._cached_names(node, topology)
        findings = {finding.analyzed_instance_key: finding for finding in analysis}
        holding = _with_node_state(node, stored.found)
        by_cluster: defaultdict[str, list[Recovery]] = defaultdict(list)
        for recovery in _recoveries_newest_first(stored):
            by_cluster[recovery.analysis_entry.cluster_id].append(recovery)
        running, policy = running_changes(holding), analysis_policy(node.settings)
        families = {family.cluster.name: family for family in families_of(topology)}
        self._remedies = {name: known for name, known in self._remedies.items() if name in families}
        about = StatusContext(
            name=names,
            now=utc_now(),
            reasonable_lag_seconds=node.settings.ReasonableReplicationLagSeconds,
            stopped_at=node.past.stopped_at,
            rebuilding=frozenset(
                run.analysis_entry.analyzed_instance_key
                for run in holding.recoveries
                if run.is_running and kind_of(run.type).driver is Driver.REBUILD
            ),
        )
        lines, began = list[ClusterLine](), time.monotonic()
        for supposed in await self._outlooks.predict_all(topology, node.settings):
            cluster = supposed.cluster
            if (family := families.get(cluster.name)) is None:
                continue
            outlook = build_outlook(supposed, node.settings, holding)
            is_automatic = may_act(cluster, node.settings, holding) and not outlook.node_fault
            verdict = verdict_of(
                family,
                topology,
                findings,
                policy,
                outlook=outlook,
                running=running,
                slow_switches=holding.slow_switches,
                is_automatic=is_automatic,
            )
            if verdict.findings:
                checker = remedy_checker(family, topology, node.settings, findings)
                verdict = self._with_checked_remedies(verdict, supposed, checker)
            lines.append(
                _build_line(
                    family,
                    outlook,
                    about,
                    verdict=verdict,
                    entry=findings.get(cluster.master_key),
                    running=running.get(cluster.id, ()),
                    topology=topology,
                    past=node.past,
                    is_testing=policy.tests_logins_of(cluster),
                    recoveries=by_cluster[cluster.id] if cluster.id else [],
                    off=next((entry for entry in holding.off if entry.cluster_id == cluster.id != ""), None),
                )
            )
            if time.monotonic() - began > _TIME_SLICE_SECONDS:
                await asyncio.sleep(0)
                began = time.monotonic()
        lines.sort(
            key=lambda line: (-line.verdict.severity, line.state.rank, line.cluster.alias, line.cluster.name)
        )
        return Overview(
            lines=tuple(lines), names=names, holding=holding, unacknowledged=stored.unacknowledged
        )

    def _with_checked_remedies(
        self, verdict: Verdict, supposed: FailurePrediction, checker: RemedyChecker
    ) -> Verdict:
        """Check a remedy again only if it is new, or the cluster has changed enough for a new outlook."""
        # An outlook does not depend on the servers outside the master's tree.
        outside = (
            server for tree in checker.family.detached for server in checker.topology.instances_of(tree)
        )
        inputs = (supposed, *outside)
        earlier, known = self._remedies.get(supposed.cluster.name, ((), {}))
        known = known if _same_inputs(inputs, earlier) else {}
        checked = {
            finding: known[finding] if finding in known else checker.checked(finding)
            for finding in verdict.findings
        }
        self._remedies[supposed.cluster.name] = inputs, checked
        return Verdict(tuple(checked.values()))


def _signs_of_change(node: Node) -> tuple[object, ...]:
    """Return what changes when an operation runs. The store must then be read, since it explains findings."""
    return node.events.last_seq, node.analysis, node.topology.clusters


def _recoveries_newest_first(stored: _StoreData) -> list[Recovery]:
    by_uid = {recovery.uid: recovery for recovery in (*stored.found.recoveries, *stored.unacknowledged)}
    return sorted(by_uid.values(), key=lambda recovery: -recovery.id)


def _build_line(
    family: Family,
    outlook: Outlook,
    about: StatusContext,
    *,
    verdict: Verdict,
    entry: ReplicationAnalysis | None,
    running: Sequence[Recovery],
    topology: Topology,
    past: ReplicationHistory,
    is_testing: bool,
    recoveries: Sequence[Recovery],
    off: RecoveriesDisabled | None,
) -> ClusterLine:
    cluster, master = family.cluster, topology.instances.get(family.cluster.master_key)
    if failover := next(filter(is_failover, running), None):
        about = replace(about, held_by=failover.analysis_entry.analyzed_instance_key)
    servers, old_masters = family.servers(topology), family.old_masters
    troubles: defaultdict[InstanceKey, list[Finding]] = defaultdict(list)
    for finding in verdict.troubles:
        troubles[finding.server].append(finding)
    statuses = {
        server.key: server_status(
            server, troubles[server.key], about, is_old_master=server.key in old_masters
        )
        for server in servers
    }
    succession = predict_failover(outlook, topology, about.name, about.now)
    if succession.outcome != "none" and any(
        found.code is AnalysisCode.REPLICATION_LOGIN for found in verdict.troubles
    ):
        succession = replace(succession, outcome="loss", loss="but the replicas could not log in to it")
    replicas = topology.replicas_of(cluster.master_key)
    facts = ClusterFacts(
        has_node_fault=outlook.node_fault is not None,
        verdict=verdict,
        master=master,
        entry=entry,
        statuses=statuses,
        succession=succession,
        recoveries=recoveries,
        about=about,
    )
    state = cluster_state(facts)
    if state.health is Health.NO_MASTER:
        succession = FailoverPrediction(
            outcome="none", name="Needs action", reason="restore the master, or force a failover"
        )
    elif state.health is Health.RECOVERING:
        succession = FailoverPrediction(outcome="safe", name="A replica", reason="is taking over")
    return ClusterLine(
        cluster=cluster,
        servers=servers,
        old_masters=old_masters,
        master=master,
        verdict=verdict,
        running=running,
        statuses=statuses,
        state=state,
        succession=succession,
        untested=tuple(untested_needs(master, replicas, is_testing=is_testing)) if master else (),
        protection=describe_protection(master, replicas),
        outlook=outlook,
        about=about,
        lag_seconds=None if state.health is Health.NO_MASTER else max_lag(servers),
        lagging=frozenset(
            found.server for found in verdict.troubles if found.code is AnalysisCode.REPLICA_LAGGING
        ),
        lag_trend=past.trend(cluster.instance_keys, time.time()),
        recoveries_off=off,
        made_at=time.time(),
    )


def _same_inputs(current: tuple[object, ...], previous: tuple[object, ...]) -> bool:
    return len(current) == len(previous) and all(
        new is old or (isinstance(new, (str, int)) and new == old)
        for new, old in zip(current, previous, strict=True)
    )
