"""Logs each finding when it begins and when it ends, and passes that on to the webhooks."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass, field, replace

from services.analysis import AnalysisCode, AnalysisPolicy, ReplicationAnalysis
from services.analysis.catalog import Severity
from services.analysis.families import Family, families_of
from services.analysis.finding import Finding
from services.changes.cluster_view import ClusterView
from services.config import Settings
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.poll_timeouts import is_stalled
from services.model.records.recoveries import Recovery, ReportEvent
from services.model.topology.tree import Cluster, Topology
from services.monitoring.inventory import Inventory
from services.node.verdicts import may_act, remedy_checker, running_changes, verdict_of
from services.recovery.failover.outlook import RecoveryBlockers, build_outlook
from services.recovery.failover.outlooks import OutlookCache

SETTLE_SECONDS = 3.0
"""How long a finding must be present or absent before that is logged, unless it is a master's failure."""
_REVISIT_SECONDS = 30.0
"""Positions and lag alone can end a finding, although they cause no new analysis."""
_STORE_SECONDS = 5.0
_TIME_SLICE_SECONDS = 0.005

_Identity = tuple[AnalysisCode, InstanceKey]


@dataclass(slots=True)
class _ClusterLog:
    """What has been logged about one cluster, and what has differed from that since when."""

    logged: dict[_Identity, Finding] = field(default_factory=dict)
    differs_since: dict[_Identity, float] = field(default_factory=dict)
    judged_at: float = 0.0

    def changes(self, present: dict[_Identity, Finding], now: float) -> tuple[list[Finding], list[Finding]]:
        """Return the findings whose beginning and whose end are due to be logged."""
        self.judged_at = now
        differing = [
            identity
            for identity in (*present, *self.logged)
            if (identity in present) != (identity in self.logged)
        ]
        self.differs_since = {identity: self.differs_since.get(identity, now) for identity in differing}
        # A finding that asked for nothing is logged again once it is left to the DBA.
        pending = (identity for identity, finding in self.logged.items() if finding.is_pending)
        left = {
            identity: present[identity]
            for identity in pending
            if identity in present and not present[identity].is_pending
        }
        self.logged |= left
        began, ended = [*left.values()], []
        for identity in differing:
            finding = present.get(identity) or self.logged[identity]
            if not _is_master_failure(finding) and now - self.differs_since[identity] < SETTLE_SECONDS:
                continue
            del self.differs_since[identity]
            if identity in present:
                began.append(self.logged.setdefault(identity, finding))
            else:
                ended.append(self.logged.pop(identity))
        return began, ended

    def is_due(self, now: float) -> bool:
        has_settled = any(now - since >= SETTLE_SECONDS for since in self.differs_since.values())
        pause = (
            SETTLE_SECONDS
            if any(finding.is_pending for finding in self.logged.values())
            else _REVISIT_SECONDS
        )
        return has_settled or (bool(self.logged) and now - self.judged_at >= pause)


def _is_master_failure(finding: Finding) -> bool:
    return finding.severity is Severity.CRITICAL and not finding.code.endswith("StructureWarning")


class FindingLog:
    """Judges the clusters that change. ``notify`` gets each finding, its cluster, and whether it ended."""

    def __init__(
        self,
        inventory: Inventory,
        settings: Callable[[], Settings],
        read_blockers: Callable[[], Awaitable[RecoveryBlockers]],
        event: ReportEvent,
        notify: Callable[[Finding, Cluster, bool], None],
    ) -> None:
        self._inventory, self._settings, self._read_blockers = inventory, settings, read_blockers
        self._event, self._notify = event, notify
        self.outlooks = OutlookCache(shows_positions=False)
        self._logs: dict[str, _ClusterLog] = {}  # by cluster id, or by name if there is none
        self._position = -1  # in the inventory's log of analysed clusters
        self._holding, self._read_at = RecoveryBlockers(), 0.0

    async def update(self) -> None:
        """Log what has changed since the last call. Call it about once a second."""
        analysed, now = self._inventory.last_findings.clusters, time.monotonic()
        due = {name for name, log in self._logs.items() if log.is_due(now)}
        if due or analysed.number != self._position or now - self._read_at >= _STORE_SECONDS:
            before, self._holding, self._read_at = self._holding, await self._read_blockers(), now
            due |= _clusters_held_differently(before, self._holding)
        changed, self._position = analysed.since(self._position), analysed.number
        if changed is not None and not changed and not due:
            return
        topology, running = self._inventory.last_topology, running_changes(self._holding)
        families, names = families_of(topology), None if changed is None or "" in due else set(changed)
        self.outlooks.keep_only(topology)
        self._end_forgotten({_name_of(family) for family in families}, topology)
        began = time.monotonic()
        for family in families:
            if names is None or _name_of(family) in due or any(tree.name in names for tree in family.trees):
                await self._judge(family, running)
            if time.monotonic() - began > _TIME_SLICE_SECONDS:
                await asyncio.sleep(2 * (time.monotonic() - began))  # reports of polls come first
                await self._inventory.pace.make_way()
                began = time.monotonic()

    async def log_failures(self, view: ClusterView) -> None:
        """Log the failures that the Leader is about to recover from. That takes less time than an update."""
        topology, cluster = self._inventory.last_topology, view.cluster
        family, logged = Family(cluster), self._logs.get(cluster.id or cluster.name, _ClusterLog()).logged
        entries = {
            entry.analyzed_instance_key: entry
            for entry in view.findings
            if entry.actionable and (entry.analysis, entry.analyzed_instance_key) not in logged
        }
        if not entries or topology.cluster_by_name(cluster.name) != cluster:
            return
        policy = self._inventory.policy.analysis
        for finding in verdict_of(family, topology, entries, policy, outlook=None, running={}).findings:
            if finding.server in entries and finding.code is entries[finding.server].analysis:
                log = self._logs.setdefault(_name_of(family), _ClusterLog())
                log.logged[finding.code, finding.server] = finding
                self._announce(remedy_checker(family, topology, self._settings()).checked(finding), cluster)

    async def _judge(self, family: Family, running: dict[str, list[Recovery]]) -> None:
        topology, settings, cluster = self._inventory.last_topology, self._settings(), family.cluster
        has_changed = any(topology.cluster_by_name(tree.name) != tree for tree in family.trees)
        if has_changed or cluster.name in self._inventory.last_findings.backlog:
            return  # it is judged after its next analysis
        entries = {
            entry.analyzed_instance_key: entry
            for tree in family.trees
            for entry in self._inventory.last_findings.of(tree.name)
        }
        master, outlook = topology.instances.get(cluster.master_key), None
        policy = self._inventory.policy.analysis
        if master is not None and _needs_outlook(master, cluster, entries.get(master.key), policy):
            supposed = await self.outlooks.predict(cluster, topology, settings)
            # The node logs a missing leader and a failed store once, not for each cluster.
            outlook = build_outlook(supposed, settings, replace(self._holding, acting="any", store_error=""))
        is_automatic = may_act(cluster, settings, replace(self._holding, acting="any"))
        verdict = verdict_of(
            family,
            topology,
            entries,
            policy,
            outlook=outlook,
            running=running,
            slow_switches=self._holding.slow_switches,
            is_automatic=is_automatic,
        )
        log = self._logs.setdefault(_name_of(family), _ClusterLog())
        present = {(finding.code, finding.server): finding for finding in verdict.findings}
        began, ended = log.changes(present, time.monotonic())
        for finding in ended:
            self._announce_end(finding, cluster)
        for finding in began:
            self._announce(remedy_checker(family, topology, settings, entries).checked(finding), cluster)
        if not log.logged and not log.differs_since:
            del self._logs[_name_of(family)]

    def _end_forgotten(self, names: Collection[str], topology: Topology) -> None:
        for name in self._logs.keys() - names:
            for finding in self._logs.pop(name).logged.values():
                key = finding.server
                gone = Cluster(
                    id=name, name=str(key), alias=str(key), domain="", master_key=key, instance_keys=()
                )
                self._announce_end(finding, topology.cluster_of(key) or gone)

    def _announce(self, finding: Finding, cluster: Cluster) -> None:
        self._event("analysis", str(finding), finding.server, cluster.name)
        self._notify(finding, cluster, False)

    def _announce_end(self, finding: Finding, cluster: Cluster) -> None:
        self._event("analysis", f"{finding.server}: {finding.code} has ended", finding.server, cluster.name)
        self._notify(finding, cluster, True)


def _needs_outlook(
    master: Instance, cluster: Cluster, entry: ReplicationAnalysis | None, policy: AnalysisPolicy
) -> bool:
    """The recovery of a failed master logs its own reasons, and nobody expects an unwanted failover."""
    is_ordinary = not master.is_replica and (entry is None or entry.analysis is AnalysisCode.NO_PROBLEM)
    return (master.is_last_check_valid or is_stalled(master)) and (
        policy.recovers_master(cluster.name, cluster.alias) or not is_ordinary
    )


def _name_of(family: Family) -> str:
    return family.cluster.id or family.cluster.name


def _clusters_held_differently(before: RecoveryBlockers, after: RecoveryBlockers) -> set[str]:
    """Return the ids of the clusters whose changes or switches differ. "" stands for all clusters."""

    def states(holding: RecoveryBlockers) -> set[tuple[str, object]]:
        runs = (
            (run.analysis_entry.cluster_id, (run.uid, run.is_running, run.uid in holding.slow_switches))
            for run in holding.recoveries
        )
        switches = ((switch.cluster_id, switch.ends_at) for switch in holding.off)
        return {*((key.partition("/")[0], state) for key, state in runs if key), *switches}

    return {cluster_id for cluster_id, _ in states(before) ^ states(after)}
