"""Serializes a recovery's record for its journal: the server states behind each decision, and step results.

``replay`` repeats a decision on the recorded states. Records of other versions are read as far as possible.
"""

from __future__ import annotations

import base64
import json
import zlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from itertools import starmap
from typing import Any

from services.changes.journal.plans import decode_steps, encode_steps, key_pair, parse_reasons, reason_rows
from services.changes.journal.recovery_record import Decision, RecoveryRecord, StepRun
from services.cluster_record.stored_format import decode_record, encode_record
from services.model.durability_policy import DurabilityPolicy
from services.model.instance import CheckOutcome, Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.old_formats import convert_cause
from services.model.records.recoveries import JournalEntry
from services.monitoring.instance_json import instance_from_json, instance_to_json
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.failover_plan import plan_promotion
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import Cause, FailoverPlan, RankingEntry, Refusal, RefusalCode, Step
from services.version import VERSION

RECORD_KIND = "record"
"""The kind of the journal entry that holds the record. It is written last, so an interruption loses it."""
DECISION_KIND = "decision"
"""The kind of the entry that holds a promotion decision, compressed. It is written before the promotion."""

_MAX_CHARACTERS = 250_000
"""Raft commands are limited in size. If long GTID sets make a record larger, only its steps are stored."""
_POLL_FIELDS = ("checked_at", "seen_at", "is_last_check_valid")
_POLICY_FIELDS = (
    "prevent_cross_data_center", "prevent_cross_region", "lag_limit_seconds", "apply_promotion",
    "detach_promoted", "fences", "fence_required", "forced", "delay_limit_seconds", "lower_version_allowed",
    "reopens", "gives_up_unreachable",
)  # fmt: skip
_POLICY_KEY_SETS = ("undrainable", "unusable_sources", "drained")
_SERVER_LISTS = ("reachable", "unreachable", "seen", "below", "strays")


@dataclass(frozen=True, slots=True, kw_only=True)
class RecordedDecision:
    """A promotion decision read from the journal, with its inputs and its original result."""

    frozen: FrozenCluster
    policy: PromotionPolicy
    first_step: int
    steps: tuple[Step, ...]
    candidate: InstanceKey
    """The replica that was chosen, or NO_KEY if the promotion was refused."""
    refusal: str
    ranking: tuple[RankingEntry, ...]
    lost: Mapping[InstanceKey, str]
    notes: tuple[str, ...]
    abandoned: str = ""
    cause: Cause | None = None
    """The cause of the refusal. Release 77a7177 recorded only the refusal's text."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredExplanation:
    version: str = ""
    decisions: tuple[RecordedDecision, ...] = ()
    steps: tuple[StepRun, ...] = ()


def replay(recorded: RecordedDecision) -> tuple[FailoverPlan | Refusal, str]:
    """Repeat a recorded decision. Return the new decision and how it differs, or "" if it is the same."""
    decided = plan_promotion(recorded.frozen, recorded.policy, first_step=recorded.first_step)
    candidate, refusal, steps = _outcome(decided)
    cause = decided.cause if isinstance(decided, Refusal) else None
    is_other_cause = (
        cause is not None and recorded.cause is not None and cause.code is not recorded.cause.code
    )
    if candidate != recorded.candidate or is_other_cause:
        original = recorded.refusal or f"{recorded.candidate} is promoted"
        return decided, f"recorded: {original}; replayed: {refusal or f'{candidate} is promoted'}"
    if _without_wording(steps) != _without_wording(recorded.steps):
        return decided, "the replayed steps differ from the recorded steps"
    return decided, ""


def _without_wording(steps: Iterable[Step]) -> list[Step]:
    return [replace(step, what="", undo="") for step in steps]


def _outcome(decided: FailoverPlan | Refusal) -> tuple[InstanceKey, str, tuple[Step, ...]]:
    if isinstance(decided, Refusal):
        return NO_KEY, str(decided), ()
    return decided.successor, "", decided.steps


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
    text = json.dumps({**values, "decisions": [_encode_decision(decision) for decision in record.decisions]})
    return text if len(text) <= _MAX_CHARACTERS else json.dumps(values)


def pack_decision(decision: Decision) -> str:
    """Return the text of a ``DECISION_KIND`` entry, or "" if the decision is too large even compressed."""
    text = base64.b64encode(zlib.compress(json.dumps(_encode_decision(decision)).encode(), 1)).decode()
    return text if len(text) <= _MAX_CHARACTERS else ""


def _encode_decision(decision: Decision) -> dict[str, Any]:
    frozen, policy, decided = decision.frozen, decision.policy, decision.decided
    candidate, refusal, steps = _outcome(decided)
    values = {
        "cluster_id": frozen.cluster_id,
        "failed": _encode_server(frozen.failed),
        "membership": encode_record(frozen.failed.cluster_record),
        **{name: [*map(_encode_server, getattr(frozen, name))] for name in _SERVER_LISTS},
        "why": reason_rows(frozen.why),
        "policy": {
            **{name: getattr(policy, name) for name in _POLICY_FIELDS},
            **{name: sorted(map(key_pair, getattr(policy, name))) for name in _POLICY_KEY_SETS},
            "durability": asdict(policy.durability),
            "designated": key_pair(policy.designated),
            "ignored": [key_pair(server.key) for server in frozen.reachable if policy.ignores(server.key)],
            "unfit": reason_rows(policy.unfit),
        },
        "first_step": decision.first_step,
        "plan": encode_steps(steps),
        "candidate": key_pair(candidate),
        "refusal": refusal,
        "ranking": [
            (*key_pair(ranked.key), ranked.promotable, ranked.reasons, ranked.missing, ranked.errant)
            for ranked in decided.ranking
        ],
    }
    if isinstance(decided, FailoverPlan):
        return values | {
            "lost": reason_rows(decided.left_out),
            "abandoned": decided.abandoned,
            "notes": decided.notes,
        }
    cause = decided.cause
    why = {"code": cause.code, "text": cause.text, "unreachable": [*map(key_pair, cause.unreachable)]}
    return values | {"cause": why, "lost": [], "notes": []}


def _encode_server(instance: Instance) -> dict[str, Any]:
    times = {name: getattr(instance, name) for name in _POLL_FIELDS}
    return {"facts": instance_to_json(instance), "outcome": instance.last_check_outcome.value, **times}


def read_last_decision(entries: Sequence[JournalEntry]) -> RecordedDecision | None:
    """Return the decision that a failover acted on last, even if it was interrupted and resumed."""
    decisions = read_explanation(entries).decisions or _unpack_last_decision(entries)
    return decisions[-1] if decisions else None


def _unpack_last_decision(entries: Sequence[JournalEntry]) -> tuple[RecordedDecision, ...]:
    text = next((entry.detail for entry in reversed(entries) if entry.kind == DECISION_KIND), "")
    if not text:
        return ()
    try:
        return (_decode_decision(json.loads(zlib.decompress(base64.b64decode(text)))),)
    except zlib.error as error:
        raise ValueError(f"the decision is damaged: {error}") from None


def read_explanation(entries: Sequence[JournalEntry]) -> StoredExplanation:
    """Read the record from a journal. Raises ValueError, KeyError or TypeError if it is malformed.

    The result is empty if the recovery is still running, or was run by an earlier version.
    """
    text = next((entry.detail for entry in entries if entry.kind == RECORD_KIND), "")
    if not text:
        return StoredExplanation()
    values = json.loads(text)
    steps = decode_steps(values["steps"])
    runs = (
        StepRun(step=step, began=run["began"], took=run["took"], saw=tuple(run["saw"]), error=run["error"])
        for step, run in zip(steps, values["runs"], strict=True)
    )
    decisions = tuple(map(_decode_decision, values.get("decisions", ()))) or _unpack_last_decision(entries)
    return StoredExplanation(version=str(values["version"]), decisions=decisions, steps=tuple(runs))


def _decode_decision(values: Mapping[str, Any]) -> RecordedDecision:
    policy, failed = values["policy"], _decode_server(values["failed"])
    if "membership" in values:
        failed = replace(failed, cluster_record=decode_record(values["membership"]))
    servers: dict[str, Any] = {
        name: tuple(map(_decode_server, values.get(name, ()))) for name in _SERVER_LISTS
    }
    settings = {name: policy[name] for name in _POLICY_FIELDS if name in policy}
    settings |= {name: frozenset(starmap(InstanceKey, policy.get(name, ()))) for name in _POLICY_KEY_SETS}
    return RecordedDecision(
        frozen=FrozenCluster(
            cluster_id=values["cluster_id"], failed=failed, why=parse_reasons(values["why"]), **servers
        ),
        policy=PromotionPolicy(
            **settings,
            ignores=frozenset(starmap(InstanceKey, policy["ignored"])).__contains__,
            durability=DurabilityPolicy(**policy.get("durability", {})),
            designated=InstanceKey(*policy["designated"]),
            unfit=parse_reasons(policy["unfit"]),
        ),
        first_step=values["first_step"],
        steps=decode_steps(values["plan"]),
        candidate=InstanceKey(*values["candidate"]),
        refusal=values["refusal"],
        cause=_decode_cause(convert_cause(values["cause"])) if values.get("cause") else None,
        ranking=tuple(starmap(_decode_rank, values["ranking"])),
        lost=parse_reasons(values["lost"]),
        notes=tuple(values["notes"]),
        abandoned=values.get("abandoned", ""),
    )


def _decode_rank(host: str, port: int, promotable: bool, why: list[str], *gtids: str) -> RankingEntry:
    key, (missing, errant) = InstanceKey(host, port), gtids
    return RankingEntry(key=key, promotable=promotable, reasons=tuple(why), missing=missing, errant=errant)


def _decode_cause(values: Mapping[str, Any]) -> Cause:
    return Cause(
        RefusalCode(values["code"]), values["text"], tuple(starmap(InstanceKey, values["unreachable"]))
    )


def _decode_server(values: Mapping[str, Any]) -> Instance:
    times = {name: values[name] for name in _POLL_FIELDS}
    outcome = CheckOutcome(values["outcome"])
    return replace(instance_from_json(values["facts"]), last_check_outcome=outcome, **times)
