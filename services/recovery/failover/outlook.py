"""What would happen if the master of a cluster died now: who takes over, what is lost, what holds it back.

Answered from a snapshot, by the code that finds failures, decides about recoveries and plans them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.analysis.supposed_death import finding_if_dead
from services.changes.reasons import OBSERVING, NoRecoveryReason, blocked_by, switched_off
from services.config import Settings, hold_down_milliseconds, settings_for
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import NOT_MASTER_RECOVERY, OPERATION, Recovery
from services.model.records.registrations import RecoveriesOff
from services.model.topology.tree import Cluster, Topology
from services.planning.cluster_record_updates import strays_of
from services.planning.failover.ahead_replicas import seen_ahead
from services.planning.failover.rehearsal import Rehearsal, rehearse
from services.planning.failover.survival import Outcome, Survival, survivals
from services.planning.plan import FailoverPlan
from services.policies.analysis import analysis_policy
from services.policies.recovery import promotion_policy
from services.recovery.exclusions import exclusions
from services.recovery.preconditions import RECOVERED_CODES

__all__ = [
    "Effect",
    "Hindrance",
    "Holding",
    "Outlook",
    "Supposed",
    "hindrances",
    "suppose_death",
]


class Effect(str, Enum):
    """What a hindrance does to a recovery."""

    PREVENTS = "prevents"
    DELAYS = "delays"
    ENDANGERS = "endangers"


@dataclass(frozen=True, slots=True)
class Hindrance:
    """``until``: when it ends by itself, "" if it does not."""

    effect: Effect
    why: NoRecoveryReason
    until: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Supposed:
    """What follows from the topology and the settings alone."""

    cluster: Cluster
    master: Instance | None
    """None: only its name is known."""
    finding: ReplicationAnalysis | None
    rehearsal: Rehearsal | None
    """None without replicas."""
    lasting: tuple[Hindrance, ...]
    survival: tuple[Survival, ...] = ()
    durability_policy: str = "unmanaged"


@dataclass(frozen=True, slots=True, kw_only=True)
class Holding:
    """What the node and its store have to say, at the moment of the question."""

    recoveries: Sequence[Recovery] = ()
    """That run, or block others."""
    enabled: bool | None = True
    off: Collection[RecoveriesOff] = ()
    """Where recoveries are switched off, with the details."""
    acting: str = ""
    """The node that acts; "" if none does."""
    store_error: str = ""
    not_acted_upon: Mapping[InstanceKey, Sequence[str]] = field(default_factory=dict)
    """Of servers that have a problem already: why nothing is done about it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Outlook:
    supposed: Supposed
    hindrances: tuple[Hindrance, ...]
    is_healing_paused: bool = False

    @property
    def successor(self) -> InstanceKey:
        """NO_KEY if no replica could be promoted."""
        rehearsal = self.supposed.rehearsal
        decided = rehearsal.decided if rehearsal is not None else None
        return decided.successor if isinstance(decided, FailoverPlan) else NO_KEY

    @property
    def prevented_by(self) -> tuple[NoRecoveryReason, ...]:
        return tuple(one.why for one in self.hindrances if one.effect is Effect.PREVENTS)

    @property
    def survival(self) -> tuple[Survival, ...]:
        """Given what holds back automatic changes now."""

        def held_back(one: Survival) -> Survival:
            if one.outcome is Outcome.FAILOVER and (reasons := self.prevented_by):
                return replace(one, outcome=Outcome.NEEDS_HUMAN, detail=reasons[0].text, fix=reasons[0].fix)
            if one.relies_on_policy and self.is_healing_paused:
                detail, fix = (
                    "commits wait, because DurabilityPolicy is paused",
                    "end the master's downtime or maintenance, and enable recoveries",
                )
                return replace(one, outcome=Outcome.NEEDS_HUMAN, detail=detail, fix=fix)
            return one

        return tuple(map(held_back, self.supposed.survival))


def suppose_death(cluster: Cluster, topology: Topology, settings: Settings) -> Supposed:
    """The part that takes time: keep it as long as nothing of the cluster has changed."""
    settings = settings_for(settings, cluster.name, cluster.alias)
    master = topology.instances.get(cluster.master_key)
    if master is None:
        why = NoRecoveryReason("unknown", f"{cluster.master_key} is known only as the source of its replicas")
        nothing = (Hindrance(Effect.PREVENTS, why),)
        return Supposed(cluster=cluster, master=None, finding=None, rehearsal=None, lasting=nothing)
    replicas = topology.replicas_of(master.key)
    finding = finding_if_dead(master.key, topology, analysis_policy(settings))
    policy, members = promotion_policy(settings), topology.instances_of(cluster)
    side, strays = topology.side_replicas_of(master.key), strays_of(cluster, topology)
    rehearsal = (
        rehearse(cluster.id, master, replicas, policy, members, side_replicas=side, strays=strays)
        if replicas
        else None
    )
    return Supposed(
        cluster=cluster,
        master=master,
        finding=finding,
        rehearsal=rehearsal,
        survival=survivals(master, members, policy, rehearsal.decided if rehearsal else None),
        durability_policy=settings.DurabilityPolicy,
        lasting=tuple(_lasting(cluster, master, replicas, finding, settings)),
    )


def hindrances(supposed: Supposed, settings: Settings, holding: Holding) -> Outlook:
    """With all that would hold the recovery back now, the worst first."""
    found = [*_of_the_node(holding), *_of_the_cluster(supposed, settings, holding), *supposed.lasting]
    for reason in holding.not_acted_upon.get(supposed.cluster.master_key, ()):
        if not any(reason.startswith(one.why.text) for one in found):
            found.append(Hindrance(Effect.DELAYS, NoRecoveryReason("now", reason)))
    order, master = list(Effect), supposed.master
    is_off = holding.enabled is False or any(
        one.cluster_id in ("", supposed.cluster.id) for one in holding.off
    )
    return Outlook(
        is_healing_paused=is_off
        or not holding.acting
        or bool(master and (master.is_downtimed or master.maintenance)),
        supposed=supposed,
        hindrances=tuple(sorted(found, key=lambda one: order.index(one.effect))),
    )


def _of_the_node(holding: Holding) -> Iterator[Hindrance]:
    if not holding.acting:
        fix = "see `Error` and `Warnings` of /api/health on each node"
        yield Hindrance(Effect.PREVENTS, NoRecoveryReason("no-acting-node", "there is no leader", fix))
    if holding.store_error:
        text = f"the store cannot be read, and a recovery is registered there first: {holding.store_error}"
        yield Hindrance(Effect.PREVENTS, NoRecoveryReason("store", text))


def _of_the_cluster(supposed: Supposed, settings: Settings, holding: Holding) -> Iterator[Hindrance]:
    cluster, finding = supposed.cluster, supposed.finding
    if settings.ObserveOnly:
        yield Hindrance(Effect.PREVENTS, OBSERVING)
    if finding is not None:
        enabled, off = holding.enabled, holding.off
        for why in exclusions(cluster, finding, supposed.master, settings, enabled=enabled, off=off):
            ends = [one.ends_at for one in off if why == switched_off(one, cluster)]
            yield Hindrance(Effect.PREVENTS, why, "".join(ends))
    for recovery in holding.recoveries:
        is_of_cluster = bool(cluster.id) and recovery.analysis_entry.cluster_id == cluster.id
        if recovery.is_running and is_of_cluster:
            what = recovery.type if recovery.recovery_type == OPERATION else "a recovery"
            text = f"{what} of the cluster runs since {recovery.recovery_start_timestamp}"
            yield Hindrance(Effect.DELAYS, NoRecoveryReason("busy", text))
        elif recovery.recovery_type == NOT_MASTER_RECOVERY:
            continue  # its block is no master's
        elif not recovery.is_running and (is_of_cluster or recovery.successor_key == cluster.master_key):
            yield Hindrance(Effect.PREVENTS, blocked_by(recovery, cluster), recovery.blocked_until)


def _lasting(
    cluster: Cluster,
    master: Instance,
    replicas: Sequence[Instance],
    finding: ReplicationAnalysis | None,
    settings: Settings,
) -> Iterator[Hindrance]:
    if not replicas:
        yield Hindrance(Effect.PREVENTS, NoRecoveryReason("replicas", f"{master.key} has no replicas"))
        return
    if finding is None:
        text = f"the death of {master.key} would not be noticed: RecoveryIgnoreHostnameFilters matches it"
        yield Hindrance(Effect.PREVENTS, NoRecoveryReason("ignored", text, "remove the entry and reload"))
    elif finding.analysis not in RECOVERED_CODES and finding.recovery is not RecoveryKind.DEAD_CO_MASTER:
        text = f"{finding.analysis.value} is reported, not recovered"
        yield Hindrance(Effect.PREVENTS, NoRecoveryReason("kind", text))
    else:
        for reason in () if cluster.is_fragment else finding.obstacles:
            yield Hindrance(Effect.PREVENTS, NoRecoveryReason("evidence", reason))
    yield from _delays(cluster, master, replicas, settings)
    for server in replicas:
        if server.lacking_privileges:
            text = f"failover may fail on {server.key}: the account lacks {server.lacking_privileges}"
            yield Hindrance(Effect.ENDANGERS, NoRecoveryReason("privileges", text))


def _delays(
    cluster: Cluster, master: Instance, replicas: Sequence[Instance], settings: Settings
) -> Iterator[Hindrance]:
    milliseconds = hold_down_milliseconds(
        settings.FailureHoldDownMilliseconds,
        settings.FailureHoldDownMillisecondsByCluster,
        cluster.name,
        cluster.alias,
    )
    if milliseconds:
        text = f"the failure has to last {milliseconds} ms (FailureHoldDownMilliseconds)"
        yield Hindrance(Effect.DELAYS, NoRecoveryReason("hold-down", text))
    seconds = settings.AheadReplicaWaitSeconds
    if seconds and (ahead := seen_ahead(master, replicas)):
        names = ", ".join(f"{one.key} ({one.what})" for one in ahead)
        text = f"up to {seconds} s for replicas that are unreachable and have more than all others: {names}"
        yield Hindrance(
            Effect.DELAYS, NoRecoveryReason("ahead", text, "start them, or set AheadReplicaWaitSeconds")
        )
