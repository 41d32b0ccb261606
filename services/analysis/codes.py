"""The analysis codes of the HTTP API, and the actions and evidence that a problem can require."""

from __future__ import annotations

from enum import Enum, StrEnum


class AnalysisCode(StrEnum):
    """A problem or structure warning that the analysis can report. The value is the code in the HTTP API.

    `services.analysis.catalog` has the meaning, the severity and the remedy of each.
    """

    NO_PROBLEM = "NoProblem"

    DEAD_MASTER_WITHOUT_REPLICAS = "DeadMasterWithoutReplicas"
    DEAD_MASTER = "DeadMaster"
    DEAD_MASTER_AND_REPLICAS = "DeadMasterAndReplicas"
    DEAD_MASTER_AND_SOME_REPLICAS = "DeadMasterAndSomeReplicas"
    # The next four codes do not exist in orchestrator. The last three are detected in `living_masters`.
    DISPUTED_MASTER = "DisputedMaster"
    MASTER_WITH_STUCK_COMMITS = "MasterWithStuckCommits"
    MASTER_WITH_TOO_MANY_CONNECTIONS = "MasterWithTooManyConnections"
    MASTER_CUT_OFF_FROM_REPLICAS = "MasterCutOffFromReplicas"
    UNREACHABLE_MASTER_WITH_LAGGING_REPLICAS = "UnreachableMasterWithLaggingReplicas"
    UNREACHABLE_MASTER = "UnreachableMaster"
    LOCKED_SEMI_SYNC_MASTER = "LockedSemiSyncMaster"
    LOCKED_SEMI_SYNC_MASTER_HYPOTHESIS = "LockedSemiSyncMasterHypothesis"
    MASTER_WITH_TOO_MANY_SEMI_SYNC_REPLICAS = "MasterWithTooManySemiSyncReplicas"
    MASTER_SINGLE_REPLICA_NOT_REPLICATING = "MasterSingleReplicaNotReplicating"
    MASTER_SINGLE_REPLICA_DEAD = "MasterSingleReplicaDead"
    ALL_MASTER_REPLICAS_NOT_REPLICATING = "AllMasterReplicasNotReplicating"
    ALL_MASTER_REPLICAS_NOT_REPLICATING_OR_DEAD = "AllMasterReplicasNotReplicatingOrDead"

    DEAD_CO_MASTER = "DeadCoMaster"
    DEAD_CO_MASTER_AND_SOME_REPLICAS = "DeadCoMasterAndSomeReplicas"
    UNREACHABLE_CO_MASTER = "UnreachableCoMaster"
    ALL_CO_MASTER_REPLICAS_NOT_REPLICATING = "AllCoMasterReplicasNotReplicating"

    DEAD_INTERMEDIATE_MASTER_WITH_SINGLE_REPLICA_FAILING_TO_CONNECT = (
        "DeadIntermediateMasterWithSingleReplicaFailingToConnect"
    )
    DEAD_INTERMEDIATE_MASTER_WITH_SINGLE_REPLICA = "DeadIntermediateMasterWithSingleReplica"
    DEAD_INTERMEDIATE_MASTER = "DeadIntermediateMaster"
    DEAD_INTERMEDIATE_MASTER_AND_SOME_REPLICAS = "DeadIntermediateMasterAndSomeReplicas"
    DEAD_INTERMEDIATE_MASTER_AND_REPLICAS = "DeadIntermediateMasterAndReplicas"
    UNREACHABLE_INTERMEDIATE_MASTER_WITH_LAGGING_REPLICAS = "UnreachableIntermediateMasterWithLaggingReplicas"
    UNREACHABLE_INTERMEDIATE_MASTER = "UnreachableIntermediateMaster"
    ALL_INTERMEDIATE_MASTER_REPLICAS_FAILING_TO_CONNECT_OR_DEAD = (
        "AllIntermediateMasterReplicasFailingToConnectOrDead"
    )
    ALL_INTERMEDIATE_MASTER_REPLICAS_NOT_REPLICATING = "AllIntermediateMasterReplicasNotReplicating"

    BINLOG_SERVER_FAILING_TO_CONNECT_TO_MASTER = "BinlogServerFailingToConnectToMaster"
    FIRST_TIER_REPLICA_FAILING_TO_CONNECT_TO_MASTER = "FirstTierReplicaFailingToConnectToMaster"
    DEAD_REPLICATION_GROUP_MEMBER_WITH_REPLICAS = "DeadReplicationGroupMemberWithReplicas"

    # Structure warnings
    NO_LOGGING_REPLICAS = "NoLoggingReplicasStructureWarning"
    NO_FAILOVER_SUPPORT = "NoFailoverSupportStructureWarning"
    STATEMENT_AND_MIXED_LOGGING_REPLICAS = "StatementAndMixedLoggingReplicasStructureWarning"
    STATEMENT_AND_ROW_LOGGING_REPLICAS = "StatementAndRowLoggingReplicasStructureWarning"
    MIXED_AND_ROW_LOGGING_REPLICAS = "MixedAndRowLoggingReplicasStructureWarning"
    MULTIPLE_MAJOR_VERSIONS_LOGGING_REPLICAS = "MultipleMajorVersionsLoggingReplicasStructureWarning"
    DIFFERENT_GTID_MODES = "DifferentGTIDModesStructureWarning"
    ERRANT_GTID = "ErrantGTIDStructureWarning"
    NO_WRITEABLE_MASTER = "NoWriteableMasterStructureWarning"
    NOT_ENOUGH_VALID_SEMI_SYNC_REPLICAS = "NotEnoughValidSemiSyncReplicasStructureWarning"
    # The remaining codes do not exist in orchestrator.
    MISSING_PRIVILEGES = "MissingPrivilegesStructureWarning"
    SEMI_SYNC_NOT_LOSSLESS = "SemiSyncNotLosslessStructureWarning"
    WRITABLE_REPLICA = "WritableReplicaStructureWarning"
    COMMITS_BLOCKED = "SemiSyncCommitsBlockedStructureWarning"
    LOST_REPLICA = "LostReplicaStructureWarning"
    UNPROTECTED_MASTER = "UnprotectedMasterStructureWarning"
    DURABILITY_POLICY_NOT_MET = "DurabilityPolicyNotMetStructureWarning"
    APPLIER_BLOCKED = "SemiSyncBlocksReplicaStructureWarning"
    ACKNOWLEDGER_STOPPED = "SemiSyncReplicaNotApplyingStructureWarning"
    EVENTS_ON_REPLICA = "ScheduledEventsOnReplicaStructureWarning"
    DETACHED_MEMBER = "DetachedMemberStructureWarning"
    SECOND_WRITER = "SecondWriterStructureWarning"
    MASTER_LOST_DATA = "MasterLostDataStructureWarning"
    LEFTOVER_CHANNEL = "LeftoverChannelStructureWarning"
    DUPLICATE_SERVER_ID = "DuplicateServerIdStructureWarning"
    EXTERNAL_SOURCE = "ExternalSourceStructureWarning"
    GROUP_QUORUM_LOST = "GroupQuorumLostStructureWarning"
    GROUP_MEMBER_OFFLINE = "GroupMemberOfflineStructureWarning"
    CLOSED_MASTER = "MasterRejectsClientsStructureWarning"
    DEPOSED_MASTER = "DeposedMasterStructureWarning"

    # Only `services.analysis.verdict` reports these.
    REPLICA_DOWN = "ReplicaUnreachableStructureWarning"
    REPLICA_FAILED = "ReplicaFailedStructureWarning"
    REPLICA_STOPPED = "ReplicaStoppedStructureWarning"
    REPLICA_LAGGING = "ReplicaLaggingStructureWarning"
    REPLICA_DIFFERS = "SkippedTransactionStructureWarning"
    UNVERIFIED_TABLES = "UnverifiedTablesStructureWarning"
    MEMORY_TABLES = "MemoryTablesEmptiedStructureWarning"
    EXPOSED_READERS = "ExposedReadersStructureWarning"
    NO_SUCCESSOR = "NoSuccessorStructureWarning"
    FAILOVER_BLOCKS_WRITES = "FailoverWouldBlockWritesStructureWarning"
    UNROUTED_MASTER = "MasterNotRoutedStructureWarning"
    STRANDED_PROXY = "ProxyOnOldMasterStructureWarning"
    SILENT_PROXY = "ProxyNotFollowingStructureWarning"
    UNROUTED_SUCCESSOR = "SuccessorNotRoutedStructureWarning"
    BLOCKED_HOSTS = "BlockedHostsStructureWarning"
    RETIRED_REPLICA = "RetiredReplicaStructureWarning"
    REPLICATION_LOGIN = "ReplicationLoginStructureWarning"
    LOGIN_NOT_STORED = "LoginNotStoredStructureWarning"
    RESTARTS_HELD_BACK = "RestartsHeldBackStructureWarning"
    FAILOVER_HELD_BACK = "FailoverHeldBackStructureWarning"

    def __str__(self) -> str:
        return self.value


class Emergency(Enum):
    """The immediate reaction to a problem: polling servers again, or restarting IO threads."""

    NONE = "none"
    REREAD_MASTER = "re-read the analysed server"
    REREAD_MASTER_AND_REPLICAS = "re-read the analysed server and all its replicas"
    REREAD_SOURCE = "re-read the source of the analysed server"
    RECORD_COORDINATES = "re-read the analysed server and record its binary log coordinates"
    RESTART_RECEIVERS = "restart the IO threads of all replicas"


class RecoveryKind(Enum):
    NONE = "none"
    DEAD_MASTER = "dead master"
    LIVING_MASTER = "living master"
    """The master is up but unusable. It is set read-only before a replica is promoted."""
    LOST_DATA = "master that has lost data"
    """The master is up and read-only, but has lost data. It is replaced as if it were dead."""
    DEAD_CO_MASTER = "dead co-master"
    DEAD_INTERMEDIATE_MASTER = "dead intermediate master"
    DEAD_GROUP_MEMBER = "dead group member"
    LOCKED_SEMI_SYNC = "too few semi-sync replicas"
    EXACT_SEMI_SYNC = "too many semi-sync replicas"
    SET_WRITEABLE = "read-only master"


class Evidence(Enum):
    """The evidence that is required, in addition to a problem's condition, before a recovery may start."""

    CONDITION = "the condition itself"
    RECEIVERS = "an IO thread in a network error"
    DEATH = "silence of the server itself, and an IO thread in a network error or a failed witness"
