"""Serializes failover rehearsals, an orchestray extension that predicts the result of a master failure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Literal, TypedDict

from api.wire.codecs import key_to_wire
from api.wire.json_types import Key
from api.wire.operations import PlanStep, plan_step_to_wire
from api.wire.page.clusters import Successor
from api.wire.page.named import dataclass_to_wire
from api.wire.page.states import succession_to_wire
from services.host.times import seconds_until, utc_now
from services.model.keys import InstanceKey
from services.model.records.durability_record import NO_RECORD
from services.model.topology.tree import Topology
from services.planning.failover.loss import Loss
from services.planning.plan import FailoverPlan, RankingEntry, Refusal
from services.recovery.failover.outlook import Obstacle, Outlook
from services.views.expected_times import expected_ms
from services.views.rehearsal import describe_data_loss, describe_verdict, suggest_improvements
from services.views.steps import step_label
from services.views.succession import predict_failover
from services.views.words import ShortNames


class ExpectedLoss(TypedDict):
    AtLeastTransactions: int
    Transactions: str
    SeenSecondsAgo: int
    """Seconds since the master was last seen, or -1 if it has never been seen."""
    IsLossless: bool
    """True if semi-sync preserves every write that was acknowledged to a client."""
    Message: str


class CandidateRank(TypedDict):
    Rank: int
    InstanceKey: Key
    MayBePromoted: bool
    Reasons: list[str]
    Drawbacks: list[str]
    """The reasons that count against the replica. A past recovery repeats all its reasons here."""


class LostReplica(TypedDict):
    InstanceKey: Key
    Reason: str


class RecoveryHindrance(TypedDict):
    Effect: Literal["prevents", "delays", "endangers"]
    Kind: str
    Message: str
    Fix: str
    """The configuration key, grant or command that removes the obstacle."""
    EndsAt: str
    """The time at which the obstacle expires. Empty if it does not expire."""
    SecondsLeft: int


class RehearsedStep(PlanStep):
    Text: str
    """A short form of ``Description``."""
    ExpectedMs: int


class Improvement(TypedDict):
    Text: str
    Detail: str


class SupposedLoss(TypedDict):
    Kind: str
    """Either ``server`` or ``data-center``."""
    Lost: str
    Outcome: str
    """One of ``writes-continue``, ``automatic-failover`` and ``needs-human``."""
    Detail: str
    Fix: str


class DurabilityState(TypedDict):
    Policy: str
    Protection: str
    """One of ``unrecorded``, ``pending``, ``protected`` and ``suspended``."""
    Replicas: list[Key]
    """The replicas that are recorded as able to acknowledge transactions."""
    WaitCount: int


class Rehearsal(TypedDict):
    """The detailed prediction of what would happen if the master failed now."""

    ClusterName: str
    ClusterAlias: str
    ClusterId: str
    MasterKey: Key
    IsMasterDead: bool
    """True if the master is already unreachable."""
    Summary: str
    Analysis: str
    """The analysis code that a failure of the master would produce."""
    SuccessorKey: Key
    """The replica that would be promoted. The port is 0 if there is none."""
    Refusal: str
    """The reason why no replica would be promoted. Empty if there is a successor."""
    Loss: ExpectedLoss
    HeldBackBy: list[RecoveryHindrance]
    Candidates: list[CandidateRank]
    LostReplicas: list[LostReplica]
    Steps: list[RehearsedStep]
    Notes: list[str]
    Successor: Successor
    """The short prediction that the overview also shows."""
    Headline: str
    LossSentence: str
    """Describes the data that would be lost, or explains why no replica would be promoted."""
    OnRequest: str
    """The predicted result of a manual ``recover``, which ignores switches, filters, downtimes and blocks."""
    Better: list[Improvement]
    Survival: list[SupposedLoss]
    """The effect of losing each reachable server (the master first), and then each data center."""
    Durability: DurabilityState


class ClusterOutlook(TypedDict):
    """A one-line prediction of what would happen if the cluster's master failed now."""

    ClusterName: str
    ClusterAlias: str
    ClusterId: str
    MasterKey: Key
    CountInstances: int
    IsMasterDead: bool
    SuccessorKey: Key
    AtLeastTransactionsLost: int
    IsHeldBack: bool
    """True if no automatic recovery would start."""
    Summary: str


def rehearsal_to_wire(outlook: Outlook, topology: Topology, names: ShortNames) -> Rehearsal:
    """Serialize a rehearsal. ``topology`` must be the snapshot that the outlook was computed from."""
    supposed = outlook.supposed
    record = supposed.master.durability if supposed.master is not None else NO_RECORD
    short = predict_failover(outlook, topology, names, utc_now())
    requested = predict_failover(replace(outlook, hindrances=()), topology, names, utc_now())
    cluster, rehearsal = supposed.cluster, supposed.rehearsal
    decided = rehearsal.decided if rehearsal is not None else None
    plan = decided if isinstance(decided, FailoverPlan) else None
    return {
        "ClusterName": cluster.name,
        "ClusterAlias": cluster.alias,
        "ClusterId": cluster.id,
        "MasterKey": key_to_wire(cluster.master_key),
        "IsMasterDead": _is_master_dead(outlook),
        "Summary": summary(outlook),
        "Analysis": supposed.finding.analysis.value if supposed.finding is not None else "",
        "SuccessorKey": key_to_wire(outlook.successor),
        "Refusal": str(decided) if isinstance(decided, Refusal) else "",
        "Loss": _loss_to_wire(outlook),
        "HeldBackBy": list(map(_hindrance_to_wire, outlook.hindrances)),
        "Candidates": ranking_to_wire(decided.ranking if decided is not None else ()),
        "LostReplicas": lost_replicas_to_wire(plan.left_out if plan is not None else {}),
        "Steps": [
            {
                **plan_step_to_wire(step),
                "Text": step_label(step, names),
                "ExpectedMs": expected_ms(step, topology.instances),
            }
            for step in (rehearsal.steps if rehearsal is not None else ())
        ],
        "Notes": [*(plan.notes if plan is not None else ()), *(rehearsal.caveats if rehearsal else ())],
        "Successor": succession_to_wire(short),
        "Headline": describe_verdict(short),
        "LossSentence": describe_data_loss(outlook, short),
        "OnRequest": f"{describe_verdict(requested)} {describe_data_loss(outlook, requested)}",
        "Better": dataclass_to_wire(tuple(suggest_improvements(outlook, short, topology, names))),
        "Survival": [
            {
                "Kind": scenario.kind,
                "Lost": scenario.lost,
                "Outcome": scenario.outcome.value,
                "Detail": scenario.detail,
                "Fix": scenario.fix,
            }
            for scenario in outlook.survival
        ],
        "Durability": {
            "Policy": supposed.durability_policy,
            "Protection": record.protection.value,
            "Replicas": list(map(key_to_wire, record.replicas)),
            "WaitCount": record.wait_count,
        },
    }


def cluster_outlook_to_wire(outlook: Outlook) -> ClusterOutlook:
    supposed = outlook.supposed
    cluster, rehearsal = supposed.cluster, supposed.rehearsal
    return {
        "ClusterName": cluster.name,
        "ClusterAlias": cluster.alias,
        "ClusterId": cluster.id,
        "MasterKey": key_to_wire(cluster.master_key),
        "CountInstances": len(cluster.instance_keys),
        "IsMasterDead": _is_master_dead(outlook),
        "SuccessorKey": key_to_wire(outlook.successor),
        "AtLeastTransactionsLost": rehearsal.loss.at_least if rehearsal is not None else 0,
        "IsHeldBack": bool(outlook.prevented_by),
        "Summary": summary(outlook),
    }


def summary(outlook: Outlook) -> str:
    """Summarize in one line which replica would be promoted and what would be lost, or why none would be."""
    supposed, prevented_by = outlook.supposed, outlook.prevented_by
    rehearsal, has_successor = supposed.rehearsal, outlook.successor.is_server_address
    decided = rehearsal.decided if rehearsal is not None else None
    if prevented_by:
        more = f" (and {len(prevented_by) - 1} more)" if len(prevented_by) > 1 else ""
        could = f"; {outlook.successor} could take over" if has_successor else ""
        return f"no recovery: {prevented_by[0].cause}{more}{could}"
    if isinstance(decided, Refusal):
        return f"no replica would take over: {decided.reason}"
    warning = f"; but {decided.warning}" if isinstance(decided, FailoverPlan) and decided.warning else ""
    return f"{outlook.successor} would take over; lost: {_loss_to_wire(outlook)['Message']}{warning}"


def _loss_to_wire(outlook: Outlook) -> ExpectedLoss:
    master, rehearsal = outlook.supposed.master, outlook.supposed.rehearsal
    loss = rehearsal.loss if rehearsal is not None else None
    seen = master.last_seen_timestamp if master is not None else ""
    ago = max(0, int(-seconds_until(seen))) if seen else -1
    return {
        "AtLeastTransactions": loss.at_least if loss is not None else 0,
        "Transactions": loss.transactions if loss is not None else "",
        "SeenSecondsAgo": ago,
        "IsLossless": loss is not None and not loss.unprotected,
        "Message": _describe_loss(loss, ago),
    }


def _describe_loss(loss: Loss | None, ago: int) -> str:
    if loss is None or not loss.is_known or ago < 0:
        return "unknown, because the master's executed transactions are not known"
    if loss.at_least:
        return f"at least {loss.at_least} transactions, seen {ago} s ago"
    if not loss.unprotected:
        return "no acknowledged transactions (lossless semi-sync)"
    return f"no transactions as of {ago} s ago; newer writes can be lost ({loss.unprotected})"


def ranking_to_wire(ranking: tuple[RankingEntry, ...]) -> list[CandidateRank]:
    return [
        {
            "Rank": rank,
            "InstanceKey": key_to_wire(ranked.key),
            "MayBePromoted": ranked.promotable,
            "Reasons": list(ranked.reasons),
            "Drawbacks": [reason for reason in ranked.reasons if reason not in ranked.remarks],
        }
        for rank, ranked in enumerate(ranking, 1)
    ]


def lost_replicas_to_wire(lost: Mapping[InstanceKey, str]) -> list[LostReplica]:
    return [{"InstanceKey": key_to_wire(key), "Reason": why} for key, why in sorted(lost.items())]


def _hindrance_to_wire(hindrance: Obstacle) -> RecoveryHindrance:
    until = hindrance.until
    return {
        "Effect": hindrance.effect.value,
        "Kind": hindrance.why.kind.value,
        "Message": hindrance.why.cause,
        "Fix": hindrance.why.fix,
        "EndsAt": until,
        "SecondsLeft": max(0, int(seconds_until(until))) if until else 0,
    }


def _is_master_dead(outlook: Outlook) -> bool:
    master = outlook.supposed.master
    return master is not None and master.last_check_outcome.is_connection_failure
