"""Serializes the history for the API: recoveries and their steps, failure detections and the audit log."""

from __future__ import annotations

from collections.abc import Iterable

from api.wire import json_types
from api.wire.analyses import empty_analysis
from api.wire.clusters import cluster_details_to_wire
from api.wire.codecs import COMPUTED_TIME, KEYS, key_to_wire
from services.analysis import ClusterDetails
from services.model.keys import InstanceKey
from services.model.records.recoveries import (
    AnalysisEntry,
    AuditEntry,
    BlockedRecovery,
    FailureDetection,
    Recovery,
    RecoveryStep,
)


def recovery_to_wire(recovery: Recovery, *, is_pending: bool = False) -> json_types.TopologyRecovery:
    return {
        "Id": recovery.id,
        "UID": recovery.uid,
        "AnalysisEntry": _entry_to_wire(recovery.analysis_entry),
        "SuccessorKey": key_to_wire(recovery.successor_key),
        "SuccessorAlias": recovery.successor_alias,
        "SuccessorBinlogCoordinates": None,
        "IsActive": recovery.is_active,
        "IsSuccessful": recovery.is_successful,
        "LostReplicas": KEYS.encode(recovery.lost_replicas),
        "ParticipatingInstanceKeys": KEYS.encode(recovery.participating_instance_keys),
        "AllErrors": list(recovery.all_errors) or [""],  # orchestrator returns [""] if there are no errors
        "RecoveryStartTimestamp": recovery.recovery_start_timestamp,
        "RecoveryEndTimestamp": COMPUTED_TIME.encode(recovery.recovery_end_timestamp),
        "ProcessingNodeHostname": recovery.processing_node_hostname,
        "ProcessingNodeToken": recovery.processing_node_token,
        "Acknowledged": recovery.acknowledged,
        "AcknowledgedAt": recovery.acknowledged_at,
        "AcknowledgedBy": recovery.acknowledged_by,
        "AcknowledgedComment": recovery.acknowledged_comment,
        "LastDetectionId": recovery.last_detection_id,
        "RelatedRecoveryId": 0,
        "Type": "",
        "RecoveryType": "NotMasterRecovery",
        "PostProcessingPending": is_pending,
    }


def detection_to_wire(detection: FailureDetection) -> json_types.TopologyRecovery:
    """Serialize a failure detection as a recovery, leaving the fields that do not apply empty."""
    start = detection.recovery_start_timestamp
    return {
        "Id": detection.id,
        "UID": "",
        "AnalysisEntry": _entry_to_wire(detection.analysis_entry) | {"StartActivePeriod": start},
        "SuccessorKey": None,
        "SuccessorAlias": "",
        "SuccessorBinlogCoordinates": None,
        "IsActive": detection.is_active,
        "IsSuccessful": False,
        "LostReplicas": [],
        "ParticipatingInstanceKeys": [],
        "AllErrors": None,
        "RecoveryStartTimestamp": start,
        "RecoveryEndTimestamp": "",
        "ProcessingNodeHostname": detection.processing_node_hostname,
        "ProcessingNodeToken": detection.processing_node_token,
        "Acknowledged": False,
        "AcknowledgedAt": "",
        "AcknowledgedBy": "",
        "AcknowledgedComment": "",
        "LastDetectionId": 0,
        "RelatedRecoveryId": detection.related_recovery_id,
        "Type": "",
        "RecoveryType": "",
        "PostProcessingPending": False,
    }


def step_to_wire(step: RecoveryStep) -> json_types.TopologyRecoveryStep:
    return {
        "Id": step.id,
        "RecoveryUID": step.recovery_uid,
        "AuditAt": step.audit_at,
        "Message": step.message,
    }


def blocked_recovery_to_wire(attempt: BlockedRecovery) -> json_types.BlockedTopologyRecovery:
    return {
        "FailedInstanceKey": key_to_wire(attempt.failed_instance_key),
        "ClusterName": attempt.cluster_name,
        "Analysis": attempt.analysis,
        "LastBlockedTimestamp": attempt.last_blocked_timestamp,
        "BlockingRecoveryId": attempt.blocking_recovery_id,
    }


def _entry_to_wire(entry: AnalysisEntry) -> json_types.Analysis:
    """Build a ``ReplicationAnalysis`` object that contains only the fields stored in the audit log."""
    details = ClusterDetails(
        cluster_name=entry.cluster_name, cluster_alias=entry.cluster_alias, cluster_domain=""
    )
    return empty_analysis() | {
        "AnalyzedInstanceKey": key_to_wire(entry.analyzed_instance_key),
        "ClusterDetails": cluster_details_to_wire(details),
        "CountReplicas": entry.count_replicas,
        "Replicas": KEYS.encode(entry.replicas),
        "SlaveHosts": KEYS.encode(entry.replicas),
        "Analysis": entry.analysis,
    }


def audit_to_wire(entry: AuditEntry) -> json_types.Audit:
    return {
        "AuditId": entry.id,
        "AuditTimestamp": entry.at,
        "AuditType": entry.type,
        "AuditInstanceKey": key_to_wire(entry.instance),
        "Message": entry.message,
    }


def changelog_to_wire(key: InstanceKey, changes: Iterable[tuple[str, str]]) -> json_types.Changelog:
    """Serialize the changelog of a server from pairs of timestamp and analysis code, oldest first."""
    lines = [f"{COMPUTED_TIME.encode(at)};{code}," for at, code in changes]
    return {"AnalyzedInstanceKey": key_to_wire(key), "Changelog": lines}
