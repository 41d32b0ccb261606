"""The findings of a topology that changes: clusters in which nothing has changed are not analysed again.

The result is that of `services.analysis.report.analyze`, except that a finding has the binary log coordinates
of the time at which it was made.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import fields
from operator import attrgetter
from typing import Any

from services.analysis.codes import RecoveryKind
from services.analysis.facts import has_just_started, receiver_in_network_error
from services.analysis.policy import AnalysisPolicy
from services.analysis.report import ReplicationAnalysis, analyze_instances, in_order
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.poll_reports import MOVING_FIELDS
from services.model.topology.change_log import ChangeLog
from services.model.topology.live_topology import LiveTopology
from services.model.topology.tree import Topology

__all__ = ["LiveAnalysis"]

_MOVING = MOVING_FIELDS | {
    "channels", "checked_at", "seen_at", "last_seen_timestamp", "last_discovery_latency_ns",
    "binlog_coordinates_stale_seconds", "is_up_to_date", "is_recently_checked", "problems",
}  # fmt: skip
"""Of a server without problem these cause one only by a threshold, as `_state_of` has it."""
_lasting = attrgetter(*(field.name for field in fields(Instance) if field.name not in _MOVING))
_Evidence = Mapping[InstanceKey, object]


def _clusters_of(topology: Topology, keys: Iterable[InstanceKey]) -> set[str]:
    """Names of those in which these servers, or their sources, are."""
    found: set[str] = set()
    for key in keys:
        instance = topology.instances.get(key)
        for near in (key, instance.master_key) if instance is not None else (key,):
            cluster = topology.cluster_of(near)
            if cluster is not None:
                found.add(cluster.name)
    return found


def _order_of_polls(found: Iterable[ReplicationAnalysis], topology: Topology) -> tuple[bool, ...]:
    """Whether replicas were polled after their source was last seen, for those that are evidence.

    After servers have merely moved, findings differ only by that (`services.analysis.evidence`).
    """
    return tuple(
        replica.checked_at >= topology.instances[one.analyzed_instance_key].seen_at
        for one in found
        for replica in topology.replicas_of(one.analyzed_instance_key)
        if one.recovery is not RecoveryKind.NONE or receiver_in_network_error(replica)
    )


class LiveAnalysis:
    """``clusters`` logs the names of those whose findings or state may have changed."""

    def __init__(
        self, live: LiveTopology, policy: AnalysisPolicy, is_judged: Callable[[InstanceKey], bool]
    ) -> None:
        self.clusters: ChangeLog[str] = ChangeLog()
        self._live = live
        self._policy = policy
        self._is_judged = is_judged
        self._found: dict[str, tuple[ReplicationAnalysis, ...]] = {}
        self._polled: dict[str, tuple[bool, ...]] = {}
        """As `_order_of_polls`, of the clusters with findings."""
        self._topology = Topology({}, (), 0.0)
        self._instances = self._clusters = -1  # numbers of the logs up to which all is analysed
        self._evidence: _Evidence = {}
        self._doubtful: set[InstanceKey] = set()
        self._all: tuple[int, tuple[ReplicationAnalysis, ...]] = (-1, ())

    @property
    def policy(self) -> AnalysisPolicy:
        return self._policy

    @policy.setter
    def policy(self, policy: AnalysisPolicy) -> None:
        self._policy, self._clusters = policy, -1

    def again(self, key: InstanceKey) -> None:
        """Analyse this server again: something else than its instance has changed."""
        self._doubtful.add(key)

    def of(self, cluster: str) -> tuple[ReplicationAnalysis, ...]:
        """The findings in a cluster, as of the last update."""
        return self._found.get(cluster, ())

    @property
    def found(self) -> Mapping[str, tuple[ReplicationAnalysis, ...]]:
        """Those of all clusters that have any, by name."""
        return self._found

    @property
    def all(self) -> tuple[ReplicationAnalysis, ...]:
        """All findings; masters first, then clusters' tops, then by replicas."""
        if self._all[0] != self.clusters.number:
            self._all = self.clusters.number, in_order(one for found in self._found.values() for one in found)
        return self._all[1]

    def update(
        self,
        topology: Topology,
        failed_witnesses: Collection[InstanceKey],
        disputed: Mapping[InstanceKey, tuple[str, ...]],
    ) -> None:
        """``topology`` is the newest; the evidence as for ``analyze``."""
        try:
            self._update(topology, failed_witnesses, disputed)
        except BaseException:
            self._clusters = -1  # analyse everything the next time
            raise

    def _update(
        self,
        topology: Topology,
        failed_witnesses: Collection[InstanceKey],
        disputed: Mapping[InstanceKey, tuple[str, ...]],
    ) -> None:
        names, moved = self._affected(topology)
        evidence = {
            key: (key in failed_witnesses, disputed.get(key)) for key in {*failed_witnesses, *disputed}
        }
        if evidence != self._evidence or self._doubtful:
            changed = {
                key
                for key in evidence.keys() | self._evidence.keys()
                if evidence.get(key) != self._evidence.get(key)
            }
            names |= _clusters_of(topology, changed | self._doubtful)
            self._evidence, self._doubtful = evidence, set()
        self._topology = topology
        names |= {
            name
            for name in moved - names
            if name in self._found and self._polled[name] != _order_of_polls(self._found[name], topology)
        }
        for name in names:
            cluster = topology.cluster_by_name(name)
            found = analyze_instances(
                () if cluster is None else topology.instances_of(cluster),
                topology,
                self._policy,
                failed_witnesses=failed_witnesses,
                disputed=disputed,
            )
            judged = tuple(one for one in found if self._is_judged(one.analyzed_instance_key))
            if judged:
                self._found[name], self._polled[name] = judged, _order_of_polls(judged, topology)
            else:
                self._found.pop(name, None)
                self._polled.pop(name, None)
        if names:
            self.clusters.note(names)

    def _affected(self, topology: Topology) -> tuple[set[str], set[str]]:
        """Clusters whose state has changed, and those in which servers moved."""
        clusters = self._live.clusters.since(self._clusters)
        instances = self._live.instances.since(self._instances)
        self._clusters, self._instances = self._live.clusters.number, self._live.instances.number
        if clusters is None or instances is None:
            return {*self._found, *(cluster.name for cluster in topology.clusters)}, set()
        changed: list[InstanceKey] = []
        moved: list[InstanceKey] = []
        for key in instances:
            before, after = self._topology.instances.get(key), topology.instances.get(key)
            is_same = (
                before is not None and after is not None and self._state_of(before) == self._state_of(after)
            )
            (moved if is_same else changed).append(key)
        return {*clusters, *_clusters_of(topology, changed)}, _clusters_of(topology, moved)

    def _state_of(self, instance: Instance) -> tuple[Any, ...]:
        """All on which it depends whether there is a finding."""
        lag_seconds, stale_seconds = (
            instance.replication_lag_seconds,
            instance.binlog_coordinates_stale_seconds,
        )
        return (
            _lasting(instance),
            bool(instance.seen_at),
            lag_seconds is not None and lag_seconds > self._policy.reasonable_replication_lag_seconds,
            stale_seconds > self._policy.locked_semi_sync_seconds,
            has_just_started(instance),
        )
