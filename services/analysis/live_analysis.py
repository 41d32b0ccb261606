"""Incremental analysis of the live topology: only clusters that have changed are analysed again.

The result equals that of `services.analysis.report.analyze`, except that each finding keeps the binary log
coordinates from the time when it was created.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping

from services.analysis.codes import RecoveryKind
from services.analysis.facts import has_just_started, is_lagging, receiver_in_network_error
from services.analysis.outdated_polls import OutdatedPolls
from services.analysis.policy import AnalysisPolicy
from services.analysis.report import ReplicationAnalysis, analyze_instances, sort_findings
from services.model.instance import Instance
from services.model.instance_fields import comparison_without
from services.model.keys import InstanceKey
from services.model.progress import ROUTINE_FIELDS
from services.model.topology.change_log import ChangeLog
from services.model.topology.live_topology import LiveTopology
from services.model.topology.tree import Topology

_has_same_state = comparison_without(ROUTINE_FIELDS)
"""The routine fields cause a new finding only by crossing one of the `_thresholds`."""
_Evidence = Mapping[InstanceKey, object]


def _clusters_of(topology: Topology, keys: Iterable[InstanceKey]) -> set[str]:
    names: set[str] = set()
    for key in keys:
        instance = topology.instances.get(key)
        for server_key in (key, instance.master_key) if instance is not None else (key,):
            cluster = topology.cluster_of(server_key)
            if cluster is not None:
                names.add(cluster.name)
    return names


def _poll_order(findings: Iterable[ReplicationAnalysis], topology: Topology) -> tuple[bool, ...]:
    """Return whether each replica that serves as evidence was polled after its source last responded.

    If only routine fields have changed, nothing else can alter a finding (`services.analysis.evidence`).
    """
    return tuple(
        replica.checked_at >= topology.instances[finding.analyzed_instance_key].seen_at
        for finding in findings
        for replica in topology.replicas_of(finding.analyzed_instance_key)
        if finding.recovery is not RecoveryKind.NONE or receiver_in_network_error(replica)
    )


def _own_gtids(state: str, server_id: int) -> list[str]:
    """Return the entries of a MariaDB GTID state that the server wrote. A new one on a replica is errant."""
    own = f"-{server_id}-"
    return [entry for entry in state.split(",") if own in entry] if own in state else []


class LiveAnalysis:
    """Caches the findings per cluster. ``clusters`` logs those whose findings or state may have changed."""

    def __init__(
        self, live: LiveTopology, policy: AnalysisPolicy, is_judged: Callable[[InstanceKey], bool]
    ) -> None:
        self.clusters: ChangeLog[str] = ChangeLog()
        self.backlog: dict[str, None] = {}
        """The names of the clusters whose findings are outdated because their analysis was postponed."""
        self.outdated = OutdatedPolls()
        self._withheld: set[str] = set()
        """The clusters with a finding that awaits a poll from after their last change."""
        self._live = live
        self._policy = policy
        self._is_judged = is_judged
        self._findings: dict[str, tuple[ReplicationAnalysis, ...]] = {}
        self._polled: dict[str, tuple[bool, ...]] = {}
        """The result of `_poll_order` for each cluster that has findings."""
        self._topology = Topology({}, (), 0.0)
        self._instances = self._restated = self._clusters = -1  # positions in the topology's change logs
        self._evidence: _Evidence = {}
        self._dirty: set[InstanceKey] = set()
        self._all: tuple[int, tuple[ReplicationAnalysis, ...]] = (-1, ())

    @property
    def policy(self) -> AnalysisPolicy:
        return self._policy

    @policy.setter
    def policy(self, policy: AnalysisPolicy) -> None:
        self._policy, self._clusters = policy, -1

    def again(self, key: InstanceKey) -> None:
        """Schedule a server for re-analysis, because an input other than its `Instance` has changed."""
        self._dirty.add(key)

    def of(self, cluster: str) -> tuple[ReplicationAnalysis, ...]:
        """Return the findings in a cluster as of the last update."""
        return self._findings.get(cluster, ())

    @property
    def found(self) -> Mapping[str, tuple[ReplicationAnalysis, ...]]:
        """The findings by cluster name. Clusters without findings are omitted."""
        return self._findings

    @property
    def all(self) -> tuple[ReplicationAnalysis, ...]:
        """All findings, sorted with masters first, then cluster roots, then by number of replicas."""
        if self._all[0] != self.clusters.number:
            self._all = (
                self.clusters.number,
                sort_findings(f for group in self._findings.values() for f in group),
            )
        return self._all[1]

    def update(
        self,
        topology: Topology,
        failed_witnesses: Collection[InstanceKey],
        disputed: Mapping[InstanceKey, tuple[str, ...]],
        admits: Callable[[str], bool] | None = None,
    ) -> None:
        """Update the findings from the latest topology. The evidence arguments are those of ``analyze``.

        ``admits`` takes a cluster's id, or its name if it has none. Rejected clusters wait for a later call.
        """
        try:
            self._update(topology, failed_witnesses, disputed, admits)
        except BaseException:
            self._clusters = -1  # force a full analysis on the next call
            raise

    def _update(
        self,
        topology: Topology,
        failed_witnesses: Collection[InstanceKey],
        disputed: Mapping[InstanceKey, tuple[str, ...]],
        admits: Callable[[str], bool] | None,
    ) -> None:
        names, moved = self._affected_clusters(topology)
        evidence = {
            key: (key in failed_witnesses, disputed.get(key)) for key in {*failed_witnesses, *disputed}
        }
        if evidence != self._evidence or self._dirty:
            changed = {
                key
                for key in evidence.keys() | self._evidence.keys()
                if evidence.get(key) != self._evidence.get(key)
            }
            names |= _clusters_of(topology, changed | self._dirty)
            self._evidence, self._dirty = evidence, set()
        self._topology = topology
        self.outdated.update(topology)
        names |= moved & self._withheld
        names |= {
            name
            for name in moved - names - self.backlog.keys()
            if name in self._findings and self._polled[name] != _poll_order(self._findings[name], topology)
        }
        self.backlog |= dict.fromkeys(names)
        names = set()
        for name in list(self.backlog):
            cluster = topology.cluster_by_name(name)
            if cluster is not None and admits is not None and not admits(cluster.id or name):
                continue
            del self.backlog[name]
            names.add(name)
            findings = analyze_instances(
                () if cluster is None else topology.instances_of(cluster),
                topology,
                self._policy,
                failed_witnesses=failed_witnesses,
                disputed=disputed,
            )
            found = tuple(entry for entry in findings if self._is_judged(entry.analyzed_instance_key))
            judged = self.outdated.without_new(found, self.of(name), topology)
            (self._withheld.discard if judged == found else self._withheld.add)(name)
            if judged:
                self._findings[name], self._polled[name] = judged, _poll_order(judged, topology)
            else:
                self._findings.pop(name, None)
                self._polled.pop(name, None)
        if names:
            self.clusters.note(names)

    def _affected_clusters(self, topology: Topology) -> tuple[set[str], set[str]]:
        """Return the clusters whose state has changed, and those in which only routine fields have."""
        clusters = self._live.clusters.since(self._clusters)
        instances = self._live.instances.since(self._instances)
        restated = self._live.restated.since(self._restated)
        self._clusters, self._instances = self._live.clusters.number, self._live.instances.number
        self._restated = self._live.restated.number
        if clusters is None or instances is None or restated is None:
            return {*self._findings, *(cluster.name for cluster in topology.clusters)}, set()
        before, after, thresholds = self._topology.instances, topology.instances, self._thresholds
        changed = [
            key
            for key in restated
            if key not in before or key not in after or not _has_same_state(before[key], after[key])
        ]
        moved: set[str] = set()
        for key in instances:
            old, new = before.get(key), after.get(key)
            if old is not None and new is not None:
                moved.add(new.cluster_name)
                if thresholds(old) != thresholds(new):
                    changed.append(key)
        return {*clusters, *_clusters_of(topology, changed)}, moved

    def _thresholds(self, instance: Instance) -> tuple[object, ...]:
        """Return all that the routine fields contribute to a server's findings."""
        return (
            bool(instance.seen_at),
            is_lagging(instance, self._policy),
            instance.binlog_coordinates_stale_seconds > self._policy.locked_semi_sync_seconds,
            bool(instance.departures and instance.binlog_coordinates_stale_seconds),
            has_just_started(instance),
            (instance.effective_lag or 0) > self._policy.reasonable_replication_lag_seconds,
            _own_gtids(instance.gtid_binlog_state, instance.server_id) if instance.is_replica else [],
        )
