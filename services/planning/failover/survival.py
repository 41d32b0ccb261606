"""Predicts how a cluster would cope with the loss of each server and of each data center."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from services.model.durability_policy import (
    is_excluded_from_automation,
    is_remote,
    is_unprotected,
    why_cannot_acknowledge,
)
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.lossless import why_not_lossless
from services.model.poll_timeouts import is_stalled
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.rehearsal import rehearse
from services.planning.plan import FailoverPlan, Refusal, RefusalCode
from services.planning.semi_sync.blocking_check import is_acknowledging
from services.planning.semi_sync.commit_holders import clients_of


class Outcome(StrEnum):
    WRITES_CONTINUE = "writes-continue"
    FAILOVER = "automatic-failover"
    NEEDS_HUMAN = "needs-human"


@dataclass(frozen=True, slots=True)
class OutagePrediction:
    outcome: Outcome
    detail: str = ""
    fix: str = ""
    relies_on_policy: bool = False
    """Writes continue only after the durability policy has changed semi-sync."""
    kind: str = "server"  # or "data-center"
    lost: str = ""


def predict_outages(
    master: Instance,
    cluster: Sequence[Instance],
    policy: PromotionPolicy,
    failover: FailoverPlan | Refusal | None,
) -> tuple[OutagePrediction, ...]:
    """Predict each outage, the master's first. ``failover`` is the rehearsal, or None without replicas."""
    if master.is_group_member or not (master.is_last_check_valid or is_stalled(master)):
        return ()
    commits, zones = _CommitPredictor(master, cluster, policy), defaultdict[str, set[InstanceKey]](set)
    results = [replace(_predict_failover(master, failover, policy), lost=str(master.key))]
    for server in cluster if master.is_last_check_valid else ():
        if server.is_last_check_valid and server.data_center:
            zones[server.data_center].add(server.key)
        if server.is_last_check_valid and server.key != master.key:
            results.append(replace(commits.without({server.key}), lost=str(server.key)))
    for zone, keys in sorted(zones.items()):
        outcome = (
            _predict_zone_loss(master, cluster, keys, policy) if master.key in keys else commits.without(keys)
        )
        results.append(replace(outcome, kind="data-center", lost=zone))
    return tuple(results)


def predict_commits(
    master: Instance, cluster: Sequence[Instance], policy: PromotionPolicy, lost: set[InstanceKey]
) -> OutagePrediction:
    """Predict whether the master can commit without some other servers."""
    prediction = _CommitPredictor(master, cluster, policy).without(lost)
    return while_paused(prediction) if policy.durability.is_paused else prediction


def while_paused(prediction: OutagePrediction) -> OutagePrediction:
    """Return the outcome if the durability policy may not change semi-sync."""
    if not prediction.relies_on_policy:
        return prediction
    detail = "commits wait, because DurabilityPolicy is paused"
    fix = "end the master's downtime or maintenance, and enable recoveries"
    return replace(prediction, outcome=Outcome.NEEDS_HUMAN, detail=detail, fix=fix)


def _predict_zone_loss(
    master: Instance, cluster: Sequence[Instance], lost: set[InstanceKey], policy: PromotionPolicy
) -> OutagePrediction:
    after = [
        replace(server, last_check_outcome=CheckOutcome.UNREACHABLE, is_last_check_valid=False)
        if server.key in lost
        else server
        for server in cluster
    ]
    replicas = [server for server in after if server.master_key == master.key]
    if not any(server.is_last_check_valid for server in replicas):
        return OutagePrediction(
            Outcome.NEEDS_HUMAN, "no direct replica would be left", "add a replica in another data center"
        )
    decided = rehearse("", master, replicas, policy, after).decided
    survival = _predict_failover(master, decided, policy)
    if isinstance(decided, Refusal) and lost.intersection(decided.cause.unreachable):
        is_set = policy.durability.is_cross_zone
        return replace(
            survival,
            fix="add a healthy replica in another data center"
            if is_set
            else "set DurabilityPolicy to cross-zone",
        )
    return survival


def _predict_failover(
    master: Instance, decided: FailoverPlan | Refusal | None, policy: PromotionPolicy
) -> OutagePrediction:
    if decided is None:
        return OutagePrediction(Outcome.NEEDS_HUMAN, "it has no replica", "add a replica")
    if isinstance(decided, Refusal):
        fix = "repair the replicas as their findings say"
        if decided.cause.code is RefusalCode.NO_ELIGIBLE_REPLICA:
            fix = "add a replica that may be promoted, or change the listed setting"
        elif is_unprotected(master):
            fix = "let a replica catch up, as the master's finding says"
        return OutagePrediction(Outcome.NEEDS_HUMAN, decided.reason, fix)
    if decided.closed:
        fix = "change that setting, or add a replica that may be promoted"
        return OutagePrediction(Outcome.NEEDS_HUMAN, f"the successor {decided.closed}", fix)
    if decided.warning:
        detail = f"{decided.successor} is promoted, but its commits wait for a semi-sync replica"
        return OutagePrediction(Outcome.NEEDS_HUMAN, detail, _add_replica_advice(policy))
    if why_not_lossless(master):
        fix = "" if policy.durability.is_managed else "set DurabilityPolicy to lossless"
        return OutagePrediction(
            Outcome.FAILOVER, f"{decided.successor} is promoted; the last commits may be lost", fix
        )
    return OutagePrediction(Outcome.FAILOVER, f"{decided.successor} is promoted")


def _add_replica_advice(policy: PromotionPolicy) -> str:
    durability = policy.durability
    where = " in an additional data center" if durability.is_cross_zone else ""
    first = "" if durability.is_managed else "DurabilityPolicy to lossless and "
    return f"add a semi-sync replica{where}, or set {first}OnLastReplicaLost to continue"


class _CommitPredictor:
    """Predicts whether the master can still commit after losing some of its replicas."""

    def __init__(self, master: Instance, cluster: Sequence[Instance], policy: PromotionPolicy) -> None:
        self._master, self._policy, durability = master, policy, policy.durability
        direct = [replica for replica in cluster if replica.master_key == master.key]
        self._acknowledging = {replica.key for replica in direct if is_acknowledging(replica)}
        self._needed = master.required_ack_count - clients_of(master, direct).unknown
        self._usable = self._acknowledging | {
            replica.key
            for replica in direct
            if replica.is_receiving
            and not is_excluded_from_automation(replica)
            and not why_cannot_acknowledge(replica, master, durability)
            and (is_remote(replica, master) or not durability.requires_remote_ack(master))
        }

    def without(self, lost: set[InstanceKey]) -> OutagePrediction:
        master, durability = self._master, self._policy.durability
        waits = master.semi_sync_master_enabled and master.semi_sync_master_wait_no_replica
        if not waits or len(self._acknowledging) - len(lost & self._acknowledging) >= self._needed:
            return OutagePrediction(Outcome.WRITES_CONTINUE)
        has_others = not self._usable <= lost
        if durability.is_managed and (has_others or durability.may_continue):
            detail = (
                "with the remaining replicas" if has_others else "without semi-sync and automatic failover"
            )
            return OutagePrediction(
                Outcome.WRITES_CONTINUE,
                f"after a pause, {detail}",
                "" if has_others else "add a replica",
                True,
            )
        fix = "set DurabilityPolicy to lossless" if has_others else _add_replica_advice(self._policy)
        if master.semi_sync_master_timeout_ms < LOSSLESS_TIMEOUT_MS:
            detail = f"after the semi-sync timeout of {master.semi_sync_master_timeout_ms} ms"
            return OutagePrediction(Outcome.WRITES_CONTINUE, detail, fix)
        return OutagePrediction(Outcome.NEEDS_HUMAN, "commits wait for a semi-sync replica", fix)
