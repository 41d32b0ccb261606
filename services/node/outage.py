"""Computes the write outage and the data loss of a failover or a takeover."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from services.changes.journal.explanation import RecordedDecision, StoredExplanation
from services.changes.journal.note_facts import Fact
from services.host.times import seconds_between
from services.model.records.notes import NoteCode
from services.model.records.recoveries import RecoveryStep
from services.planning.failover.followers import planned_semi_sync
from services.planning.failover.loss import estimate_loss
from services.planning.frozen_cluster import acknowledges
from services.planning.step_kinds import StepKind

# The recovery has ended by then, so the comparison is stored only as a line of its audit trail.
_FOUND_ON_RETURN = re.compile(
    r"is deposed and reachable again: .*?it has (\d+) transactions? that \S+ lacks: ([^;]+)"
)


@dataclass(frozen=True, slots=True)
class LossEstimate:
    at_least: int = 0
    is_none: bool = False
    """Whether it is proven that no acknowledged write was lost."""
    transactions: str = ""
    is_exact: bool = False


def lost_by(decision: RecordedDecision, messages: Iterable[RecoveryStep] = ()) -> LossEstimate:
    """Estimate a failover's loss. ``messages`` has the exact loss once the old master has returned."""
    loss = estimate_loss(decision.frozen.failed, decision.frozen.reachable, decision.abandoned)
    is_doubtful = decision.policy.forced or loss.unprotected or not loss.is_known
    if not loss.at_least and not is_doubtful:
        return LossEstimate(is_none=True)
    for line in messages:
        if (found := _FOUND_ON_RETURN.search(line.message)) and int(found[1]) >= loss.at_least:
            return LossEstimate(int(found[1]), transactions=found[2], is_exact=True)
    return LossEstimate(loss.at_least, transactions=loss.transactions)


def detection_seconds(started_at: str, explained: StoredExplanation, facts: Sequence[Fact]) -> float:
    """Return the seconds between the last successful contact with the master and the start of recovery."""
    for fact in facts:
        if fact.code == NoteCode.LAST_CONTACT:
            return max(0.0, float(fact.fields["seconds"]) - fact.after)
    seen = explained.decisions[0].frozen.failed.last_seen_timestamp if explained.decisions else ""
    return max(0.0, seconds_between(seen, started_at)) if seen else 0.0


def outage_seconds(started_at: str, explained: StoredExplanation, facts: Sequence[Fact]) -> float | None:
    """Return how long writes were unavailable (a takeover's pause), or None if no server became writable."""
    done = [run for run in explained.steps if not run.error]
    for run in done:
        if run.step.kind is StepKind.SWITCH:
            return next(
                (float(fact.fields["seconds"]) for fact in facts if fact.code == NoteCode.PAUSE), run.took
            )
    writable = next((run for run in reversed(done) if run.step.kind is StepKind.MAKE_WRITABLE), None)
    if writable is None:
        return None
    attached = sorted(run.began + run.took for run in done if run.step.kind is StepKind.REPOINT)
    awaited = attached[: _required_replica_count(explained)]
    return detection_seconds(started_at, explained, facts) + max([writable.began + writable.took, *awaited])


def _required_replica_count(explained: StoredExplanation) -> int:
    """Return how many replicas must be re-pointed before semi-sync lets the new master commit."""
    decision = explained.decisions[-1] if explained.decisions else None
    semi_sync = planned_semi_sync(decision.steps) if decision is not None else None
    if decision is None or semi_sync is None or not semi_sync.wait_no_replica:
        return 0
    attached = sum(
        server.master_key == decision.candidate and acknowledges(server) for server in decision.frozen.below
    )
    return max(0, semi_sync.wait_count - attached)
