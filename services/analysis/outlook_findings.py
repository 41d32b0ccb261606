"""Turns the prediction of a cluster's next failover into findings."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from services.analysis.codes import AnalysisCode
from services.analysis.finding import Finding, finding_of
from services.model.advice import Advice
from services.model.advice_kinds import NODE_FAULTS, AdviceKind
from services.model.filters import filter_removal_advice
from services.model.instance import Instance
from services.model.rejoin_state import unsent_transactions
from services.planning.failover.survival import OutagePrediction, Outcome
from services.planning.plan import FailoverPlan, Refusal

_Kind = AdviceKind
_CHOSEN = frozenset({_Kind.FILTER, _Kind.IGNORED, _Kind.OBSERVE, _Kind.DOWNTIME})
"""The kinds of holdup that an operator has configured."""
_REPORTED_ELSEWHERE = frozenset(
    {_Kind.REPLICAS, _Kind.UNKNOWN, _Kind.FRAGMENT, _Kind.ONLY_REPORTED, _Kind.EVIDENCE, *NODE_FAULTS}
)


@dataclass(frozen=True, slots=True)
class Prospect:
    """What would happen if the master died now."""

    decided: FailoverPlan | Refusal | None = None
    outage: OutagePrediction | None = None
    holdups: tuple[Advice, ...] = ()
    """The reasons why no automatic failover would start."""
    is_paused: bool = False
    """Whether one of them is a pause with an end, which is planned work."""
    is_review: bool = False
    """Whether to report the operator's choices too, as ``orchestray check`` does."""


NO_PROSPECT = Prospect()


def group_survivors(master: Instance, servers: Sequence[Instance]) -> list[Instance]:
    """Return the members that could elect a primary after this one, or none if they would be no majority."""
    members = [peer for peer in servers if peer.replication_group_name == master.replication_group_name]
    online = (peer for peer in members if peer.replication_group_member_state == "ONLINE")
    survivors = [peer for peer in online if peer.key != master.key and peer.is_last_check_valid]
    return survivors if len(survivors) * 2 > len(members) else []


def successor_findings(
    master: Instance, servers: Sequence[Instance], prospect: Prospect
) -> Iterator[Finding]:
    """Yield a finding if the next failover would be refused, or would leave applications unable to write."""
    key, outage, decided = master.key, prospect.outage, prospect.decided
    if master.is_group_member:
        if len(servers) > 1 and not group_survivors(master, servers):
            text = Advice(f"if {key} died, its group would have no majority", "start or add a member")
            yield finding_of(AnalysisCode.NO_SUCCESSOR, key, text)
        return
    is_unwanted = any(holdup.kind in (_Kind.FILTER, _Kind.IGNORED) for holdup in prospect.holdups)
    if decided is None or outage is None or outage.outcome is not Outcome.NEEDS_HUMAN or is_unwanted:
        return
    replicas = [peer for peer in servers if peer.key != key]
    has_broken = not all(map(_works, replicas))
    if isinstance(decided, Refusal):
        why = decided.cause.bans or decided.reason
        fix = "repair the other servers as their findings say" if has_broken else outage.fix
        fix = _candidate_fix(master, replicas) or fix
        reason = f"if {key} died, no replica would be promoted: {why}"
        yield Finding(AnalysisCode.NO_SUCCESSOR, key, reason, fix)
    elif decided.closed:
        reason = f"if {key} died, its successor would be unusable: {decided.closed}"
        yield Finding(AnalysisCode.NO_SUCCESSOR, key, reason, outage.fix)
    elif has_broken or prospect.is_review or not any(peer.sql_delay_seconds for peer in replicas):
        reason = f"if {key} died, {decided.successor} would be promoted, but its commits would hang"
        fix = f"repair the other replicas, or {outage.fix}" if has_broken else outage.fix
        detail = "too few semi-sync replicas would be left"
        yield Finding(AnalysisCode.FAILOVER_BLOCKS_WRITES, key, reason, fix, detail)


def _candidate_fix(master: Instance, replicas: Sequence[Instance]) -> str:
    """Say how to make a running replica a candidate again, or return ""."""
    for replica in filter(_works, replicas):
        if unsent_transactions(replica, master):
            return "repair the replicas as their findings say"
        if replica.sql_delay_seconds or replica.promotion_rule == "must_not":
            continue
        if replica.is_applier_blocked:
            return f"find the lock's holder on {replica.key} (SHOW PROCESSLIST), and let it end or KILL it"
        if advice := filter_removal_advice(replica):
            return advice
    return ""


def _works(replica: Instance) -> bool:
    return replica.is_last_check_valid and replica.replication_running


def held_back_findings(master: Instance, prospect: Prospect) -> Iterator[Finding]:
    """Yield a finding if no automatic failover would start, unless the operator has chosen that."""
    holdups = [holdup for holdup in prospect.holdups if holdup.kind not in _REPORTED_ELSEWHERE]
    is_chosen = prospect.is_paused or any(holdup.kind in _CHOSEN for holdup in holdups)
    if not holdups or is_chosen or prospect.decided is None or master.is_group_member:
        return
    text = Advice(f"if {master.key} died, no failover would start: {holdups[0].cause}", holdups[0].fix)
    yield finding_of(AnalysisCode.FAILOVER_HELD_BACK, master.key, text)
