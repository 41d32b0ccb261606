"""Serializes instances for the API.

A table lists the fields in orchestrator's order and with its names, including the misspelled ones. orchestray
appends five fields: ``LastCheckPartialSuccess`` and ``BinlogCoordinatesStaleSeconds``, which are needed to
analyze a saved response; ``LastCheckOutcome`` and ``LastCheckError``, the result of the last check; and
``ReplicationChannels``, for servers with more than one channel.

The same table generates the JSON text used in long lists (``INSTANCE_JSON``) and the type published in
``/api/openapi.json``. ``api.wire.instance_reading`` parses instances.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from operator import attrgetter, itemgetter
from typing import Any, TypedDict

from api.wire import json_types
from api.wire.channels import CHANNELS, THREAD_STATE
from api.wire.codecs import (
    COMPUTED_TIME,
    COORDINATES,
    FLAG,
    KEY,
    KEYS,
    LONG_TEXT,
    NOTHING,
    NULLABLE_FLAG,
    NULLABLE_WHOLE,
    NUMBER,
    QUOTED,
    RELAY_COORDINATES,
    STORED_TIME,
    TEXT,
    TEXTS,
    WHOLE,
    Codec,
)
from api.wire.fields import AgeField, Constant, DerivedField, Field
from services.model.instance import Instance, ThreadState

_VOLATILE, _AGE = "\0", "\1"
"""Placeholders for volatile and time-dependent fields. They cannot occur in JSON, which escapes them."""


class JsonWriter:
    """Writes a table of fields as JSON text in three passes, whose results the caller can cache.

    The first pass writes the stable fields, which change only with the object's state. The second adds the
    volatile fields (``moving``), and the third adds the time-dependent fields.

    Constants are written into a template once. Fields that share a codec are fetched and encoded together,
    and the results are then put back in table order.
    """

    __slots__ = ("_ages", "_groups", "_moving", "_order", "_singles", "_template")

    def __init__(
        self, fields: Sequence[Field | DerivedField | AgeField], moving: Collection[str] = ()
    ) -> None:
        self._ages = [field for field in fields if isinstance(field, AgeField)]
        plain = [field for field in fields if not isinstance(field, AgeField)]
        self._moving = [field for field in plain if field.name in moving]
        assert len(self._moving) == len(moving)
        constants = {
            field.name: field.text(None)
            for field in plain
            if isinstance(field, DerivedField) and isinstance(field.compute, Constant)
        }
        fixed = constants | dict.fromkeys(moving, _VOLATILE) | {field.name: _AGE for field in self._ages}
        self._template = (
            "{" + ",".join(f'"{field.name}":{fixed.get(field.name, "%s")}' for field in fields) + "}"
        )
        assert self._template.count("%") == len(fields) - len(fixed)

        lasting = [field for field in plain if field.name not in fixed]
        by_writer: dict[Callable[[Any], str], list[Field]] = {}
        for field in lasting:
            if isinstance(field, Field):
                by_writer.setdefault(field.codec.text, []).append(field)
        # attrgetter returns a tuple only if it is given at least two attributes.
        groups = {write: group for write, group in by_writer.items() if len(group) > 1}
        self._groups = [
            (write, attrgetter(*(field.attribute for field in group))) for write, group in groups.items()
        ]
        grouped: list[Field | DerivedField] = [field for group in groups.values() for field in group]
        self._singles = [field for field in lasting if field not in grouped]
        written = [*grouped, *self._singles]
        self._order = itemgetter(*(written.index(field) for field in lasting))

    def lasting(self, source: object) -> list[str]:
        """Write the stable fields, and return the text split at the positions of the volatile fields."""
        texts: list[str] = []
        for write, attributes in self._groups:
            texts.extend(map(write, attributes(source)))
        texts.extend([field.text(source) for field in self._singles])
        text: str = self._template % self._order(texts)
        return text.split(_VOLATILE)

    def moved(self, lasting: Sequence[str], source: object) -> list[str]:
        """Insert the volatile fields, and return the text split at the time-dependent fields."""
        texts = [lasting[0]]
        for field, piece in zip(self._moving, lasting[1:], strict=True):
            texts += (field.text(source), piece)
        return "".join(texts).split(_AGE)

    def add_time_fields(self, moved: Sequence[str], source: object, now: float | None = None) -> str:
        """Insert the time-dependent fields, and return the complete JSON text."""
        texts = [moved[0]]
        for field, piece in zip(self._ages, moved[1:], strict=True):
            texts += (field.text(source, now), piece)
        return "".join(texts)


def instance_to_wire(instance: Instance, now: float | None = None) -> dict[str, Any]:
    """Serialize an instance. ``now`` is the snapshot time; without it, elapsed times are unknown."""
    return {
        field.name: field.value(instance, now) if isinstance(field, AgeField) else field.value(instance)
        for field in INSTANCE_FIELDS
    }


def _io_thread_running(instance: Instance) -> bool:
    return instance.receiver_state is ThreadState.RUNNING


def _sql_thread_running(instance: Instance) -> bool:
    return instance.applier_state is ThreadState.RUNNING


def _seconds_since_last_seen(instance: Instance, now: float | None) -> int | None:
    return max(0, int(now - instance.seen_at)) if instance.seen_at and now is not None else None


def _elapsed_downtime_ns(instance: Instance, now: float | None) -> int:
    began = instance.downtimed_at
    return max(0, int((now - began) * 1e9)) if began is not None and now is not None else 0


_PROMOTION_RULE = Codec(TEXT.encode, TEXT.decode, json_types.PromotionRule, TEXT.text)

INSTANCE_FIELDS: tuple[Field | DerivedField | AgeField, ...] = (
    Field("Key", KEY, "key"),
    Field("InstanceAlias", TEXT, "instance_alias"),
    Field("Uptime", WHOLE, "uptime_seconds"),
    Field("ServerID", WHOLE, "server_id"),
    Field("ServerUUID", TEXT, "server_uuid"),
    Field("Version", TEXT, "version"),
    Field("VersionComment", TEXT, "version_comment"),
    Field("FlavorName", TEXT, "flavor"),
    Field("ReadOnly", FLAG, "read_only"),
    Field("Binlog_format", TEXT, "binlog_format"),
    Field("BinlogRowImage", TEXT, "binlog_row_image"),
    Field("LogBinEnabled", FLAG, "log_bin_enabled"),
    Field("LogSlaveUpdatesEnabled", FLAG, "log_replica_updates_enabled", is_historic=True),
    Field("LogReplicationUpdatesEnabled", FLAG, "log_replica_updates_enabled"),
    Field("SelfBinlogCoordinates", COORDINATES, "self_coordinates"),
    Field("MasterKey", KEY, "master_key"),
    Field("MasterUUID", TEXT, "master_uuid"),
    Field("AncestryUUID", LONG_TEXT, "ancestry_uuid"),
    DerivedField("IsDetachedMaster", lambda i: i.master_key.is_detached, FLAG),
    DerivedField("Slave_SQL_Running", _sql_thread_running, FLAG),
    DerivedField("ReplicationSQLThreadRuning", _sql_thread_running, FLAG),
    DerivedField("Slave_IO_Running", _io_thread_running, FLAG),
    DerivedField("ReplicationIOThreadRuning", _io_thread_running, FLAG),
    DerivedField("ReplicationSQLThreadState", lambda i: i.applier_state, THREAD_STATE),
    DerivedField("ReplicationIOThreadState", lambda i: i.receiver_state, THREAD_STATE),
    Field("HasReplicationFilters", FLAG, "has_replication_filters"),
    Field("GTIDMode", TEXT, "gtid_mode"),
    DerivedField("SupportsOracleGTID", lambda i: i.supports_oracle_gtid, FLAG),
    Field("UsingOracleGTID", FLAG, "using_oracle_gtid"),
    Field("UsingMariaDBGTID", FLAG, "using_mariadb_gtid"),
    Field("UsingPseudoGTID", FLAG, "using_pseudo_gtid"),
    Field("ReadBinlogCoordinates", COORDINATES, "read_coordinates"),
    Field("ExecBinlogCoordinates", COORDINATES, "exec_coordinates"),
    DerivedField("IsDetached", lambda i: i.exec_coordinates.is_detached, FLAG),
    Field("RelaylogCoordinates", RELAY_COORDINATES, "relaylog_coordinates"),
    Field("LastSQLError", QUOTED, "last_sql_error"),
    Field("LastIOError", QUOTED, "last_io_error"),
    Field("SecondsBehindMaster", NULLABLE_WHOLE, "seconds_behind_master"),
    Field("SQLDelay", WHOLE, "sql_delay_seconds"),
    Field("ExecutedGtidSet", LONG_TEXT, "executed_gtid_set"),
    Field("GtidPurged", LONG_TEXT, "gtid_purged"),
    Field("GtidErrant", LONG_TEXT, "gtid_errant"),
    Field("SlaveLagSeconds", NULLABLE_WHOLE, "replication_lag_seconds", is_historic=True),
    Field("ReplicationLagSeconds", NULLABLE_WHOLE, "replication_lag_seconds"),
    Field("SlaveHosts", KEYS, "replicas", is_historic=True),
    Field("Replicas", KEYS, "replicas"),
    Field("ClusterName", TEXT, "cluster_name"),
    Field("SuggestedClusterAlias", TEXT, "suggested_cluster_alias"),
    Field("DataCenter", TEXT, "data_center"),
    Field("Region", TEXT, "region"),
    Field("PhysicalEnvironment", TEXT, "physical_environment"),
    Field("ReplicationDepth", WHOLE, "replication_depth"),
    Field("IsCoMaster", FLAG, "is_co_master"),
    Field("HasReplicationCredentials", FLAG, "has_replication_credentials"),
    Field("ReplicationCredentialsAvailable", FLAG, "replication_credentials_available"),
    Field("SemiSyncAvailable", FLAG, "semi_sync_available"),
    Field("SemiSyncPriority", WHOLE, "semi_sync_priority"),
    Field("SemiSyncMasterPluginNewVersion", FLAG, "semi_sync_master_new_names"),
    Field("SemiSyncReplicaPluginNewVersion", FLAG, "semi_sync_replica_new_names"),
    Field("SemiSyncMasterEnabled", FLAG, "semi_sync_master_enabled"),
    Field("SemiSyncReplicaEnabled", FLAG, "semi_sync_replica_enabled"),
    Field("SemiSyncMasterTimeout", WHOLE, "semi_sync_master_timeout_ms"),
    Field("SemiSyncMasterWaitForReplicaCount", WHOLE, "semi_sync_master_wait_count"),
    Field("SemiSyncMasterStatus", FLAG, "semi_sync_master_status"),
    Field("SemiSyncMasterClients", WHOLE, "semi_sync_master_clients"),
    Field("SemiSyncReplicaStatus", FLAG, "semi_sync_replica_status"),
    Field("LastSeenTimestamp", STORED_TIME, "last_seen_timestamp"),
    Field("IsLastCheckValid", FLAG, "is_last_check_valid"),
    Field("IsUpToDate", FLAG, "is_up_to_date"),
    Field("IsRecentlyChecked", FLAG, "is_recently_checked"),
    AgeField("SecondsSinceLastSeen", _seconds_since_last_seen, NULLABLE_WHOLE),
    DerivedField("CountMySQLSnapshots", Constant(0), WHOLE),  # only host agents report snapshots
    Field("IsCandidate", FLAG, "is_candidate"),
    Field("PromotionRule", _PROMOTION_RULE, "promotion_rule"),
    Field("IsDowntimed", FLAG, "is_downtimed"),
    Field("DowntimeReason", LONG_TEXT, "downtime_reason"),
    Field("DowntimeOwner", TEXT, "downtime_owner"),
    Field("DowntimeEndTimestamp", COMPUTED_TIME, "downtime_end_timestamp"),
    AgeField("ElapsedDowntime", _elapsed_downtime_ns, WHOLE),
    Field("UnresolvedHostname", TEXT, "unresolved_hostname"),
    Field("AllowTLS", FLAG, "allow_tls"),
    DerivedField("ReplicationSSLCAFile", lambda i: i.replication_tls.ca_file, TEXT),
    DerivedField("ReplicationSSLCAPath", lambda i: i.replication_tls.ca_path, TEXT),
    DerivedField("ReplicationSSLCert", lambda i: i.replication_tls.certificate, TEXT),
    DerivedField("ReplicationSSLCipher", lambda i: i.replication_tls.cipher, TEXT),
    DerivedField("ReplicationSSLCRLFile", lambda i: i.replication_tls.crl_file, TEXT),
    DerivedField("ReplicationSSLCRLPath", lambda i: i.replication_tls.crl_path, TEXT),
    DerivedField("ReplicationSSLKey", lambda i: i.replication_tls.private_key, TEXT),  # a path, not the key
    DerivedField("ReplicationTLSVersion", lambda i: i.replication_tls.tls_version, TEXT),
    DerivedField("ReplicationTLSCiphersuites", lambda i: i.replication_tls.tls_ciphersuites, TEXT),
    DerivedField("ReplicationSourcePublicKeyPath", lambda i: i.replication_tls.source_public_key_path, TEXT),
    DerivedField(
        "ReplicationSSLVerifyServerCert", lambda i: i.replication_tls.verify_server_certificate, NULLABLE_FLAG
    ),
    Field("ReplicationGetSourcePublicKey", NULLABLE_FLAG, "replication_get_source_public_key"),
    DerivedField("Problems", lambda i: i.problems, TEXTS),
    Field("LastDiscoveryLatency", WHOLE, "last_discovery_latency_ns"),
    Field("ReplicationGroupName", TEXT, "replication_group_name"),
    Field("ReplicationGroupIsSinglePrimary", FLAG, "replication_group_is_single_primary"),
    Field("ReplicationGroupMemberState", TEXT, "replication_group_member_state"),
    Field("ReplicationGroupMemberRole", TEXT, "replication_group_member_role"),
    Field("ReplicationGroupMembers", KEYS, "replication_group_members"),
    Field("ReplicationGroupPrimaryInstanceKey", KEY, "replication_group_primary_key"),
    DerivedField("QSP", Constant({}), NOTHING),
    Field("LastCheckPartialSuccess", FLAG, "last_check_partial_success"),
    Field("BinlogCoordinatesStaleSeconds", NUMBER, "binlog_coordinates_stale_seconds"),
    DerivedField("LastCheckOutcome", lambda instance: instance.last_check_outcome.value, TEXT),
    DerivedField("LastCheckError", lambda instance: instance.last_check_error, LONG_TEXT),
    DerivedField("ReplicationChannels", lambda instance: instance.channels, CHANNELS),
)

INSTANCE_JSON = JsonWriter(
    INSTANCE_FIELDS,
    moving=(
        "Uptime", "SelfBinlogCoordinates", "ReadBinlogCoordinates", "ExecBinlogCoordinates", "IsDetached",
        "RelaylogCoordinates", "ExecutedGtidSet", "GtidPurged", "SecondsBehindMaster", "SlaveLagSeconds",
        "ReplicationLagSeconds", "LastSeenTimestamp", "LastDiscoveryLatency",
        "BinlogCoordinatesStaleSeconds", "ReplicationChannels",
    ),
)  # fmt: skip
"""The JSON writer for instances, seven times faster than `instance_to_wire`. The ``moving`` fields change
continually during normal operation."""

INSTANCE_TYPE = TypedDict(  # type: ignore[misc]
    "Instance", {field.name: field.codec.type for field in INSTANCE_FIELDS}
)
