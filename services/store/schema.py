"""Defines the tables. SQLite, MySQL and MariaDB share one schema.

A test enforces these rules:

- Keys and indexes use VARCHARs of bounded length, at most 3072 bytes in total in utf8mb4.
- Strings are compared bytewise: by default in SQLite, and through the collation elsewhere.
- "At most one active row" is enforced by a unique column that is NULL for inactive rows, since every database
  allows any number of NULLs in a unique column.
- No table specifies an engine. The session's default is used (``MySQLOrchestratorTableEngine``).
- Every table has a primary key and no foreign key, because multi-primary Group Replication rejects cascading
  foreign keys. Code that deletes a row must also delete its dependent rows.

Timestamps are strings in the format of ``services.host.times``, and lists are JSON. Every release has had
these tables, which a test checks. A change needs a new SCHEMA_VERSION, and a migration.
"""

from __future__ import annotations

from typing import Any

from sqlalchemy import (
    BigInteger,
    Boolean,
    Column,
    Index,
    Integer,
    MetaData,
    String,
    Table,
    Text,
    UniqueConstraint,
)
from sqlalchemy.dialects.mysql import MEDIUMTEXT

SCHEMA_VERSION = "0005"
VERSION_TABLE = "orchestray_schema"

METADATA = MetaData()

_BYTEWISE: dict[str, Any] = {"mysql_charset": "utf8mb4", "mysql_collate": "utf8mb4_bin"}
_MARIADB = {key.replace("mysql", "mariadb"): value for key, value in _BYTEWISE.items()}
_OPTIONS = {**_BYTEWISE, **_MARIADB}
# Ids are never reused, even after a purge, because operators write them down.
_NUMBERED = {**_OPTIONS, "sqlite_autoincrement": True}

_Id = BigInteger().with_variant(Integer, "sqlite")
_LongText = Text().with_variant(MEDIUMTEXT(), "mysql", "mariadb")
_Host = String(255)
_Time = String(20)
_ClusterId = String(64)
_ClusterName = String(270)
_Alias = String(255)
_Uid = String(96)
_Word = String(64)

LONGEST_NAME = 255
LONGEST_WORD = 128
LONGEST_TEXT = 10_000
"""Maximum input lengths in characters, for a host, owner or value; a tag or pool name; and a reason.

SQLite would accept longer values but MySQL would not, and raft members on both must store the same data.
"""
_Label = String(LONGEST_WORD)


def _id_column() -> Column[int]:
    return Column("id", _Id, primary_key=True, autoincrement=True)


def _key_columns(primary: bool = False) -> tuple[Column[str], Column[int]]:
    return (
        Column("host", _Host, primary_key=primary, nullable=False),
        Column("port", Integer, primary_key=primary, autoincrement=False, nullable=False),
    )


KNOWN_INSTANCES = Table(
    "known_instances",
    METADATA,
    *_key_columns(primary=True),
    Column("facts", _LongText, nullable=False),
    Column("cluster_id", _ClusterId, nullable=False),
    Column("last_seen", _Time, nullable=False),
    **_OPTIONS,
)

CLUSTERS = Table(
    "clusters",
    METADATA,
    Column("id", _ClusterId, primary_key=True),
    Column("master_host", _Host, nullable=False),
    Column("master_port", Integer, nullable=False),
    Column("alias", _Alias, nullable=False),
    Column("domain", _Alias, nullable=False),
    Column("promoted_at", _Time, nullable=False),
    **_OPTIONS,
)

DEPOSED_MASTERS = Table(
    "deposed_masters",
    METADATA,
    Column("cluster_id", _ClusterId, primary_key=True),
    *_key_columns(primary=True),
    Column("deposed_at", _Time, nullable=False),
    Column("until", _Time, nullable=False),
    Column("term", BigInteger, nullable=False),
    Column("recovery_uid", _Uid, nullable=False),
    Column("executed_gtid_set", _LongText, nullable=False),
    Column("seen_again_at", _Time, nullable=False),
    **_OPTIONS,
)

PROMOTION_RULES = Table(
    "promotion_rules",
    METADATA,
    *_key_columns(primary=True),
    Column("promotion_rule", _Word, nullable=False),
    Column("last_suggested", _Time, nullable=False),
    Column("expires_at", _Time, nullable=False),
    **_OPTIONS,
)

DOWNTIMES = Table(
    "downtimes",
    METADATA,
    *_key_columns(primary=True),
    Column("owner", _Alias, nullable=False),
    Column("reason", Text, nullable=False),
    Column("begins_at", _Time, nullable=False),
    Column("ends_at", _Time, nullable=False),
    **_OPTIONS,
)

MAINTENANCES = Table(
    "maintenances",
    METADATA,
    _id_column(),
    *_key_columns(),
    Column("owner", _Alias, nullable=False),
    Column("reason", Text, nullable=False),
    Column("begins_at", _Time, nullable=False),
    Column("ends_at", _Time, nullable=False),
    UniqueConstraint("host", "port", name="uq_maintenances_host"),
    **_NUMBERED,
)

HOSTNAME_UNRESOLVES = Table(
    "hostname_unresolves",
    METADATA,
    Column("host", _Host, primary_key=True),
    Column("unresolved_host", _Host, nullable=False),
    Column("registered_at", _Time, nullable=False),
    Column("expires_at", _Time, nullable=False),
    **_OPTIONS,
)

INSTANCE_TAGS = Table(
    "instance_tags",
    METADATA,
    *_key_columns(primary=True),
    Column("name", _Label, primary_key=True),
    Column("value", _Alias, nullable=False),
    **_OPTIONS,
)

POOL_MEMBERS = Table(
    "pool_members",
    METADATA,
    Column("pool", _Label, primary_key=True),
    *_key_columns(primary=True),
    Column("registered_at", _Time, nullable=False),
    Column("expires_at", _Time, nullable=False),
    **_OPTIONS,
)

ATTRIBUTES = Table(
    "attributes",
    METADATA,
    Column("host", _Host, primary_key=True),
    Column("name", _Label, primary_key=True),
    Column("value", Text, nullable=False),
    Column("submitted_at", _Time, nullable=False),
    **_OPTIONS,
)

SETTINGS = Table(
    "settings",
    METADATA,
    Column("name", _Word, primary_key=True),
    Column("value", Text, nullable=False),
    **_OPTIONS,
)

RECOVERIES = Table(
    "recoveries",
    METADATA,
    _id_column(),
    Column("uid", _Uid, nullable=False),
    Column("active_slot", _ClusterId, nullable=True),  # the cluster id while the recovery is running
    Column("cluster_id", _ClusterId, nullable=False),
    Column("cluster_name", _ClusterName, nullable=False),
    Column("cluster_alias", _Alias, nullable=False),
    *_key_columns(),
    Column("analysis", _Word, nullable=False),
    Column("count_replicas", Integer, nullable=False),
    Column("replicas", _LongText, nullable=False),
    Column("type", _Word, nullable=False),
    Column("recovery_type", _Word, nullable=False),
    Column("last_detection_id", BigInteger, nullable=False),
    Column("node_hostname", _Host, nullable=False),
    Column("node_token", _Uid, nullable=False),
    Column("term", BigInteger, nullable=False),
    Column("started_at", _Time, nullable=False),
    Column("ended_at", _Time, nullable=False),
    Column("is_successful", Boolean, nullable=False),
    Column("successor_host", _Host, nullable=False),
    Column("successor_port", Integer, nullable=False),
    Column("successor_alias", _Alias, nullable=False),
    Column("lost_replicas", _LongText, nullable=False),
    Column("participants", _LongText, nullable=False),
    Column("errors", _LongText, nullable=False),
    Column("blocked_until", _Time, nullable=False),
    Column("acknowledged", Boolean, nullable=False),
    Column("acknowledged_at", _Time, nullable=False),
    Column("acknowledged_by", _Alias, nullable=False),
    Column("acknowledged_comment", Text, nullable=False),
    UniqueConstraint("uid", name="uq_recoveries_uid"),
    UniqueConstraint("active_slot", name="uq_recoveries_active_slot"),
    Index("ix_recoveries_cluster_id", "cluster_id"),
    Index("ix_recoveries_cluster_name", "cluster_name"),
    Index("ix_recoveries_cluster_alias", "cluster_alias"),
    Index("ix_recoveries_host", "host", "port"),
    **_NUMBERED,
)

RECOVERY_STEPS = Table(
    "recovery_steps",
    METADATA,
    _id_column(),
    Column("recovery_uid", _Uid, nullable=False),
    Column("at", _Time, nullable=False),
    Column("message", _LongText, nullable=False),
    Index("ix_recovery_steps_uid", "recovery_uid"),
    **_NUMBERED,
)

RECOVERY_JOURNAL = Table(
    "recovery_journal",
    METADATA,
    _id_column(),
    Column("recovery_uid", _Uid, nullable=False),
    Column("term", BigInteger, nullable=False),
    Column("step_no", Integer, nullable=False),
    Column("kind", _Word, nullable=False),
    *_key_columns(),
    Column("phase", String(16), nullable=False),
    Column("detail", _LongText, nullable=False),
    Column("at", _Time, nullable=False),
    Index("ix_recovery_journal_uid", "recovery_uid"),
    **_NUMBERED,
)

BLOCKED_RECOVERIES = Table(
    "blocked_recoveries",
    METADATA,
    *_key_columns(primary=True),
    Column("cluster_name", _ClusterName, nullable=False),
    Column("analysis", _Word, nullable=False),
    Column("last_blocked_at", _Time, nullable=False),
    Column("blocking_recovery_id", _Id, nullable=False, index=True),
    **_OPTIONS,
)

FAILURE_DETECTIONS = Table(
    "failure_detections",
    METADATA,
    _id_column(),
    Column("active_slot", String(300), nullable=True),  # "host:port:actionable" while it is active
    Column("active_until", _Time, nullable=False),
    Column("cluster_id", _ClusterId, nullable=False),
    Column("cluster_name", _ClusterName, nullable=False),
    Column("cluster_alias", _Alias, nullable=False),
    *_key_columns(),
    Column("analysis", _Word, nullable=False),
    Column("is_actionable", Boolean, nullable=False),
    Column("count_replicas", Integer, nullable=False),
    Column("replicas", _LongText, nullable=False),
    Column("node_hostname", _Host, nullable=False),
    Column("node_token", _Uid, nullable=False),
    Column("detected_at", _Time, nullable=False),
    Column("related_recovery_id", BigInteger, nullable=False),
    UniqueConstraint("active_slot", name="uq_failure_detections_active_slot"),
    Index("ix_failure_detections_cluster_name", "cluster_name"),
    Index("ix_failure_detections_cluster_alias", "cluster_alias"),
    Index("ix_failure_detections_host", "host", "port"),
    **_NUMBERED,
)

AUDIT_LOG = Table(
    "audit_log",
    METADATA,
    _id_column(),
    Column("at", _Time, nullable=False),
    Column("type", _Word, nullable=False),
    *_key_columns(),
    Column("message", _LongText, nullable=False),
    Index("ix_audit_log_host", "host", "port"),
    **_NUMBERED,
)

LEASE = Table(
    "lease",
    METADATA,
    Column("name", _Word, primary_key=True),
    Column("node_id", _Host, nullable=False),  # empty after the lease is released
    Column("term", BigInteger, nullable=False),
    Column("counter", BigInteger, nullable=False),
    Column("length_ms", Integer, nullable=False),
    **_OPTIONS,
)

NODES = Table(
    "nodes",
    METADATA,
    Column("node_id", _Host, primary_key=True),
    Column("host", _Host, nullable=False),
    Column("token", _Uid, nullable=False),  # identifies the node's current run
    Column("uri", _Host, nullable=False),  # the address of the node's HTTP API
    Column("version", _Word, nullable=False),
    Column("backend", _Host, nullable=False),  # the backend's address as configured on the node
    Column("counter", BigInteger, nullable=False),  # incremented by each heartbeat
    **_OPTIONS,
)

SHARED_SECRETS = Table(
    "shared_secrets",
    METADATA,
    Column("name", _Word, primary_key=True),
    Column("secret", _Uid, nullable=False),
    **_OPTIONS,
)

RAFT_STATE = Table(
    "raft_state",
    METADATA,
    Column("one", Integer, primary_key=True, autoincrement=False),  # always 1, so there is at most one row
    Column("member", _Host, nullable=False),  # the member that this store belongs to
    Column("log_id", _Word, nullable=False),  # the id of the applied raft log; empty if there is none
    Column("applied_index", BigInteger, nullable=False),
    **_OPTIONS,
)

RAFT_NUMBERS = Table(
    "raft_numbers",
    METADATA,
    Column("name", _Word, primary_key=True),  # a table name
    Column("last", BigInteger, nullable=False),  # the last id assigned in that table
    **_OPTIONS,
)
