"""Serializes the decisions and steps of a recovery for the API. orchestrator has no equivalent."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Literal, TypedDict

from api.wire.codecs import key_to_wire
from api.wire.json_types import Key
from api.wire.page.named import dataclass_to_wire
from api.wire.page.timelines import RecoveryTimeline
from api.wire.rehearsals import CandidateRank, LostReplica, lost_replicas_to_wire, ranking_to_wire
from services.changes.journal.explanation import RecordedDecision, StoredExplanation, replay
from services.changes.journal.recovery_record import StepRun
from services.model.instance import Instance
from services.model.records.recoveries import Recovery, RecoveryStep
from services.planning.failover.loss import estimate_loss
from services.planning.frozen_cluster import FrozenCluster
from services.views.timeline import Timeline


class RecordedServer(TypedDict):
    InstanceKey: Key
    State: Literal["failed", "reachable", "left out"]
    Executed: str
    Retrieved: str
    PromotionRule: str
    Reason: str


class RecoveryDecision(TypedDict):
    SuccessorKey: Key
    """The replica chosen for promotion. The port is 0 if none was chosen."""
    Refusal: str
    AtLeastTransactionsLost: int
    """The number of transactions that were last seen on the failed master but on no reachable replica."""
    Candidates: list[CandidateRank]
    LostReplicas: list[LostReplica]
    Notes: list[str]
    Servers: list[RecordedServer]
    ReplayDiffers: str
    """How the running version would decide differently on the same input. Empty if every step matches."""


class ExecutedStep(TypedDict):
    Number: int
    Stage: int
    InstanceKey: Key
    Description: str
    BeganAfterSeconds: float
    TookSeconds: float
    Saw: list[str]
    Error: str


class RecoveryExplanation(TypedDict):
    """The decisions of a recovery, the server states behind them, and the result of each step."""

    UID: str
    ClusterName: str
    ClusterAlias: str
    ClusterId: str
    """Identifies the cluster even after its master has changed."""
    Analysis: str
    FailedKey: Key
    SuccessorKey: Key
    StartTimestamp: str
    EndTimestamp: str
    """Empty while the recovery is running."""
    IsSuccessful: bool
    Errors: list[str]
    OtherErrors: list[str]
    """The errors without the refusal of a decision."""
    RecordedBy: str
    """The orchestray version that wrote the record. Empty if only messages were stored."""
    Decisions: list[RecoveryDecision]
    """There are several decisions if a candidate could not be prepared. The last decision is final."""
    Steps: list[ExecutedStep]
    Messages: list[str]
    Timeline: RecoveryTimeline


def explanation_to_wire(
    recovery: Recovery, explained: StoredExplanation, messages: Iterable[RecoveryStep], timeline: Timeline
) -> RecoveryExplanation:
    entry = recovery.analysis_entry
    errors = [error for error in recovery.all_errors if error]
    refusals = {decision.refusal for decision in explained.decisions}
    return {
        "UID": recovery.uid,
        "ClusterName": entry.cluster_name,
        "ClusterAlias": entry.cluster_alias,
        "ClusterId": entry.cluster_id,
        "Analysis": entry.analysis,
        "FailedKey": key_to_wire(entry.analyzed_instance_key),
        "SuccessorKey": key_to_wire(recovery.successor_key),
        "StartTimestamp": recovery.recovery_start_timestamp,
        "EndTimestamp": recovery.recovery_end_timestamp,
        "IsSuccessful": recovery.is_successful,
        "Errors": errors,
        "OtherErrors": [error for error in errors if error not in refusals],
        "RecordedBy": explained.version,
        "Decisions": list(map(_decision_to_wire, explained.decisions)),
        "Steps": list(map(_step_to_wire, explained.steps)),
        "Messages": [message.message for message in messages],
        "Timeline": dataclass_to_wire(timeline),
    }


def _decision_to_wire(recorded: RecordedDecision) -> RecoveryDecision:
    frozen = recorded.frozen
    return {
        "SuccessorKey": key_to_wire(recorded.candidate),
        "Refusal": recorded.refusal,
        "AtLeastTransactionsLost": estimate_loss(
            frozen.failed, frozen.reachable, recorded.abandoned
        ).at_least,
        "Candidates": ranking_to_wire(recorded.ranking),
        "LostReplicas": lost_replicas_to_wire(recorded.lost),
        "Notes": list(recorded.notes),
        "Servers": list(_servers_to_wire(frozen)),
        "ReplayDiffers": replay(recorded)[1],
    }


def _servers_to_wire(frozen: FrozenCluster) -> Iterator[RecordedServer]:
    yield _server_to_wire(frozen.failed, "failed")
    for server in frozen.reachable:
        yield _server_to_wire(server, "reachable")
    for server in frozen.unreachable:
        yield _server_to_wire(server, "left out", frozen.why.get(server.key, ""))


def _server_to_wire(
    instance: Instance, state: Literal["failed", "reachable", "left out"], reason: str = ""
) -> RecordedServer:
    retrieved = instance.retrieved_gtid_set or instance.gtid_io_pos or str(instance.read_coordinates)
    return {
        "InstanceKey": key_to_wire(instance.key),
        "State": state,
        "Executed": instance.executed or str(instance.self_coordinates),
        "Retrieved": retrieved if instance.is_replica else "",
        "PromotionRule": instance.promotion_rule,
        "Reason": reason,
    }


def _step_to_wire(run: StepRun) -> ExecutedStep:
    return {
        "Number": run.step.number,
        "Stage": run.step.stage,
        "InstanceKey": key_to_wire(run.step.instance),
        "Description": run.step.what,
        "BeganAfterSeconds": run.began,
        "TookSeconds": run.took,
        "Saw": list(run.saw),
        "Error": run.error,
    }
