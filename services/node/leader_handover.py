"""Hands the findings of the Topology actor over to the Leader, which starts recoveries and healing."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterator, Mapping
from typing import Any

from services.analysis import AnalysisPolicy, ReplicationAnalysis
from services.analysis.excluded_clusters import excluded_clusters_warning
from services.changes.cluster_view import ClusterView
from services.cluster_record.updates import stray_members
from services.model.advice import Advice
from services.model.durability_policy import is_pending_writable
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.durability_record import NO_RECORD
from services.model.records.recoveries import ReportEvent
from services.model.request_errors import NodeError
from services.model.topology.tree import Cluster, Topology
from services.monitoring.inventory import Inventory
from services.node.cluster_views import build_view
from services.planning.rejoin.rebuild import is_master_again
from services.planning.rejoin.rejoin import stranded_replicas
from services.planning.semi_sync.commit_holders import absent_but_connected_replicas
from services.planning.semi_sync.policy_changes import due_plans
from services.planning.semi_sync.waiting_commits import (
    RECONNECT_REPLICAS,
    due_reconnects,
    limit_restorations,
    may_block_hosts,
)
from services.recovery.reason_events import NotRecovered

_REMIND_SECONDS = 0.9  # interval for repeating unresolved problems to the Leader
_REMIND_IDLE_SECONDS = 10.0  # the interval once a failure is this old and the Leader can do nothing more
_REGISTERED_SECONDS = 1.5
_MANY_CLUSTERS = 30
_REMIND_REFUSED_SECONDS = 3.9  # among that many clusters, for a failure that the Leader has declined
_IDLE_REMINDERS_PER_SECOND = 5  # for all clusters together
_VIEWS_PER_TURN = 4  # further clusters are reported later, unless they can be recovered
_UNCOVERED_SECONDS = 10.0

_Urgent = tuple[tuple[InstanceKey, str], ...]


class LeaderHandover:
    """Decides which clusters the Leader must see now, and tracks what it has already been sent.

    ``spawn`` starts a background task, and ``send_to_leader`` calls the Leader's ``receive_findings``.
    """

    def __init__(
        self,
        spawn: Callable[[Coroutine[Any, Any, None]], None],
        event: ReportEvent,
        send_to_leader: Callable[[ClusterView], Awaitable[NotRecovered]],
    ) -> None:
        self.not_acted_upon: Mapping[InstanceKey, Advice] = {}
        """The Leader's reasons for not recovering from a finding."""
        self.has_backlog = False
        """Whether the last call to `report` postponed any cluster."""
        self._send_to_leader = send_to_leader
        self._spawn = spawn
        self._event = event
        self._urgent: dict[str, tuple[float, _Urgent]] = {}  # by cluster: time and content of last report
        self._urgent_since: dict[str, float] = {}
        self._remind_at: dict[str, float] = {}
        self._waiting: set[str] = set()  # clusters that must be reported with the next analysis
        self._reported = -1  # last reported position in the inventory's log of findings
        self._uncovered_at: float | None = None  # when to report excluded clusters; 0.0 once reported

    def forget_reported(self) -> None:
        """Force a full report to the Leader, which may have just been elected or may decide differently."""
        self._urgent.clear()
        self._reported = -1

    def forget_unresolved(self) -> None:
        self.forget_clusters(*self._urgent)

    def forget_clusters(self, *names: str) -> None:
        """Force a full report of these clusters only. Reporting all of them is slow in a large fleet."""
        for name in names:
            self._urgent.pop(name, None)
            self._waiting.add(name)

    def remind(self, cluster: str) -> None:
        """Report this cluster's problems with the next analysis, even if they have not changed."""
        if cluster in self._urgent:
            self._urgent[cluster] = 0.0, self._urgent[cluster][1]
            self._waiting.add(cluster)

    def report(self, inventory: Inventory, urgent: Collection[InstanceKey] = ()) -> None:
        """Report each cluster that needs action to the Leader, immediately and then every second."""
        now = time.monotonic()
        findings, topology = inventory.findings(now, urgent), inventory.topology(now)
        self._report_excluded_clusters(topology, inventory.policy.analysis, now)
        changed = findings.clusters.since(self._reported)
        self._reported = findings.clusters.number
        if changed is None:
            changed = [cluster.name for cluster in topology.clusters]
        # In a mass failure, analyses follow each other too quickly to revisit every affected cluster.
        is_busy = len(self._urgent) >= _MANY_CLUSTERS
        due = [name for name in self._urgent if not is_busy or self._remind_at[name] <= now]
        first = {cluster.name for cluster in filter(None, map(topology.cluster_of, urgent))}
        views, self.has_backlog = 0, False
        for name in {*changed, *due, *self._waiting}:
            cluster, problems = topology.cluster_by_name(name), findings.of(name)
            if cluster is None:
                self._forget_urgent(name)
                self._waiting.discard(name)
            elif name in findings.backlog:  # it is reported after its analysis
                continue
            elif views < _VIEWS_PER_TURN or name in first or any(entry.actionable for entry in problems):
                views += self._report_cluster(cluster, inventory, topology, problems, now)
            else:
                self._waiting.add(name)
                self.has_backlog = True

    def _forget_urgent(self, cluster: str) -> None:
        self._urgent.pop(cluster, None)
        self._urgent_since.pop(cluster, None)
        self._remind_at.pop(cluster, None)

    def _report_cluster(
        self,
        cluster: Cluster,
        inventory: Inventory,
        topology: Topology,
        problems: tuple[ReplicationAnalysis, ...],
        now: float,
    ) -> bool:
        """Report a cluster's problems, and return whether its view was sent to the Leader."""
        self._waiting.discard(cluster.name)
        master = topology.instances.get(cluster.master_key)
        urgent: _Urgent = tuple(
            (f.analyzed_instance_key, f.analysis) for f in problems if f.actionable or f.is_detected
        )
        can_wait: set[tuple[InstanceKey, str]] = {
            (f.analyzed_instance_key, f.analysis) for f in problems if not f.actionable
        }
        silent = master is not None and master.last_check_outcome.is_connection_failure
        if master is not None and silent and (replicas := topology.replicas_of(master.key)):
            urgent = (*urgent, (master.key, master.last_check_outcome.value))
            if all(replica.last_check_outcome.is_connection_failure for replica in replicas):
                can_wait.add(urgent[-1])
        if master is not None and master.departures:
            absent = absent_but_connected_replicas(master, topology.replicas_of(master.key))
            urgent = (*urgent, *((replica.key, "absent") for replica in absent))
            can_wait.update((replica.key, "absent") for replica in absent)  # handled only once
        urgent = (*urgent, *_healing_needs(cluster, topology, inventory.policy.analysis))
        can_wait.update(need for need in urgent if need[1] == "returned")
        reported_at, reported = self._urgent.get(cluster.name, (0.0, ()))
        if urgent != reported:
            self._urgent_since[cluster.name] = now
        is_old = now - self._urgent_since.get(cluster.name, now) > _REMIND_IDLE_SECONDS
        is_busy, pause = len(self._urgent) >= _MANY_CLUSTERS, _REMIND_SECONDS
        # The Leader registers a failure, and runs its hooks, once it has seen it for a second.
        seen_seconds = reported_at - self._urgent_since.get(cluster.name, now)
        is_unregistered = seen_seconds < _REGISTERED_SECONDS and any(f.is_detected for f in problems)
        if is_unregistered and is_busy and can_wait.issuperset(urgent):
            pause = _REGISTERED_SECONDS
        elif (is_old or is_busy) and can_wait.issuperset(urgent):
            pause = max(_REMIND_IDLE_SECONDS, len(self._urgent) / _IDLE_REMINDERS_PER_SECOND)
        elif is_old and is_busy and cluster.master_key in self.not_acted_upon:
            pause = _REMIND_REFUSED_SECONDS
        if urgent == reported and (not urgent or now - reported_at < pause):
            if urgent:
                self._remind_at[cluster.name] = reported_at + pause
            return False
        self._urgent[cluster.name], self._remind_at[cluster.name] = (now, urgent), now + pause
        if not urgent:
            self._forget_urgent(cluster.name)
        self._spawn(self._hand_over(build_view(inventory, topology, cluster, problems, now)))
        return True

    def _report_excluded_clusters(self, topology: Topology, policy: AnalysisPolicy, now: float) -> None:
        """Report clusters excluded from recovery once after startup, to expose a wrong filter early."""
        if self._uncovered_at is None and topology.clusters:
            self._uncovered_at = now + _UNCOVERED_SECONDS
        if self._uncovered_at and now >= self._uncovered_at:
            self._uncovered_at = 0.0
            message = excluded_clusters_warning(topology, policy)
            if message:
                self._event("analysis", message, NO_KEY, "")

    async def _hand_over(self, view: ClusterView) -> None:
        with contextlib.suppress(NodeError):
            reasons = await self._send_to_leader(view)
            others = dict(self.not_acted_upon)
            for server in view.instances:
                others.pop(server.key, None)
            self.not_acted_upon = {**others, **dict(reasons)}


def _healing_needs(
    cluster: Cluster, topology: Topology, policy: AnalysisPolicy
) -> Iterator[tuple[InstanceKey, str]]:
    """Yield the servers and conditions that `services.healing.self_healing` must handle."""
    if policy.returns_replicas:
        yield from ((lost.key, "lost") for lost in stranded_replicas(cluster, topology.instances_of(cluster)))
    master, members = topology.instances.get(cluster.master_key), tuple(topology.instances_of(cluster))
    durability = policy.durability(cluster.name, cluster.alias)
    yield from ((step.instance, step.kind.value) for step in limit_restorations(members))
    if durability.is_managed or cluster.is_fragment:
        yield from ((server.key, "returned") for server in members if may_block_hosts(server))
    if master is None or cluster.is_fragment:
        return
    if master.is_downtimed and is_master_again(master, members):
        yield master.key, "restored"
    repairs = policy.recover_non_writeable_master and master.read_only
    if not (durability.is_managed or master.durability != NO_RECORD or repairs):
        return
    if is_pending_writable(master):
        yield master.key, "restarted"
    servers = (*members, *stray_members(cluster, topology))
    if due_reconnects(master, servers, durability):
        yield master.key, RECONNECT_REPLICAS
    yield from (
        (master.key, plan.name) for plan in due_plans(master, servers, durability, repairs_read_only=repairs)
    )
