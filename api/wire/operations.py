"""Serializes the plans and progress of operations for the API. orchestrator has no equivalent."""

from __future__ import annotations

from typing import Literal, TypedDict

from api.wire.codecs import key_to_wire
from api.wire.json_types import Key
from services.host.times import seconds_until
from services.operations.progress import OperationProgress, StepProgress
from services.planning.plan import Plan as OperationPlan
from services.planning.plan import Step
from services.views.plans import PlanDescription


class PlanStep(TypedDict):
    Number: int
    Stage: int
    """Steps in the same stage run in parallel."""
    Kind: str
    InstanceKey: Key
    SourceKey: Key
    Description: str
    Undo: str
    IsRequired: bool
    """If false, the remaining steps run even if this step fails."""


class Plan(TypedDict):
    Id: str
    """A request that passes this ID as ``plan`` is refused if the plan has changed in the meantime."""
    Title: str
    Verb: str
    IsDestructive: bool
    """True if the operation can lose writes or data."""
    Cost: str
    Undo: str
    """Describes what happens if a step fails."""
    Command: str
    """The equivalent command for the command-line client."""
    Name: str
    InstanceKey: Key
    SuccessorKey: Key
    Steps: list[PlanStep]
    Checks: list[str]
    """The preconditions that were verified during planning."""
    Notes: list[str]


class OperationStep(TypedDict):
    Number: int
    Stage: int
    """Steps in the same stage run in parallel."""
    Kind: str
    InstanceKey: Key
    State: Literal["waiting", "running", "done", "failed"]
    Message: str
    """The description of the step, or the reason why it failed."""


class Operation(TypedDict):
    """A requested operation that is running or has finished."""

    UID: str
    Name: str
    InstanceKey: Key
    SuccessorKey: Key
    ClusterName: str
    ClusterAlias: str
    RequestedBy: str
    StartTimestamp: str
    AgeSeconds: int
    """The time since its start, by the node's clock."""
    EndTimestamp: str
    """Empty while the operation is running."""
    State: Literal["running", "done", "failed"]
    Errors: list[str]
    ProcessingNodeHostname: str
    Steps: list[OperationStep]


def plan_to_wire(plan: OperationPlan, words: PlanDescription) -> Plan:
    return {
        "Id": plan.id,
        "Title": words.title,
        "Verb": words.verb,
        "IsDestructive": words.is_destructive,
        "Cost": words.cost,
        "Undo": words.undo,
        "Command": words.command,
        "Name": plan.name,
        "InstanceKey": key_to_wire(plan.subject),
        "SuccessorKey": key_to_wire(plan.successor),
        "Steps": [plan_step_to_wire(step) for step in plan.steps],
        "Checks": list(plan.checks),
        "Notes": list(plan.notes),
    }


def plan_step_to_wire(step: Step) -> PlanStep:
    return {
        "Number": step.number,
        "Stage": step.stage,
        "Kind": step.kind.value,
        "InstanceKey": key_to_wire(step.instance),
        "SourceKey": key_to_wire(step.source),
        "Description": step.what,
        "Undo": step.undo,
        "IsRequired": step.required,
    }


def operation_to_wire(progress: OperationProgress) -> Operation:
    recovery = progress.recovery
    entry = recovery.analysis_entry
    ended: Literal["done", "failed"] = "done" if recovery.is_successful else "failed"
    return {
        "UID": recovery.uid,
        "Name": recovery.type,
        "InstanceKey": key_to_wire(entry.analyzed_instance_key),
        "SuccessorKey": key_to_wire(recovery.successor_key),
        "ClusterName": entry.cluster_name,
        "ClusterAlias": entry.cluster_alias,
        "RequestedBy": progress.requested_by,
        "StartTimestamp": recovery.recovery_start_timestamp,
        "AgeSeconds": max(0, int(-seconds_until(recovery.recovery_start_timestamp))),
        "EndTimestamp": recovery.recovery_end_timestamp,
        "State": "running" if recovery.is_running else ended,
        "Errors": list(recovery.all_errors),
        "ProcessingNodeHostname": recovery.processing_node_hostname,
        "Steps": [_progress_to_wire(step) for step in progress.steps],
    }


def _progress_to_wire(progress: StepProgress) -> OperationStep:
    step = progress.step
    return {
        "Number": step.number,
        "Stage": step.stage,
        "Kind": step.kind.value,
        "InstanceKey": key_to_wire(step.instance),
        "State": progress.state.value,
        "Message": progress.message,
    }
