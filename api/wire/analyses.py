"""Serializes ``ReplicationAnalysis`` objects, using a table of fields in orchestrator's order."""

from __future__ import annotations

from typing import Any, TypedDict

from api.wire import json_types
from api.wire.clusters import cluster_details_to_wire
from api.wire.codecs import (
    COMPUTED_TIME,
    COORDINATES,
    FLAG,
    KEY,
    KEYS,
    TEXT,
    TEXTS,
    WHOLE,
    Codec,
    dumps,
    unsupported_decode,
)
from api.wire.fields import AgeField, DerivedField, Field
from services.analysis.report import ReplicationAnalysis, seconds_after_downtime
from services.model.coordinates import NO_COORDINATES
from services.model.instance import Instance
from services.model.keys import NO_KEY


def analysis_to_wire(
    analysis: ReplicationAnalysis, unix_now: float | None = None, instance: Instance | None = None
) -> dict[str, Any]:
    """Serialize an analysis, with the current binlog coordinates of ``instance`` if it is given.

    Without ``unix_now``, the remaining downtime is unknown and is reported as 0.
    """
    wire = {
        field.name: field.value(analysis, unix_now) if isinstance(field, AgeField) else field.value(analysis)
        for field in _FIELDS
    }
    if instance is not None:
        wire["AnalyzedInstanceBinlogCoordinates"] = COORDINATES.encode(instance.self_coordinates)
    return wire


def empty_analysis() -> dict[str, Any]:
    """Return a serialized analysis in which every field has its zero value."""
    return {field.name: _ZERO_VALUES[field.codec] for field in _FIELDS}


def _seconds_after_downtime(analysis: ReplicationAnalysis, unix_now: float | None) -> int:
    return 0 if unix_now is None else seconds_after_downtime(analysis, unix_now)


_DETAILS = Codec(cluster_details_to_wire, unsupported_decode, json_types.ClusterInfo, dumps)
_CODES = Codec(TEXT.encode, unsupported_decode, list[str] | None, dumps)
_ZERO_VALUES: dict[Codec, Any] = {
    TEXT: "",
    COMPUTED_TIME: "",
    WHOLE: 0,
    FLAG: False,
    KEY: KEY.encode(NO_KEY),
    COORDINATES: COORDINATES.encode(NO_COORDINATES),
    KEYS: [],
    TEXTS: [],
    _CODES: None,
    _DETAILS: None,
}

_FIELDS: tuple[Field | DerivedField | AgeField, ...] = (
    Field("AnalyzedInstanceKey", KEY, "analyzed_instance_key"),
    Field("AnalyzedInstanceMasterKey", KEY, "analyzed_instance_master_key"),
    DerivedField("ClusterDetails", lambda a: a.cluster_details, _DETAILS),
    Field("AnalyzedInstanceDataCenter", TEXT, "analyzed_instance_data_center"),
    Field("AnalyzedInstanceRegion", TEXT, "analyzed_instance_region"),
    Field("AnalyzedInstancePhysicalEnvironment", TEXT, "analyzed_instance_physical_environment"),
    Field("AnalyzedInstanceBinlogCoordinates", COORDINATES, "analyzed_instance_binlog_coordinates"),
    Field("IsMaster", FLAG, "is_master"),
    Field("IsReplicationGroupMember", FLAG, "is_replication_group_member"),
    Field("IsCoMaster", FLAG, "is_co_master"),
    Field("LastCheckValid", FLAG, "last_check_valid"),
    Field("LastCheckPartialSuccess", FLAG, "last_check_partial_success"),
    Field("CountReplicas", WHOLE, "count_replicas"),
    Field("CountValidReplicas", WHOLE, "count_valid_replicas"),
    Field("CountValidReplicatingReplicas", WHOLE, "count_valid_replicating_replicas"),
    Field("CountReplicasFailingToConnectToMaster", WHOLE, "count_replicas_failing_to_connect_to_master"),
    Field("CountDowntimedReplicas", WHOLE, "count_downtimed_replicas"),
    Field("ReplicationDepth", WHOLE, "replication_depth"),
    Field("Replicas", KEYS, "replicas"),
    Field("SlaveHosts", KEYS, "replicas"),
    Field("IsFailingToConnectToMaster", FLAG, "is_failing_to_connect_to_master"),
    DerivedField("Analysis", lambda a: a.analysis.value, TEXT),
    Field("Description", TEXT, "description"),
    DerivedField(
        "StructureAnalysis", lambda a: [code.value for code in a.structure_analysis] or None, _CODES
    ),
    Field("IsDowntimed", FLAG, "is_downtimed"),
    Field("IsReplicasDowntimed", FLAG, "is_replicas_downtimed"),
    Field("DowntimeEndTimestamp", COMPUTED_TIME, "downtime_end_timestamp"),
    AgeField("DowntimeRemainingSeconds", _seconds_after_downtime, WHOLE),
    Field("IsBinlogServer", FLAG, "is_binlog_server"),
    Field("PseudoGTIDImmediateTopology", FLAG, "pseudo_gtid_immediate_topology"),
    Field("OracleGTIDImmediateTopology", FLAG, "oracle_gtid_immediate_topology"),
    Field("MariaDBGTIDImmediateTopology", FLAG, "mariadb_gtid_immediate_topology"),
    Field("BinlogServerImmediateTopology", FLAG, "binlog_server_immediate_topology"),
    Field("SemiSyncMasterEnabled", FLAG, "semi_sync_master_enabled"),
    Field("SemiSyncMasterStatus", FLAG, "semi_sync_master_status"),
    Field("SemiSyncMasterWaitForReplicaCount", WHOLE, "semi_sync_master_wait_for_replica_count"),
    Field("SemiSyncMasterClients", WHOLE, "semi_sync_master_clients"),
    Field("CountSemiSyncReplicasEnabled", WHOLE, "count_semi_sync_replicas_enabled"),
    Field("CountLoggingReplicas", WHOLE, "count_logging_replicas"),
    Field("CountStatementBasedLoggingReplicas", WHOLE, "count_statement_based_logging_replicas"),
    Field("CountMixedBasedLoggingReplicas", WHOLE, "count_mixed_based_logging_replicas"),
    Field("CountRowBasedLoggingReplicas", WHOLE, "count_row_based_logging_replicas"),
    Field(
        "CountDistinctMajorVersionsLoggingReplicas", WHOLE, "count_distinct_major_versions_logging_replicas"
    ),
    Field("CountDelayedReplicas", WHOLE, "count_delayed_replicas"),
    Field("CountLaggingReplicas", WHOLE, "count_lagging_replicas"),
    Field("IsActionableRecovery", FLAG, "is_actionable_recovery"),
    Field("ProcessingNodeHostname", TEXT, "processing_node_hostname"),
    Field("ProcessingNodeToken", TEXT, "processing_node_token"),
    Field("CountAdditionalAgreeingNodes", WHOLE, "count_additional_agreeing_nodes"),
    Field("StartActivePeriod", TEXT, "start_active_period"),
    Field("SkippableDueToDowntime", FLAG, "skippable_due_to_downtime"),
    Field("GTIDMode", TEXT, "gtid_mode"),
    Field("MinReplicaGTIDMode", TEXT, "min_replica_gtid_mode"),
    Field("MaxReplicaGTIDMode", TEXT, "max_replica_gtid_mode"),
    Field("MaxReplicaGTIDErrant", TEXT, "max_replica_gtid_errant"),
    Field("CommandHint", TEXT, "command_hint"),
    Field("IsReadOnly", FLAG, "is_read_only"),
    # Added by orchestray: the facts behind the analysis, and why no recovery is started.
    Field("Reasons", TEXTS, "reasons"),
    DerivedField("Severity", lambda a: a.severity.name.lower(), TEXT),
)

ANALYSIS_TYPE = TypedDict(  # type: ignore[misc]
    "ReplicationAnalysis", {field.name: field.codec.type for field in _FIELDS}
)
