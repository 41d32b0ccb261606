"""Builds the timeline of a recovery for later review, from its registration, journal and decision record."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from services.changes.journal.explanation import RecordedDecision, StoredExplanation
from services.changes.journal.note_facts import Fact, facts_from_journal
from services.changes.journal.plans import OPERATION_KIND, PLAN_KIND, decode_steps
from services.host.times import add_seconds
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.notes import NoteCode
from services.model.records.recoveries import (
    NOT_MASTER_RECOVERY,
    OPERATION,
    JournalEntry,
    JournalPhase,
    Recovery,
    RecoveryStep,
)
from services.node.outage import LossEstimate, detection_seconds, lost_by, outage_seconds
from services.operations.progress import REQUEST_KIND
from services.planning.operations.kinds import kind_of
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.views.outcomes import (
    Acknowledgement,
    acknowledgement_of,
    is_outage_over,
    is_planned,
    recovery_state,
    summarize_recovery,
)
from services.views.steps import step_label
from services.views.words import (
    ShortNames,
    capitalize_first,
    describe_refusal,
    join_words,
    pluralize,
    shorten_message,
)

_PHASES = {
    StepKind.STOP_RECEIVER: "Freeze",
    StepKind.SET_READ_ONLY: "Close",
    StepKind.MAKE_WRITABLE: "Open",
    StepKind.SWITCH: "Open",
    StepKind.VERIFY: "Verify",
    StepKind.DEPOSE: "Finish",
    **dict.fromkeys(
        (StepKind.RESTORE_WRITES, StepKind.RESTORE_SEMI_SYNC_SOURCE, StepKind.RESTORE_SEMI_SYNC_REPLICA,
         StepKind.RESTORE_SOURCE, StepKind.RESTORE_THREADS),
        "Roll back",
    ),
    **dict.fromkeys(
        (StepKind.REPOINT, StepKind.DETACH, StepKind.MOVE, StepKind.MOVE_BELOW, StepKind.MOVE_UP,
         StepKind.FOLLOW, StepKind.REJOIN),
        "Re-point",
    ),
}  # fmt: skip
_DEFAULT_PHASE = "Prepare"
_OUTPUT_LIMIT = 2000


@dataclass(frozen=True, slots=True, kw_only=True)
class TimelineStep:
    phase: str
    instance_key: InstanceKey = NO_KEY
    name: str = ""
    text: str
    state: str
    begin_ms: int | None = None
    end_ms: int | None = None
    error: str = ""


@dataclass(frozen=True, slots=True)
class Evidence:
    after_ms: int
    text: str


@dataclass(frozen=True, slots=True)
class HookRun:
    name: str
    exit_code: int | None
    took_ms: int | None
    output: str


@dataclass(frozen=True, slots=True)
class DiagramServer:
    instance_key: InstanceKey
    name: str
    source_key: InstanceKey
    note: str = ""


@dataclass(frozen=True, slots=True)
class RemedyOption:
    text: str
    detail: str
    force_key: InstanceKey = NO_KEY


@dataclass(frozen=True, slots=True, kw_only=True)
class Timeline:
    state: str
    tone: str
    sentence: str
    reason: str
    is_planned: bool
    node: str
    term: int
    failed_name: str
    successor_name: str
    failed_at: str
    detection_ms: int
    no_writes_ms: int | None
    lost: str
    lost_transactions: str
    is_lossless: bool
    is_forced: bool
    is_over: bool
    steps: tuple[TimelineStep, ...]
    evidence: tuple[Evidence, ...]
    hooks: tuple[HookRun, ...]
    before: tuple[DiagramServer, ...]
    after: tuple[DiagramServer, ...]
    acknowledgement: Acknowledgement | None
    blocked_until: str
    ways_out: tuple[RemedyOption, ...]


def build_timeline(
    recovery: Recovery,
    explained: StoredExplanation,
    journal: Sequence[JournalEntry],
    messages: Sequence[RecoveryStep],
    name: ShortNames,
    *,
    sequel: str = "",
) -> Timeline:
    """Build the timeline of a recovery. ``sequel`` is the text returned by `load_aftermath`."""
    facts = facts_from_journal(journal)
    decision = explained.decisions[-1] if explained.decisions else None
    steps = tuple(_recorded_steps(explained, name)) or tuple(_journal_steps(recovery, journal, name))
    steps = _with_finishing_steps(steps)
    ranking = next((_milliseconds(fact.after) for fact in facts if fact.code == NoteCode.RANKED), None)
    if ranking is not None:
        steps = _with_ranking(steps, ranking, decision, name)
    state, tone = recovery_state(recovery, sequel)
    started, is_forced = recovery.recovery_start_timestamp, _is_forced(recovery, decision)
    outage = outage_seconds(started, explained, facts) if recovery.is_successful else None
    detection = detection_seconds(started, explained, facts)
    loss = lost_by(decision, messages) if decision is not None else LossEstimate()
    lost, is_lossless = _describe_loss(recovery, loss)
    before, after = _before_and_after(recovery, decision, name)
    return Timeline(
        state=state,
        tone=tone,
        sentence=f"{summarize_recovery(recovery, name)} {sequel}".strip(),
        reason=_failure_reason(recovery, decision, name) if state == "refused" else "",
        is_planned=is_planned(recovery),
        node=recovery.processing_node_hostname,
        term=recovery.term,
        failed_name=name(recovery.analysis_entry.analyzed_instance_key),
        successor_name=name(recovery.successor_key) if recovery.successor_key.is_server_address else "",
        failed_at=add_seconds(started, -detection),
        detection_ms=_milliseconds(detection),
        no_writes_ms=None if outage is None else _milliseconds(outage),
        lost=f"{lost} (forced)" if is_forced and recovery.successor_key.is_server_address else lost,
        lost_transactions="" if is_lossless else loss.transactions,
        is_lossless=is_lossless,
        is_forced=is_forced,
        is_over=is_outage_over(recovery, sequel),
        steps=steps,
        evidence=tuple(_to_evidence(fact, name) for fact in facts if fact.code == NoteCode.EVIDENCE),
        hooks=tuple(_to_hook_run(fact) for fact in facts if fact.code == NoteCode.HOOK_ENDED),
        before=before,
        after=after,
        acknowledgement=acknowledgement_of(recovery),
        blocked_until=recovery.blocked_until,
        ways_out=tuple(_remedies(recovery, decision, name))
        if state == "refused" and not is_outage_over(recovery, sequel)
        else (),
    )


def _milliseconds(seconds: float) -> int:
    return round(seconds * 1000)


def _failure_reason(recovery: Recovery, decision: RecordedDecision | None, name: ShortNames) -> str:
    if decision is not None and decision.cause is not None:
        return capitalize_first(describe_refusal(decision.cause, decision.ranking, name)) + "."
    error = next(filter(None, recovery.all_errors), "")
    return capitalize_first(shorten_message(error, name)) + "." if error else ""


def _recorded_steps(explained: StoredExplanation, name: ShortNames) -> Iterator[TimelineStep]:
    for run in explained.steps:
        yield TimelineStep(
            phase=_PHASES.get(run.step.kind, _DEFAULT_PHASE),
            instance_key=run.step.instance,
            name=name(run.step.instance),
            text=step_label(run.step, name),
            state="failed" if run.error else "past",
            begin_ms=round(run.began * 1000),
            end_ms=round((run.began + run.took) * 1000),
            error=run.error,
        )


def _journal_steps(
    recovery: Recovery, journal: Sequence[JournalEntry], name: ShortNames
) -> Iterator[TimelineStep]:
    """Yield the steps from the journal, for a running or unrecorded recovery. It has no sub-second times."""
    latest = {entry.step_no: entry for entry in journal if entry.kind in _STEP_KINDS}
    for step in _planned_steps(journal):
        entry = latest.get(step.number)
        has_failed = entry is not None and entry.phase is JournalPhase.FAILED
        if entry is None:
            state = "next" if recovery.is_running else "past"
        elif has_failed:
            state = "failed"
        else:
            state = "now" if entry.phase is JournalPhase.INTENT and recovery.is_running else "past"
        yield TimelineStep(
            phase=_PHASES.get(step.kind, _DEFAULT_PHASE),
            instance_key=step.instance,
            name=name(step.instance),
            text=step_label(step, name),
            state=state,
            error=entry.detail if entry is not None and has_failed else "",
        )


_STEP_KINDS = frozenset(kind.value for kind in StepKind)


def _planned_steps(journal: Sequence[JournalEntry]) -> list[Step]:
    kinds = {entry.kind for entry in journal}
    wanted = {PLAN_KIND, OPERATION_KIND} if kinds & {PLAN_KIND, OPERATION_KIND} else {REQUEST_KIND}
    plans = (json.loads(entry.detail) for entry in journal if entry.kind in wanted)
    steps = {step.number: step for plan in plans for step in decode_steps(plan["steps"])}
    return [steps[number] for number in sorted(steps)]


def _with_finishing_steps(steps: tuple[TimelineStep, ...]) -> tuple[TimelineStep, ...]:
    """Rename the default phase of the steps that follow the promotion."""
    opened = (at for at, step in enumerate(steps) if step.phase == "Open" and step.state != "failed")
    promotion = max(opened, default=len(steps))
    return tuple(
        replace(step, phase="Finish") if at > promotion and step.phase == _DEFAULT_PHASE else step
        for at, step in enumerate(steps)
    )


def _with_ranking(
    steps: tuple[TimelineStep, ...], at: int, decision: RecordedDecision | None, name: ShortNames
) -> tuple[TimelineStep, ...]:
    chosen = decision.candidate if decision is not None else NO_KEY
    text = f"{name(chosen)} ranks first" if chosen != NO_KEY else "Compare the replicas"
    if decision is not None and decision.refusal:
        text = "No replica may be promoted"
    ranked = TimelineStep(phase="Rank", text=text, state="past", begin_ms=at, end_ms=at)
    frozen = [step for step in steps if step.phase == "Freeze" or ((step.begin_ms or at) < at)]
    return (*frozen, ranked, *(step for step in steps if step not in frozen))


def _is_forced(recovery: Recovery, decision: RecordedDecision | None) -> bool:
    return kind_of(recovery.type).is_forced_takeover or (decision is not None and decision.policy.forced)


def _describe_loss(recovery: Recovery, lost: LossEstimate) -> tuple[str, bool]:
    """Return a description of the data loss, and whether it is proven that nothing was lost."""
    if is_planned(recovery) or recovery.recovery_type == NOT_MASTER_RECOVERY:
        return "None", True  # a takeover waits until the new master has caught up
    if not recovery.successor_key.is_server_address:
        return "No promotion", False
    if lost.is_exact:
        return pluralize(lost.at_least, "transaction"), False
    if lost.at_least:
        return f"At least {pluralize(lost.at_least, 'transaction')}", False
    return ("None", True) if lost.is_none else ("Unknown", False)


def _to_evidence(fact: Fact, name: ShortNames) -> Evidence:
    return Evidence(_milliseconds(fact.after), capitalize_first(name.within(fact.fields["text"])))


def _to_hook_run(fact: Fact) -> HookRun:
    ended = fact.fields
    output = ended["output"] if ended["exit_code"] is not None else f"{ended['failure']}; {ended['output']}"
    return HookRun(ended["name"], ended["exit_code"], _milliseconds(ended["seconds"]), output[:_OUTPUT_LIMIT])


def _before_and_after(
    recovery: Recovery, decision: RecordedDecision | None, name: ShortNames
) -> tuple[tuple[DiagramServer, ...], tuple[DiagramServer, ...]]:
    """Return the topology of the failed server and its replicas before and after the recovery."""
    entry = recovery.analysis_entry
    failed, new = entry.analyzed_instance_key, recovery.successor_key
    if not entry.replicas or recovery.recovery_type == OPERATION:
        return (), ()
    note = "master" if is_planned(recovery) else "failed"
    top = DiagramServer(failed, name(failed), NO_KEY, note)
    before = (top, *(DiagramServer(key, name(key), failed) for key in entry.replicas))
    if recovery.is_running and decision is not None:
        new = decision.candidate
    if not new.is_server_address:
        return before, ()
    lost = {*recovery.lost_replicas, *(decision.lost if decision is not None else ())}
    others = [key for key in entry.replicas if key != new]
    after = [DiagramServer(new, name(new), NO_KEY, "master")]
    for key in others:
        source, note = (NO_KEY, "lost") if key in lost else (new, "")
        after.append(DiagramServer(key, name(key), source, note))
    is_deposed = not is_planned(recovery)
    after.append(replace(top, source_key=NO_KEY if is_deposed else new, note="deposed" if is_deposed else ""))
    return before, tuple(after)


def _remedies(
    recovery: Recovery, decision: RecordedDecision | None, name: ShortNames
) -> Iterator[RemedyOption]:
    failed = recovery.analysis_entry.analyzed_instance_key
    down = [failed, *(r.key for r in decision.frozen.unreachable)] if decision is not None else [failed]
    names = join_words([name(key) for key in down]).replace(" and ", " or ")
    detail = "The recovery then continues automatically, and nothing is lost."
    yield RemedyOption(f"Bring {names} back.", f"Either may be enough. {detail}" if len(down) > 1 else detail)
    best = next((ranked.key for ranked in decision.ranking), NO_KEY) if decision is not None else NO_KEY
    if best != NO_KEY:
        detail = "Writes resume at once. Transactions held only by unreachable servers will be lost."
        if decision is not None and (count := lost_by(decision).at_least):
            detail = f"Writes resume at once. At least {pluralize(count, 'transaction')} will be lost."
        yield RemedyOption(f"Force a failover to {name(best)}.", detail, best)
