"""Tests the timeline of a recovery, built from its record or its unfinished journal, with hook output."""

from __future__ import annotations

import json
from dataclasses import replace

from services.changes.journal.explanation import RecordedDecision, StoredExplanation
from services.changes.journal.plans import PLAN_KIND, encode_steps
from services.changes.journal.recovery_record import Decision, StepRun
from services.model.instance import ThreadState
from services.model.keys import NO_KEY
from services.model.records.notes import NoteCode
from services.model.records.recoveries import (
    AnalysisEntry,
    JournalEntry,
    JournalPhase,
    Recovery,
)
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.failover_plan import plan_freeze, plan_promotion
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import Cause, FailoverPlan, RefusalCode
from services.planning.step_kinds import StepKind
from services.views.timeline import build_timeline
from services.views.words import ShortNames
from tests.unit.planning.builders import LOSSLESS, acknowledging, key, master, replica

FAILED = master("m:1-5", **LOSSLESS)
REPLICAS = (acknowledging("a", "m:1-5"), replica("b", "m:1-3"))
RECOVERY = Recovery(
    uid="1:a",
    analysis_entry=AnalysisEntry(
        analyzed_instance_key=key("m"),
        analysis="DeadMaster",
        cluster_name="m:3306",
        replicas=(key("a"), key("b")),
    ),
    recovery_start_timestamp="2026-03-14T01:41:07Z",
    term=41,
)
ENDED = "2026-03-14T01:41:08Z"


def recorded_decision() -> tuple[RecordedDecision, tuple[StepRun, ...]]:
    frozen = FrozenCluster(cluster_id="c", failed=FAILED, reachable=REPLICAS, unreachable=())
    policy = PromotionPolicy()
    plan = plan_promotion(frozen, policy, first_step=100)
    assert isinstance(plan, FailoverPlan)
    decision = Decision(frozen=frozen, policy=policy, first_step=100, decided=plan)
    steps = (*plan_freeze("c", FAILED, REPLICAS).steps, *plan.steps)
    runs = tuple(StepRun(step=step, began=number / 100, took=0.01) for number, step in enumerate(steps))
    recorded = RecordedDecision(
        frozen=decision.frozen,
        policy=policy,
        first_step=100,
        steps=plan.steps,
        candidate=plan.successor,
        refusal="",
        ranking=plan.ranking,
        lost=plan.left_out,
        notes=plan.notes,
    )
    return recorded, runs


def test_a_finished_recovery_shows_steps_evidence_hooks_and_the_new_topology() -> None:
    decision, runs = recorded_decision()
    ended = replace(RECOVERY, recovery_end_timestamp=ENDED, is_successful=True, successor_key=key("a"))
    withdrawn = {"name": "FenceProcesses 1", "seconds": 0.051, "exit_code": 0, "output": "vip\nwithdrawn"}
    killed = {"name": "FenceProcesses 2", "seconds": 1.0, "exit_code": None, "output": ""}
    facts = [
        {"code": NoteCode.EVIDENCE, "after": 0.001, "fields": {"text": "m:3306 refuses connections"}},
        {"code": NoteCode.RANKED, "after": 0.015},
        {"code": NoteCode.HOOK_ENDED, "after": 0.09, "fields": withdrawn | {"failure": ""}},
        {"code": NoteCode.HOOK_ENDED, "after": 0.09, "fields": killed | {"failure": "killed after 1 s"}},
    ]
    entry = JournalEntry(
        recovery_uid="1:a", term=41, step_no=0, kind="facts", phase=JournalPhase.DONE, at=ENDED,
        detail=json.dumps(facts),
    )  # fmt: skip
    explained = StoredExplanation(version="1", decisions=(decision,), steps=runs)
    found = build_timeline(ended, explained, (entry,), (), ShortNames(()))
    assert (found.state, found.sentence, found.lost) == ("done", "m died. a took over.", "None")
    assert [step.phase for step in found.steps][:3] == ["Freeze", "Freeze", "Rank"]
    made_writable = next(step for step in found.steps if step.phase == "Open")
    attached = next(step for step in found.steps if step.phase == "Re-point")
    assert "Prepare" not in [step.phase for step in found.steps[found.steps.index(made_writable) :]]
    assert found.no_writes_ms == attached.end_ms > made_writable.end_ms, "commits wait for the first replica"
    assert [(item.after_ms, item.text) for item in found.evidence] == [(1, "m:3306 refuses connections")]
    assert [(hook.exit_code, hook.took_ms, hook.output) for hook in found.hooks] == [
        (0, 51, "vip\nwithdrawn"), (None, 1000, "killed after 1 s; "),
    ]  # fmt: skip
    assert [(server.name, server.source_key, server.note) for server in found.after] == [
        ("a", NO_KEY, "master"), ("b", key("a"), ""), ("m", NO_KEY, "deposed"),
    ]  # fmt: skip
    assert not any("(rule" in step.text for step in found.steps)


def test_a_running_recovery_shows_the_progress_from_its_journal() -> None:
    steps = plan_freeze("c", FAILED, REPLICAS).steps
    entry = JournalEntry(
        recovery_uid="1:a", term=41, step_no=1, kind=PLAN_KIND, phase=JournalPhase.INTENT, at=ENDED,
        detail=f'{{"steps": {json.dumps(encode_steps(steps))}}}',
    )  # fmt: skip
    begun = replace(entry, kind=StepKind.STOP_RECEIVER.value, step_no=steps[0].number, detail="")
    found = build_timeline(RECOVERY, StoredExplanation(), (entry, begun), (), ShortNames(()))
    assert (found.state, found.no_writes_ms) == ("running", None)
    assert [step.state for step in found.steps] == ["now", "next"]


def test_a_refused_recovery_lists_the_operators_options() -> None:
    decision, runs = recorded_decision()
    silent = replace(decision.frozen, reachable=REPLICAS[1:], unreachable=REPLICAS[:1])
    refused = replace(decision, frozen=silent, candidate=NO_KEY, refusal="x", ranking=decision.ranking[1:])
    cause = Cause(RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES, "a:3306 may hold acknowledged writes")
    refused = replace(refused, cause=cause)
    why = "refused (rule 3): a:3306 may hold acknowledged writes; at least 2 transactions"
    ended = replace(RECOVERY, recovery_end_timestamp=ENDED, all_errors=(why,))
    found = build_timeline(
        ended, StoredExplanation(version="1", decisions=(refused,), steps=runs), (), (), ShortNames(())
    )
    assert (found.state, found.reason) == ("refused", "a:3306 may hold acknowledged writes.")
    assert [(way.text, way.force_key) for way in found.ways_out] == [
        ("Bring m or a back.", NO_KEY), ("Force a failover to b.", key("b")),
    ]  # fmt: skip


def test_a_forced_failover_shows_unknown_loss_and_an_outage_since_the_last_contact() -> None:
    decision, runs = recorded_decision()
    ended = replace(RECOVERY, recovery_end_timestamp=ENDED, is_successful=True, successor_key=key("a"))
    forced = replace(decision, policy=replace(decision.policy, forced=True))
    contact = JournalEntry(
        recovery_uid="1:a", term=41, step_no=0, kind="facts", phase=JournalPhase.DONE, at=ENDED,
        detail='[{"code": "last-contact", "after": 0, "fields": {"seconds": 88}}]',
    )  # fmt: skip
    found = build_timeline(
        ended, StoredExplanation(decisions=(forced,), steps=runs), (contact,), (), ShortNames(())
    )
    assert (found.lost, found.is_lossless) == ("Unknown (forced)", False)
    assert (found.failed_at, found.no_writes_ms // 1000) == ("2026-03-14T01:39:39Z", 88)


def test_no_warning_of_hanging_writes_if_the_candidates_own_replica_acknowledges() -> None:
    alone = FrozenCluster(cluster_id="c", failed=FAILED, reachable=REPLICAS[:1], unreachable=())
    with_own = replace(
        alone, below=(replace(acknowledging("b"), master_key=key("a"), receiver_state=ThreadState.RUNNING),)
    )
    warnings = [
        plan_promotion(frozen, PromotionPolicy(), first_step=1).warning for frozen in (alone, with_own)
    ]
    assert [bool(warning) for warning in warnings] == [True, False]
