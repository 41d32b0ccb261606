"""The record of a recovery as JSON in its journal: the servers on which it decided, and how each step went.

``replay`` decides again on what was recorded. Records of other versions are read as far as they can be.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any

from services.changes.journal.plans import decode_steps, encode_steps
from services.changes.journal.recovery_record import Decision, RecoveryRecord, StepRun
from services.model.durability_policy import DurabilityPolicy
from services.model.instance import CheckOutcome, Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.cluster_record import Membership
from services.model.records.recoveries import JournalEntry
from services.monitoring.instance_json import instance_from_json, instance_to_json
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.dead_master import plan_promotion
from services.planning.failover.frozen_cluster import Frozen
from services.planning.plan import Cause, FailoverPlan, Ranked, Refusal, RefusalCode, Step
from services.version import VERSION

__all__ = ["RECORD_KIND", "Explained", "RecordedDecision", "record_from", "record_to_json", "replay"]

RECORD_KIND = "record"
"""Kind of the journal entry that has it."""

_CHARACTERS_MAX = 250_000
"""A raft command has a limit too. GTID sets can be long: then only the steps are kept."""
_OF_THE_POLL = ("checked_at", "seen_at", "is_last_check_valid")
_FLAGS = (
    "prevent_cross_data_center", "prevent_cross_region", "lag_limit_seconds", "apply_promotion",
    "detach_promoted", "fences", "fence_required", "forced", "delay_limit_seconds", "lower_version_allowed",
)  # fmt: skip


@dataclass(frozen=True, slots=True, kw_only=True)
class RecordedDecision:
    """``steps``, ``candidate`` and ``refusal`` are what came of it then."""

    frozen: Frozen
    policy: PromotionPolicy
    first_step: int
    steps: tuple[Step, ...]
    candidate: InstanceKey
    """NO_KEY if it refused."""
    refusal: str
    ranking: tuple[Ranked, ...]
    lost: Mapping[InstanceKey, str]
    notes: tuple[str, ...]
    abandoned: str = ""
    cause: Cause | None = None
    """Of the refusal. Release 77a7177 recorded only its text."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Explained:
    version: str = ""
    decisions: tuple[RecordedDecision, ...] = ()
    steps: tuple[StepRun, ...] = ()


def replay(recorded: RecordedDecision) -> tuple[FailoverPlan | Refusal, str]:
    """The decision of this program on the same servers, and how it differs from then; "" if it does not."""
    decided = plan_promotion(recorded.frozen, recorded.policy, first_step=recorded.first_step)
    candidate, refusal, steps = _outcome(decided)
    cause = decided.cause if isinstance(decided, Refusal) else None
    is_other_cause = (
        cause is not None and recorded.cause is not None and cause.code is not recorded.cause.code
    )
    if candidate != recorded.candidate or is_other_cause:
        then = recorded.refusal or f"{recorded.candidate} is promoted"
        return decided, f"then: {then}; now: {refusal or f'{candidate} is promoted'}"
    if _without_wording(steps) != _without_wording(recorded.steps):
        return decided, "the steps differ"
    return decided, ""


def _without_wording(steps: Iterable[Step]) -> list[Step]:
    return [replace(step, what="", undo="") for step in steps]


def _outcome(decided: FailoverPlan | Refusal) -> tuple[InstanceKey, str, tuple[Step, ...]]:
    if isinstance(decided, Refusal):
        return NO_KEY, str(decided), ()
    return decided.successor, "", decided.steps


# writing


def record_to_json(record: RecoveryRecord) -> str:
    values = {
        "format": 1,
        "version": VERSION,
        "steps": encode_steps([run.step for run in record.steps]),
        "runs": [
            {"began": round(run.began, 4), "took": round(run.took, 4), "saw": run.saw, "error": run.error}
            for run in record.steps
        ],
    }
    whole = json.dumps({**values, "decisions": [_decision(one) for one in record.decisions]})
    return whole if len(whole) <= _CHARACTERS_MAX else json.dumps(values)


def _decision(decision: Decision) -> dict[str, Any]:
    frozen, policy = decision.frozen, decision.policy
    candidate, refusal, steps = _outcome(decision.decided)
    return {
        "cluster_id": frozen.cluster_id,
        "failed": _server(frozen.failed),
        "membership": frozen.failed.membership.to_json(),
        **{
            name: [_server(one) for one in getattr(frozen, name)]
            for name in ("reachable", "unreachable", "seen", "below", "strays")
        },
        "why": _reasons(frozen.why),
        "policy": {
            **{name: getattr(policy, name) for name in _FLAGS},
            "durability": asdict(policy.durability),
            "designated": _pair(policy.designated),
            "ignored": [_pair(one.key) for one in frozen.reachable if policy.ignores(one.key)],
            "undrainable": list(map(_pair, sorted(policy.undrainable))),
            "unusable_sources": list(map(_pair, sorted(policy.unusable_sources))),
            "drained": list(map(_pair, sorted(policy.drained))),
            "unfit": _reasons(policy.unfit),
        },
        "first_step": decision.first_step,
        "plan": encode_steps(steps),
        "candidate": _pair(candidate),
        "refusal": refusal,
        "cause": _cause(decision.decided.cause) if isinstance(decision.decided, Refusal) else None,
        "ranking": [
            (*_pair(one.key), one.promotable, one.reasons, one.missing, one.errant)
            for one in decision.decided.ranking
        ],
        "lost": _reasons(decision.decided.left_out) if isinstance(decision.decided, FailoverPlan) else [],
        "abandoned": decision.decided.abandoned if isinstance(decision.decided, FailoverPlan) else "",
        "notes": decision.decided.notes if isinstance(decision.decided, FailoverPlan) else [],
    }


def _cause(cause: Cause) -> dict[str, Any]:
    values = {"code": cause.code, "text": cause.text, "unreachable": list(map(_pair, cause.unreachable))}
    if cause.code is RefusalCode.WRITE_GATE:  # the previous release could not read a record with this code
        values.update(code=RefusalCode.TOPOLOGY_CHANGED, newer_code=cause.code)
    return values


def _server(instance: Instance) -> dict[str, Any]:
    times = {name: getattr(instance, name) for name in _OF_THE_POLL}
    return {"facts": instance_to_json(instance), "outcome": instance.last_check_outcome.value, **times}


def _pair(key: InstanceKey) -> tuple[str, int]:
    return key.hostname, key.port


def _reasons(why: Mapping[InstanceKey, str]) -> list[tuple[str, int, str]]:
    return [(*_pair(key), text) for key, text in sorted(why.items())]


# reading


def record_from(entries: Iterable[JournalEntry]) -> Explained:
    """An empty one if the journal has none: the recovery runs, was interrupted, or is of an earlier version.

    Raises ValueError, KeyError or TypeError for one that cannot be read.
    """
    found = next((entry.detail for entry in entries if entry.kind == RECORD_KIND), "")
    if not found:
        return Explained()
    values = json.loads(found)
    steps = decode_steps(values["steps"])
    runs = (
        StepRun(step=step, began=run["began"], took=run["took"], saw=tuple(run["saw"]), error=run["error"])
        for step, run in zip(steps, values["runs"], strict=True)
    )
    decisions = tuple(map(_decision_from, values.get("decisions", ())))
    return Explained(version=str(values["version"]), decisions=decisions, steps=tuple(runs))


def _decision_from(values: Mapping[str, Any]) -> RecordedDecision:
    policy = values["policy"]
    ignored = frozenset(map(_key, policy["ignored"]))
    failed = _server_from(values["failed"])
    if "membership" in values:
        failed = replace(failed, membership=Membership.from_json(values["membership"]))
    return RecordedDecision(
        frozen=Frozen(
            cluster_id=values["cluster_id"],
            failed=failed,
            reachable=_servers_from(values["reachable"]),
            unreachable=_servers_from(values["unreachable"]),
            seen=_servers_from(values["seen"]),
            below=_servers_from(values.get("below", ())),
            strays=_servers_from(values.get("strays", ())),
            why=_reasons_from(values["why"]),
        ),
        policy=PromotionPolicy(
            **{name: policy[name] for name in _FLAGS if name in policy},
            ignores=ignored.__contains__,
            durability=DurabilityPolicy(**policy.get("durability", {})),
            designated=_key(policy["designated"]),
            undrainable=frozenset(map(_key, policy["undrainable"])),
            unusable_sources=frozenset(map(_key, policy.get("unusable_sources", ()))),
            drained=frozenset(map(_key, policy["drained"])),
            unfit=_reasons_from(policy["unfit"]),
        ),
        first_step=values["first_step"],
        steps=decode_steps(values["plan"]),
        candidate=_key(values["candidate"]),
        refusal=values["refusal"],
        cause=_cause_from(values["cause"]) if values.get("cause") else None,
        ranking=tuple(
            Ranked(
                key=InstanceKey(host, port),
                promotable=promotable,
                reasons=tuple(why),
                missing=missing,
                errant=errant,
            )
            for host, port, promotable, why, missing, errant in values["ranking"]
        ),
        lost=_reasons_from(values["lost"]),
        notes=tuple(values["notes"]),
        abandoned=values.get("abandoned", ""),
    )


def _cause_from(values: Mapping[str, Any]) -> Cause:
    return Cause(
        RefusalCode(values.get("newer_code", values["code"])),
        values["text"],
        tuple(map(_key, values["unreachable"])),
    )


def _servers_from(values: Sequence[Mapping[str, Any]]) -> tuple[Instance, ...]:
    return tuple(map(_server_from, values))


def _server_from(values: Mapping[str, Any]) -> Instance:
    times = {name: values[name] for name in _OF_THE_POLL}
    outcome = CheckOutcome(values["outcome"])
    return replace(instance_from_json(values["facts"]), last_check_outcome=outcome, **times)


def _key(pair: Sequence[Any]) -> InstanceKey:
    return InstanceKey(pair[0], pair[1])


def _reasons_from(values: Iterable[Sequence[Any]]) -> dict[InstanceKey, str]:
    return {InstanceKey(host, port): why for host, port, why in values}
