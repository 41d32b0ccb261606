"""Serializes recoveries, recovery steps and failure detections for the API."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from api.wire import json_types
from api.wire.analyses import analysis_to_wire
from api.wire.codecs import COMPUTED_TIME, key_to_wire
from services.analysis import AnalysisCode, ClusterDetails, Emergency, RecoveryKind, ReplicationAnalysis
from services.analysis.severity import Severity
from services.model.coordinates import NO_COORDINATES
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import (
    AnalysisEntry,
    BlockedRecovery,
    FailureDetection,
    Recovery,
    RecoveryStep,
)

__all__ = ["blocked_recovery_to_wire", "detection_to_wire", "recovery_to_wire", "step_to_wire"]


def _keys_to_wire(keys: Iterable[InstanceKey]) -> list[json_types.Key]:
    return [key_to_wire(key) for key in sorted(keys)]


def recovery_to_wire(recovery: Recovery) -> json_types.TopologyRecovery:
    return {
        "Id": recovery.id,
        "UID": recovery.uid,
        "AnalysisEntry": _entry_to_wire(recovery.analysis_entry),
        "SuccessorKey": key_to_wire(recovery.successor_key),
        "SuccessorAlias": recovery.successor_alias,
        "SuccessorBinlogCoordinates": None,
        "IsActive": recovery.is_active,
        "IsSuccessful": recovery.is_successful,
        "LostReplicas": _keys_to_wire(recovery.lost_replicas),
        "ParticipatingInstanceKeys": _keys_to_wire(recovery.participating_instance_keys),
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
    details = replace(
        _EMPTY_ANALYSIS.cluster_details, cluster_name=entry.cluster_name, cluster_alias=entry.cluster_alias
    )
    kept = replace(
        _EMPTY_ANALYSIS,
        analyzed_instance_key=entry.analyzed_instance_key,
        cluster_details=details,
        count_replicas=entry.count_replicas,
        replicas=tuple(sorted(entry.replicas)),
    )
    return analysis_to_wire(kept) | {"Analysis": entry.analysis, "Severity": ""}


_EMPTY_ANALYSIS = ReplicationAnalysis(
    analyzed_instance_key=NO_KEY,
    analyzed_instance_master_key=NO_KEY,
    cluster_details=ClusterDetails(cluster_name="", cluster_alias="", cluster_domain=""),
    analyzed_instance_data_center="",
    analyzed_instance_region="",
    analyzed_instance_physical_environment="",
    analyzed_instance_binlog_coordinates=NO_COORDINATES,
    is_master=False,
    is_replication_group_member=False,
    is_co_master=False,
    last_check_valid=False,
    last_check_partial_success=False,
    count_replicas=0,
    count_valid_replicas=0,
    count_valid_replicating_replicas=0,
    count_replicas_failing_to_connect_to_master=0,
    count_downtimed_replicas=0,
    replication_depth=0,
    replicas=(),
    is_failing_to_connect_to_master=False,
    analysis=AnalysisCode.NO_PROBLEM,
    description="",
    structure_analysis=(),
    is_downtimed=False,
    is_replicas_downtimed=False,
    downtime_end_timestamp="",
    is_binlog_server=False,
    pseudo_gtid_immediate_topology=False,
    oracle_gtid_immediate_topology=False,
    mariadb_gtid_immediate_topology=False,
    binlog_server_immediate_topology=False,
    semi_sync_master_enabled=False,
    semi_sync_master_status=False,
    semi_sync_master_wait_for_replica_count=0,
    semi_sync_master_clients=0,
    count_semi_sync_replicas_enabled=0,
    count_logging_replicas=0,
    count_statement_based_logging_replicas=0,
    count_mixed_based_logging_replicas=0,
    count_row_based_logging_replicas=0,
    count_distinct_major_versions_logging_replicas=0,
    count_delayed_replicas=0,
    count_lagging_replicas=0,
    skippable_due_to_downtime=False,
    gtid_mode="",
    min_replica_gtid_mode="",
    max_replica_gtid_mode="",
    max_replica_gtid_errant="",
    is_read_only=False,
    actionable=False,
    reasons=(),
    obstacles=(),
    severity=Severity.INFO,
    emergency=Emergency.NONE,
    is_detected=False,
    recovery=RecoveryKind.NONE,
)
