"""The types of the API's JSON objects, used by the type checker and published in ``/api/openapi.json``.

Field names follow orchestrator's spelling. ``api.wire.instances`` and ``api.wire.analyses`` generate their
own types from their field tables.
"""

from __future__ import annotations

from typing import Any, Literal, TypedDict

PromotionRule = Literal["must", "prefer", "neutral", "prefer_not", "must_not"]


class Key(TypedDict):
    Hostname: str
    Port: int


class BinlogCoordinates(TypedDict):
    LogFile: str
    LogPos: int
    Type: Literal[0, 1]


class InstanceCoordinates(TypedDict):
    Key: Key
    Coordinates: BinlogCoordinates


class NullInt64(TypedDict):
    Int64: int
    Valid: bool


class NullBool(TypedDict):
    Bool: bool
    Valid: bool


class Nothing(TypedDict):
    """An object that is always empty."""


class ReplicationChannel(TypedDict):
    """A replication channel of a server. This type is an orchestray extension."""

    ChannelName: str
    MasterKey: Key
    MasterUUID: str
    ReplicationIOThreadState: int
    ReplicationSQLThreadState: int
    LastIOError: str
    LastSQLError: str
    ReadBinlogCoordinates: BinlogCoordinates
    ExecBinlogCoordinates: BinlogCoordinates
    SecondsBehindMaster: NullInt64
    SQLDelay: int
    UsingOracleGTID: bool
    UsingMariaDBGTID: bool
    HasReplicationFilters: bool
    AllowTLS: bool


class ClusterInfo(TypedDict):
    ClusterName: str
    ClusterAlias: str
    ClusterDomain: str
    CountInstances: int
    HeuristicLag: int
    HasAutomatedMasterRecovery: bool
    HasAutomatedIntermediateMasterRecovery: bool


Analysis = dict[str, Any]
"""A ``ReplicationAnalysis`` object. Its fields are listed in ``api.wire.analyses``."""


class TopologyRecovery(TypedDict):
    """A recovery or a failure detection. A detection has no successor and no end time."""

    Id: int
    UID: str
    AnalysisEntry: Analysis
    SuccessorKey: Key | None
    SuccessorAlias: str
    SuccessorBinlogCoordinates: BinlogCoordinates | None
    IsActive: bool
    IsSuccessful: bool
    LostReplicas: list[Key]
    ParticipatingInstanceKeys: list[Key]
    AllErrors: list[str] | None
    RecoveryStartTimestamp: str
    RecoveryEndTimestamp: str
    ProcessingNodeHostname: str
    ProcessingNodeToken: str
    Acknowledged: bool
    AcknowledgedAt: str
    AcknowledgedBy: str
    AcknowledgedComment: str
    LastDetectionId: int
    RelatedRecoveryId: int
    Type: str
    RecoveryType: str
    PostProcessingPending: bool
    """Whether it is running, or one of its post hooks is, also in the background."""


class Takeover(TopologyRecovery, total=False):
    OldMasterClients: int
    """The client connections that the old master had after the post hooks. Absent if there were none."""


class TopologyRecoveryStep(TypedDict):
    Id: int
    RecoveryUID: str
    AuditAt: str
    Message: str


class BlockedTopologyRecovery(TypedDict):
    FailedInstanceKey: Key
    ClusterName: str
    Analysis: str
    LastBlockedTimestamp: str
    BlockingRecoveryId: int


class Audit(TypedDict):
    AuditId: int
    AuditTimestamp: str
    AuditType: str
    AuditInstanceKey: Key
    Message: str


class CandidateDatabaseInstance(TypedDict):
    Hostname: str
    Port: int
    PromotionRule: str
    LastSuggestedString: str
    PromotionRuleExpiry: str


class Maintenance(TypedDict):
    MaintenanceId: int
    Key: Key
    BeginTimestamp: str
    SecondsElapsed: int
    IsActive: bool
    Owner: str
    Reason: str


class HostAttributes(TypedDict):
    Hostname: str
    AttributeName: str
    AttributeValue: str
    SubmitTimestamp: str
    ExpireTimestamp: str


class Resolved(TypedDict):
    Object: str
    Expiration: int


class Changelog(TypedDict):
    """The analysis history of a server. Each entry has the format ``time;code,``, oldest first."""

    AnalyzedInstanceKey: Key
    Changelog: list[str]


class Filters(TypedDict):
    RecoverMasterClusterFilters: list[str]
    RecoverIntermediateMasterClusterFilters: list[str]
    RecoveryIgnoreHostnameFilters: list[str]


class NodeHealth(TypedDict):
    Hostname: str
    Token: str
    AppVersion: str
    FirstSeenActive: str
    LastSeenActive: str
    ExtraInfo: str
    Command: str
    DBBackend: str
    LastReported: str


class NodeError(TypedDict):
    Message: str


class HealthStatus(TypedDict):
    Healthy: bool
    Hostname: str
    Token: str
    IsActiveNode: bool
    ActiveNode: NodeHealth
    Error: NodeError | None
    AvailableNodes: list[NodeHealth]
    RaftLeader: str
    RaftLeaderURI: str
    RaftAdvertise: str
    IsRaftLeader: bool
    RaftHealthyMembers: list[str] | None
    Warnings: list[str]


class RaftStatus(TypedDict):
    RaftBind: str
    RaftAdvertise: str
    State: str
    Leader: str
    LeaderURI: str
    Healthy: bool
    IsPartOfQuorum: bool
    Peers: list[str]


class RaftMember(TypedDict):
    Address: str
    IsReached: bool
    Version: str
    Problem: str


class RaftMembers(TypedDict):
    Cluster: str
    Self: str
    Leader: str
    Term: int
    AppliedIndex: int
    DefaultPort: int
    Members: list[RaftMember]
    Warnings: list[str]


class Event(TypedDict):
    Seq: int
    At: str
    Kind: str
    Instance: Key
    Cluster: str
    Message: str
    Recovery: str


# Metrics


class DiscoveryMetric(TypedDict):
    Timestamp: str
    Hostname: str
    Port: int
    BackendLatencySeconds: float
    InstanceLatencySeconds: float
    TotalLatencySeconds: float
    Err: str


class AggregatedDiscoveryMetrics(TypedDict):
    FirstSeen: str
    LastSeen: str
    CountDistinctInstanceKeys: int
    CountDistinctOkInstanceKeys: int
    CountDistinctFailedInstanceKeys: int
    FailedDiscoveries: int
    SuccessfulDiscoveries: int
    MeanTotalSeconds: float
    MeanBackendSeconds: float
    MeanInstanceSeconds: float
    FailedMeanTotalSeconds: float
    FailedMeanBackendSeconds: float
    FailedMeanInstanceSeconds: float
    MaxTotalSeconds: float
    MaxBackendSeconds: float
    MaxInstanceSeconds: float
    FailedMaxTotalSeconds: float
    FailedMaxBackendSeconds: float
    FailedMaxInstanceSeconds: float
    MedianTotalSeconds: float
    MedianBackendSeconds: float
    MedianInstanceSeconds: float
    FailedMedianTotalSeconds: float
    FailedMedianBackendSeconds: float
    FailedMedianInstanceSeconds: float
    P95TotalSeconds: float
    P95BackendSeconds: float
    P95InstanceSeconds: float
    FailedP95TotalSeconds: float
    FailedP95BackendSeconds: float
    FailedP95InstanceSeconds: float


class QueueMetric(TypedDict):
    Active: int
    Queued: int


class AggregatedQueueMetrics(TypedDict):
    ActiveMinEntries: float
    ActiveMeanEntries: float
    ActiveMedianEntries: float
    ActiveP95Entries: float
    ActiveMaxEntries: float
    QueuedMinEntries: float
    QueuedMeanEntries: float
    QueuedMedianEntries: float
    QueuedP95Entries: float
    QueuedMaxEntries: float


class BackendMetric(TypedDict):
    """The latencies of one backend query, in nanoseconds."""

    Timestamp: str
    WaitLatency: int
    ExecuteLatency: int
    Err: str


class AggregatedBackendMetrics(TypedDict):
    Count: int
    MaxLatencySeconds: float
    MeanLatencySeconds: float
    MedianLatencySeconds: float
    P95LatencySeconds: float
    MaxWaitSeconds: float
    MeanWaitSeconds: float
    MedianWaitSeconds: float
    P95WaitSeconds: float


class WriteMetric(TypedDict):
    """The latencies of one flush of the instance write buffer, in nanoseconds."""

    Timestamp: str
    Instances: int
    WaitLatency: int
    WriteLatency: int


class AggregatedWriteMetrics(TypedDict):
    InstanceWriteBufferSize: int
    InstanceFlushIntervalMilliseconds: int
    CountInstances: int
    MaxInstances: float
    MeanInstances: float
    MedianInstances: float
    P95Instances: float
    MaxWaitSeconds: float
    MeanWaitSeconds: float
    MedianWaitSeconds: float
    P95WaitSeconds: float
    MaxWriteSeconds: float
    MeanWriteSeconds: float
    MedianWriteSeconds: float
    P95WriteSeconds: float


class KVPair(TypedDict):
    Key: str
    Value: str
