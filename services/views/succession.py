"""Summarises, for the overview, the outcome of a master failure and the durability of committed writes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from services.analysis.outlook_findings import group_survivors
from services.model.advice_kinds import AdviceKind
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.lossless import why_not_lossless
from services.model.topology.tree import Cluster, Topology
from services.planning.plan import FailoverPlan, Refusal
from services.recovery.failover.outlook import Outlook
from services.views.expected_times import estimate_failover_ms
from services.views.words import (
    ShortNames,
    describe_refusal,
    format_duration,
    format_time_of_day,
    pluralize,
    shorten_message,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class FailoverPrediction:
    """A predicted failover. ``outcome`` is ``safe``, ``loss`` (writes lost or stopped) or ``none``."""

    outcome: str
    key: InstanceKey = NO_KEY
    name: str = "None"
    seconds: float | None = None
    loss: str = ""
    reason: str = ""
    is_able: bool = True
    """False if no server could be promoted, regardless of the settings."""


@dataclass(frozen=True, slots=True)
class Protection:
    kind: str
    word: str
    detail: str
    sentence: str


_NO_RECOVERY_TEXTS = {
    AdviceKind.DISABLED: "automatic recovery is switched off",
    AdviceKind.FILTER: "automatic recovery is not configured for it",
    AdviceKind.OBSERVE: "ObserveOnly is set",
    AdviceKind.DOWNTIME: "it is in downtime",
    AdviceKind.LOGIN: "orchestray's password no longer logs in",
    AdviceKind.STORE: "orchestray's store does not work",
    AdviceKind.NO_LEADER: "orchestray has no leader",
}
"""A short text for each reason for not recovering. The rehearsal shows the full reason and the fix."""
_BACKLOG_SECONDS = 5
"""A longer lag may come from a slow statement, or a row lock that no poll shows. A failover waits for it."""
_EXPEL_SECONDS = 5.0
"""The time after which Group Replication expels an unresponsive member."""


def predict_failover(outlook: Outlook, topology: Topology, name: ShortNames, now: str) -> FailoverPrediction:
    supposed = outlook.supposed
    master, rehearsal = supposed.master, supposed.rehearsal
    if master is not None and master.is_group_member:
        return _group_succession(master, supposed.cluster, topology, name)
    if rehearsal is None:
        reason = "it has no replica" if master is not None else "the master is not known"
        return FailoverPrediction(outcome="none", reason=reason, is_able=False)
    if isinstance(rehearsal.decided, Refusal):
        return FailoverPrediction(
            outcome="none",
            reason=describe_refusal(rehearsal.decided.cause, rehearsal.decided.ranking, name),
            is_able=False,
        )
    blocked = next(
        (item for item in outlook.hindrances if item.why.kind is AdviceKind.BLOCKED and item.until), None
    )
    if blocked is not None:
        until = format_time_of_day(blocked.until, now)
        reason = "the last failover has not been acknowledged"
        return FailoverPrediction(outcome="none", name=f"None until {until}", reason=reason)
    if outlook.prevented_by:
        why = outlook.prevented_by[0]
        return FailoverPrediction(
            outcome="none", reason=_NO_RECOVERY_TEXTS.get(why.kind, shorten_message(str(why), name))
        )
    assert isinstance(rehearsal.decided, FailoverPlan)
    loss = rehearsal.loss
    successor = topology.instances.get(rehearsal.decided.successor)
    may_differ = successor is not None and successor.may_have_other_rows
    is_safe = not (loss.unprotected or loss.at_least or rehearsal.decided.warning)
    if rehearsal.decided.warning:
        text = "but applications could not write" if rehearsal.decided.closed else "but writes would hang"
    elif is_safe:
        text, is_safe = ("but its rows may differ", False) if may_differ else ("nothing lost", True)
    elif loss.at_least > 0:
        text = f"{pluralize(loss.at_least, 'transaction')} lost, or more"
    elif master is not None and master.semi_sync_master_enabled:
        text = "writes may be lost"
    else:
        text = "last writes lost"
    text += "".join(_conditions(outlook, successor)) if successor is not None else ""
    key = rehearsal.decided.successor
    return FailoverPrediction(
        outcome="safe" if is_safe else "loss",
        key=key,
        name=name(key),
        seconds=estimate_failover_ms(rehearsal.steps, topology.instances) / 1000,
        loss=text,
    )


def _conditions(outlook: Outlook, successor: Instance) -> Iterator[str]:
    if (lag := successor.effective_lag or 0) > _BACKLOG_SECONDS:
        yield f", but only once it has caught up ({lag} s behind)"
    if successor.has_replication_filters:
        yield ", and its accounts and data may differ, because it has replication filters"
    if any(server.key == outlook.supposed.cluster.master_key for server in outlook.beside_node):
        yield ", but not if the master's host is lost, because orchestray runs on the same host"


def _group_succession(
    master: Instance, cluster: Cluster, topology: Topology, name: ShortNames
) -> FailoverPrediction:
    """Predict the primary election in Group Replication, which needs a majority of the members to survive."""
    if not (survivors := group_survivors(master, topology.instances_of(cluster))):
        return FailoverPrediction(outcome="none", reason="the group would have no majority", is_able=False)
    chosen = name(survivors[0].key) if len(survivors) == 1 else "Elected by the group"
    return FailoverPrediction(outcome="safe", name=chosen, seconds=_EXPEL_SECONDS, loss="nothing lost")


def describe_protection(master: Instance | None, replicas: Sequence[Instance]) -> Protection:
    """Describe the mechanism, if any, that preserves committed writes when the master fails."""
    if master is None or not master.seen_at:
        return Protection("unknown", "Unknown", "", "The master has not been polled yet.")
    if master.is_group_member:
        sentence = "A commit is confirmed only after a majority of the group has received it."
        return Protection("group", "Group", "majority", sentence)
    if not replicas:
        return Protection("async", "None", "", "No other server has its data.")
    acks = master.required_ack_count or 1
    why = why_not_lossless(master)
    if not why:
        sentence = (
            f"A commit is confirmed only after {pluralize(acks, 'replica')} "
            f"{'has' if acks == 1 else 'have'} it."
        )
        return Protection("lossless", "Lossless", pluralize(acks, "ack"), sentence)
    if master.semi_sync_master_enabled:
        limit = master.semi_sync_master_timeout_ms / 1000
        detail = f"for {format_duration(limit)}" if limit < 86_400 else "not lossless"
        return Protection("semi-sync", "Semi-sync", detail, f"Commits can be lost: {why}.")
    return Protection("async", "Async", "", "A commit is confirmed before any replica has it.")
