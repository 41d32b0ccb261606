"""Records of failure detections, recoveries, the recovery journal and the general audit.

``services.store`` persists them, and planning reads the journal. ``api/wire`` maps them to the HTTP API,
where ``TopologyRecovery`` represents both recoveries and detections.

Timestamps are UTC strings (``2026-11-22T20:46:24Z``) that sort chronologically, and are empty until the event
has occurred. An id is the row number, or 0 if the record has not been stored yet.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum

from services.model.coordinates import BinlogCoordinates
from services.model.keys import NO_KEY, InstanceKey

ReportEvent = Callable[[str, str, InstanceKey, str], None]
"""A callback that reports an event to operators. Its arguments are kind, message, server and cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AnalysisEntry:
    """The part of an analysis that the audit stores: the failed server, the failure type and the replicas."""

    analyzed_instance_key: InstanceKey
    analysis: str  # the analysis code, such as DeadMaster
    cluster_name: str
    cluster_alias: str = ""  # as the API shows it: the alias, or the cluster's name
    cluster_id: str = ""  # stable across failovers; a recovery locks this id
    count_replicas: int = 0
    replicas: tuple[InstanceKey, ...] = ()


MASTER_RECOVERY = "MasterRecovery"
"""The ``type`` of a recovery from a master failure."""

NOT_MASTER_RECOVERY = "NotMasterRecovery"
"""The ``recovery_type`` of a recovery that promotes no server. Its ``type`` gives the kind of recovery."""

OPERATION = "operation"
"""The ``recovery_type`` of an operation that a user requested. Its ``type`` names the operation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Recovery:
    """One attempt to repair a cluster, running while ``recovery_end_timestamp`` is empty."""

    uid: str  # "<unix ns>:<64 hex>"
    analysis_entry: AnalysisEntry
    recovery_start_timestamp: str
    term: int
    """The election term in which the recovery started, or 0 if there was no election."""
    id: int = 0
    processing_node_hostname: str = ""
    processing_node_token: str = ""
    type: str = ""  # MasterRecovery
    recovery_type: str = ""  # MasterRecoveryGTID
    last_detection_id: int = 0
    related_recovery_id: int = 0

    # the outcome
    recovery_end_timestamp: str = ""
    is_successful: bool = False
    successor_key: InstanceKey = NO_KEY
    successor_alias: str = ""
    successor_binlog_coordinates: BinlogCoordinates | None = None  # in memory only, not stored in the audit
    lost_replicas: tuple[InstanceKey, ...] = ()
    participating_instance_keys: tuple[InstanceKey, ...] = ()
    all_errors: tuple[str, ...] = ()

    # blocking of further recoveries
    blocked_until: str = ""
    """The time until which a successful promotion blocks further recoveries of the cluster, or "" if none."""
    is_active: bool = False
    """Whether, at the time of reading, the recovery was running or had an unacknowledged block in effect."""
    acknowledged: bool = False
    acknowledged_at: str = ""
    acknowledged_by: str = ""
    acknowledged_comment: str = ""

    @property
    def is_running(self) -> bool:
        return not self.recovery_end_timestamp


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryStep:
    """A human-readable description of one decision or action in a recovery."""

    id: int = 0
    recovery_uid: str
    audit_at: str
    message: str


class JournalPhase(StrEnum):
    """The progress of a step. If INTENT is the step's last entry, its outcome is unknown."""

    INTENT = "intent"
    DONE = "done"
    FAILED = "failed"
    UNDONE = "undone"
    VOID = "void"


@dataclass(frozen=True, slots=True, kw_only=True)
class JournalEntry:
    """An entry in the execution journal of a plan, from which a later leader can resume the plan."""

    id: int = 0
    recovery_uid: str
    term: int
    step_no: int
    kind: str
    instance: InstanceKey = NO_KEY
    phase: JournalPhase
    detail: str = ""  # JSON in a format that the writer defines
    at: str


@dataclass(frozen=True, slots=True, kw_only=True)
class FailureDetection:
    """A detected failure. While active, it prevents duplicates with the same server and ``is_actionable``."""

    id: int = 0
    analysis_entry: AnalysisEntry
    is_actionable: bool
    recovery_start_timestamp: str
    """The time of detection, which the API also shows as ``StartActivePeriod``."""
    processing_node_hostname: str = ""
    processing_node_token: str = ""
    is_active: bool = False
    related_recovery_id: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class BlockedRecovery:
    """A recovery attempt that was refused because another recovery is running or blocks the cluster."""

    failed_instance_key: InstanceKey
    cluster_name: str
    analysis: str
    last_blocked_timestamp: str
    blocking_recovery_id: int


@dataclass(frozen=True, slots=True, kw_only=True)
class DeposedMaster:
    """A master that was replaced while it was unreachable. It is fenced when it becomes reachable again."""

    cluster_id: str
    key: InstanceKey
    deposed_at: str
    until: str
    """The server is checked at every heartbeat until this time. It remains deposed until it rejoins."""
    term: int
    recovery_uid: str
    executed_gtid_set: str = ""
    """The GTID set at the last poll. The part that the successor lacks is a lower bound on the data loss."""
    seen_again_at: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditEntry:
    """An entry in the general audit. ``instance`` is NO_KEY if the entry does not concern a server."""

    id: int = 0
    at: str
    type: str
    instance: InstanceKey = NO_KEY
    message: str = ""
