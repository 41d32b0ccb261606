"""Predicts the successor, the data loss and any obstacles if a cluster's master were to fail now.

The prediction runs the real analysis, recovery and planning code on a snapshot of the topology.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.analysis.no_recovery_reasons import (
    OBSERVING,
    blocked_by,
    recoveries_disabled_reason,
)
from services.analysis.planned_work import SlowSwitch
from services.analysis.supposed_death import finding_if_dead
from services.cluster_record.updates import stray_members
from services.config import Settings, hold_down_milliseconds, settings_for
from services.model.advice import Advice
from services.model.advice_kinds import NODE_FAULTS, AdviceKind
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.node_fault import NodeFault
from services.model.records.recoveries import NOT_MASTER_RECOVERY, OPERATION, Recovery
from services.model.records.registrations import RecoveriesDisabled
from services.model.topology.tree import Cluster, Topology
from services.planning.failover.ahead_replicas import find_ahead_replicas
from services.planning.failover.rehearsal import Rehearsal, rehearse
from services.planning.failover.survival import OutagePrediction, Outcome, predict_outages, while_paused
from services.planning.plan import FailoverPlan
from services.policies.analysis import analysis_policy
from services.policies.recovery import ahead_replica_wait_seconds, gives_up_unreachable, promotion_policy
from services.recovery.exclusions import exclusions
from services.recovery.failover.shared_hosts import servers_on_host, without_node
from services.recovery.preconditions import RECOVERED_CODES


class Effect(StrEnum):
    PREVENTS = "prevents"
    DELAYS = "delays"
    ENDANGERS = "endangers"


@dataclass(frozen=True, slots=True)
class Obstacle:
    """An obstacle to a recovery. ``until`` is the time at which it expires, or "" if it does not expire."""

    effect: Effect
    why: Advice
    until: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class FailurePrediction:
    """The part of a failover prediction that depends only on the topology and the settings."""

    cluster: Cluster
    master: Instance | None
    """The master, or None if only its address is known."""
    finding: ReplicationAnalysis | None
    rehearsal: Rehearsal | None
    """The simulated failover, or None if the master has no replicas."""
    lasting: tuple[Obstacle, ...]
    survival: tuple[OutagePrediction, ...] = ()
    durability_policy: str = "unmanaged"
    servers: Sequence[Instance] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryBlockers:
    """The current state of the node and its store, as far as it can block a recovery."""

    recoveries: Sequence[Recovery] = ()
    """The recoveries that are running or that block further recoveries."""
    slow_switches: Mapping[str, SlowSwitch] = field(default_factory=dict)  # by UID
    enabled: bool | None = True
    off: Collection[RecoveriesDisabled] = ()
    """The records of where recovery is disabled."""
    acting: str = ""
    """The name of the leader, or "" if there is no leader."""
    vital_host: str = ""
    """The name of a host without which no node could lead."""
    store_error: str = ""
    is_follower: bool = False
    faults: Sequence[NodeFault] = ()
    not_acted_upon: Mapping[InstanceKey, Sequence[Advice]] = field(default_factory=dict)
    """The reasons why each server that already has a problem is not being recovered."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Outlook:
    supposed: FailurePrediction
    hindrances: tuple[Obstacle, ...]
    is_healing_paused: bool = False
    beside_node: tuple[Instance, ...] = ()
    """The servers whose host also runs a node that orchestray cannot do without."""

    @property
    def successor(self) -> InstanceKey:
        """The replica that would be promoted, or NO_KEY if none could be."""
        rehearsal = self.supposed.rehearsal
        decided = rehearsal.decided if rehearsal is not None else None
        return decided.successor if isinstance(decided, FailoverPlan) else NO_KEY

    @property
    def prevented_by(self) -> tuple[Advice, ...]:
        return tuple(obstacle.why for obstacle in self.hindrances if obstacle.effect is Effect.PREVENTS)

    @property
    def node_fault(self) -> Advice | None:
        return next((why for why in self.prevented_by if why.kind in NODE_FAULTS), None)

    @property
    def survival(self) -> tuple[OutagePrediction, ...]:
        """The outcome of each failure scenario, adjusted for anything that blocks automatic changes."""

        def adjust(case: OutagePrediction) -> OutagePrediction:
            if case.outcome is Outcome.FAILOVER and (reasons := self.prevented_by):
                return replace(case, outcome=Outcome.NEEDS_HUMAN, detail=reasons[0].cause, fix=reasons[0].fix)
            return without_node(while_paused(case) if self.is_healing_paused else case, self.beside_node)

        return tuple(map(adjust, self.supposed.survival))


def simulate_master_failure(cluster: Cluster, topology: Topology, settings: Settings) -> FailurePrediction:
    """Simulate a failure of the cluster's master. This is slow, so cache it until the cluster changes."""
    settings = settings_for(settings, cluster.name, cluster.alias)
    master = topology.instances.get(cluster.master_key)
    if master is None:
        why = Advice(
            f"{cluster.master_key} is known only as the source of its replicas", kind=AdviceKind.UNKNOWN
        )
        obstacles = (Obstacle(Effect.PREVENTS, why),)
        return FailurePrediction(
            cluster=cluster, master=None, finding=None, rehearsal=None, lasting=obstacles
        )
    replicas = topology.replicas_of(master.key)
    finding = finding_if_dead(master.key, topology, analysis_policy(settings))
    policy, members = promotion_policy(settings), topology.instances_of(cluster)
    side, strays = topology.multi_source_replicas_of(master.key), stray_members(cluster, topology)
    rehearsal = (
        rehearse(
            cluster.id,
            master,
            replicas,
            policy,
            members,
            side_replicas=side,
            strays=strays,
            predicts_locks=True,
        )
        if replicas
        else None
    )
    return FailurePrediction(
        cluster=cluster,
        master=master,
        finding=finding,
        rehearsal=rehearsal,
        survival=predict_outages(master, members, policy, rehearsal.decided if rehearsal else None),
        durability_policy=settings.DurabilityPolicy,
        servers=members,
        lasting=tuple(_topology_obstacles(cluster, master, replicas, finding, settings)),
    )


def build_outlook(supposed: FailurePrediction, settings: Settings, holding: RecoveryBlockers) -> Outlook:
    """Return the outlook with every current obstacle to the recovery, most severe first."""
    obstacles = [
        *_node_blocks(supposed.cluster, holding),
        *_cluster_blocks(supposed, settings, holding),
        *supposed.lasting,
    ]
    for reason in holding.not_acted_upon.get(supposed.cluster.master_key, ()):
        if not any(_is_same_reason(reason, obstacle) for obstacle in obstacles):
            obstacles.append(
                Obstacle(Effect.DELAYS, Advice(reason.cause, reason.fix, kind=AdviceKind.CURRENT_DELAY))
            )
    order, master = list(Effect), supposed.master
    is_off = holding.enabled is False or any(
        switch.cluster_id in ("", supposed.cluster.id) for switch in holding.off
    )
    return Outlook(
        is_healing_paused=is_off
        or not holding.acting
        or bool(master and (master.is_downtimed or master.maintenance)),
        beside_node=servers_on_host(supposed.servers, holding.vital_host),
        supposed=supposed,
        hindrances=tuple(sorted(obstacles, key=lambda obstacle: order.index(obstacle.effect))),
    )


def _is_same_reason(reason: Advice, obstacle: Obstacle) -> bool:
    """Return whether a finding's reason only repeats an obstacle. A current delay is not a repetition."""
    if reason.kind is not AdviceKind.NONE:
        return obstacle.effect is Effect.PREVENTS and reason.kind == obstacle.why.kind
    return reason.cause == obstacle.why.cause  # missing evidence, which the analysis reports without a kind


def _node_blocks(cluster: Cluster, holding: RecoveryBlockers) -> Iterator[Obstacle]:
    for fault in holding.faults:
        if not fault.servers or not fault.servers.isdisjoint(cluster.instance_keys):
            yield Obstacle(Effect.PREVENTS, fault)
    if not holding.acting:
        fix = "see `Error` and `Warnings` of /api/health on each node"
        yield Obstacle(Effect.PREVENTS, Advice("there is no leader", fix, kind=AdviceKind.NO_LEADER))
    if holding.store_error and not holding.is_follower:
        text = f"the store cannot be read, and a recovery cannot start without it: {holding.store_error}"
        yield Obstacle(Effect.PREVENTS, Advice(text, kind=AdviceKind.STORE))


def _cluster_blocks(
    supposed: FailurePrediction, settings: Settings, holding: RecoveryBlockers
) -> Iterator[Obstacle]:
    cluster, finding = supposed.cluster, supposed.finding
    if settings.ObserveOnly:
        yield Obstacle(Effect.PREVENTS, OBSERVING)
    if finding is not None:
        enabled, off = holding.enabled, holding.off
        for why in exclusions(cluster, finding, supposed.master, settings, enabled=enabled, off=off):
            ends = [switch.ends_at for switch in off if why == recoveries_disabled_reason(switch, cluster)]
            yield Obstacle(Effect.PREVENTS, why, "".join(ends))
    for recovery in holding.recoveries:
        is_of_cluster = bool(cluster.id) and recovery.analysis_entry.cluster_id == cluster.id
        if recovery.is_running and is_of_cluster:
            what = recovery.type if recovery.recovery_type == OPERATION else "a recovery"
            text = f"{what} of the cluster has been running since {recovery.recovery_start_timestamp}"
            yield Obstacle(Effect.DELAYS, Advice(text, kind=AdviceKind.BUSY))
        elif recovery.recovery_type == NOT_MASTER_RECOVERY:
            continue  # a repair does not block a master failover
        elif not recovery.is_running and (is_of_cluster or recovery.successor_key == cluster.master_key):
            yield Obstacle(Effect.PREVENTS, blocked_by(recovery, cluster), recovery.blocked_until)


def _topology_obstacles(
    cluster: Cluster,
    master: Instance,
    replicas: Sequence[Instance],
    finding: ReplicationAnalysis | None,
    settings: Settings,
) -> Iterator[Obstacle]:
    if not replicas:
        yield Obstacle(Effect.PREVENTS, Advice(f"{master.key} has no replicas", kind=AdviceKind.REPLICAS))
        return
    if finding is None:
        text = f"a failure of {master.key} would be ignored, because RecoveryIgnoreHostnameFilters matches it"
        yield Obstacle(Effect.PREVENTS, Advice(text, "remove the entry and reload", kind=AdviceKind.IGNORED))
    elif finding.analysis not in RECOVERED_CODES and finding.recovery is not RecoveryKind.DEAD_CO_MASTER:
        text = f"{finding.analysis.value} is only reported, and does not trigger a recovery"
        yield Obstacle(Effect.PREVENTS, Advice(text, kind=AdviceKind.ONLY_REPORTED))
    else:
        for reason in () if cluster.is_fragment else finding.obstacles:
            yield Obstacle(Effect.PREVENTS, Advice(reason.cause, reason.fix, kind=AdviceKind.EVIDENCE))
    yield from _delays(cluster, master, replicas, settings)
    for server in replicas:
        if server.lacking_privileges:
            text = f"failover may fail on {server.key}: the account lacks {server.lacking_privileges}"
            yield Obstacle(Effect.ENDANGERS, Advice(text, server.missing_grant, kind=AdviceKind.PRIVILEGES))


def _delays(
    cluster: Cluster, master: Instance, replicas: Sequence[Instance], settings: Settings
) -> Iterator[Obstacle]:
    milliseconds = hold_down_milliseconds(
        settings.FailureHoldDownMilliseconds,
        settings.FailureHoldDownMillisecondsByCluster,
        cluster.name,
        cluster.alias,
    )
    if milliseconds:
        text = f"the failure must last {milliseconds} ms (FailureHoldDownMilliseconds)"
        yield Obstacle(Effect.DELAYS, Advice(text, kind=AdviceKind.HOLD_DOWN))
    seconds, may_give_up = ahead_replica_wait_seconds(settings), gives_up_unreachable(settings)
    if seconds and (ahead := find_ahead_replicas(master, replicas, may_give_up=may_give_up)):
        names = ", ".join(f"{replica.key} ({replica.what})" for replica in ahead)
        text = f"a failover waits up to {seconds} s for unreachable replicas that are ahead: {names}"
        yield Obstacle(
            Effect.DELAYS, Advice(text, "start them, or set AheadReplicaWaitSeconds", kind=AdviceKind.AHEAD)
        )
