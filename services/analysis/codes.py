"""The analysis codes of the HTTP API, and the actions and evidence that a problem can require."""

from __future__ import annotations

from enum import Enum

__all__ = ["AnalysisCode", "Emergency", "Evidence", "RecoveryKind"]


class AnalysisCode(str, Enum):
    """A problem or structure warning that the analysis can report. The value is the code in the HTTP API.

    The docstrings of the members are the source of docs/reference/findings.md.
    """

    NO_PROBLEM = "NoProblem"

    DEAD_MASTER_WITHOUT_REPLICAS = "DeadMasterWithoutReplicas"
    """The master is unreachable and has no replica. Action: Start it, or follow `Reasons`."""
    DEAD_MASTER = "DeadMaster"
    """The master is unreachable, and no replica is replicating.
    Action: Replaced automatically under `RecoverMasterClusterFilters`; if not, follow `Reasons`."""
    DEAD_MASTER_AND_REPLICAS = "DeadMasterAndReplicas"
    """The master and all its replicas are unreachable.
    Action: Check this node's network, and start the servers."""
    DEAD_MASTER_AND_SOME_REPLICAS = "DeadMasterAndSomeReplicas"
    """The master and some replicas are unreachable, and no other is replicating.
    Action: As for `DeadMaster`. Start the replica that a refusal names."""
    # The next four codes do not exist in orchestrator. The last three are detected in `living_masters`.
    DISPUTED_MASTER = "DisputedMaster"
    """This node sees the master as dead, but no raft majority agrees.
    Action: Check the network. If it is down, run `force-master-failover`."""
    MASTER_WITH_STUCK_COMMITS = "MasterWithStuckCommits"
    """The master is up, but no commit finishes.
    Action: Free disk space, release the lock, or run `recover`."""
    MASTER_WITH_TOO_MANY_CONNECTIONS = "MasterWithTooManyConnections"
    """The master refuses connections with error 1040. Action: Kill connections, or run `recover`."""
    MASTER_CUT_OFF_FROM_REPLICAS = "MasterCutOffFromReplicas"
    """The node reaches all servers, but no replica reaches the master.
    Action: Repair the network between them, or run `recover`."""
    UNREACHABLE_MASTER_WITH_LAGGING_REPLICAS = "UnreachableMasterWithLaggingReplicas"
    """The master cannot be checked, and all its replicas lag.
    Action: Check its load. If it hangs, a failover follows."""
    UNREACHABLE_MASTER = "UnreachableMaster"
    """The master cannot be checked, but responds or still has replicas.
    Action: Check the network, the login and the server's load."""
    LOCKED_SEMI_SYNC_MASTER = "LockedSemiSyncMaster"
    """Commits wait for more semi-sync replicas than the master has.
    Action: Start a replica, or run `enable-semi-sync-replica`."""
    LOCKED_SEMI_SYNC_MASTER_HYPOTHESIS = "LockedSemiSyncMasterHypothesis"
    """The master has too few semi-sync replicas, so commits may be waiting.
    Action: None: it ends, or becomes `LockedSemiSyncMaster`."""
    MASTER_WITH_TOO_MANY_SEMI_SYNC_REPLICAS = "MasterWithTooManySemiSyncReplicas"
    """More replicas acknowledge than `EnforceExactSemiSyncReplicas` allows.
    Action: None: it is corrected automatically."""
    MASTER_SINGLE_REPLICA_NOT_REPLICATING = "MasterSingleReplicaNotReplicating"
    """The master's only replica is not replicating.
    Action: Read the replicas' `Last_IO_Error` and `Last_SQL_Error`, fix the cause, and run
    `start-replica`."""
    MASTER_SINGLE_REPLICA_DEAD = "MasterSingleReplicaDead"
    """The master's only replica is unreachable. Action: Start it: no failover is possible meanwhile."""
    ALL_MASTER_REPLICAS_NOT_REPLICATING = "AllMasterReplicasNotReplicating"
    """The master is up, but no replica is replicating.
    Action: Read the replicas' `Last_IO_Error` and `Last_SQL_Error`, fix the cause, and run
    `start-replica`."""
    ALL_MASTER_REPLICAS_NOT_REPLICATING_OR_DEAD = "AllMasterReplicasNotReplicatingOrDead"
    """The master is up, but each replica is unreachable or not replicating.
    Action: Start the replicas, and their replication."""

    DEAD_CO_MASTER = "DeadCoMaster"
    """A co-master is unreachable, and none of its replicas is replicating.
    Action: Recovered automatically under `RecoverMasterClusterFilters`; if not, follow `Reasons`."""
    DEAD_CO_MASTER_AND_SOME_REPLICAS = "DeadCoMasterAndSomeReplicas"
    """The same, and some of its replicas are unreachable.
    Action: As for `DeadCoMaster`. Start the replica that a refusal names."""
    UNREACHABLE_CO_MASTER = "UnreachableCoMaster"
    """A co-master cannot be checked, but responds or still has replicas.
    Action: Check the network, the login and the server's load."""
    ALL_CO_MASTER_REPLICAS_NOT_REPLICATING = "AllCoMasterReplicasNotReplicating"
    """A co-master is up, but none of its replicas is replicating.
    Action: Read the replicas' `Last_IO_Error` and `Last_SQL_Error`, fix the cause, and run
    `start-replica`."""

    DEAD_INTERMEDIATE_MASTER_WITH_SINGLE_REPLICA_FAILING_TO_CONNECT = (
        "DeadIntermediateMasterWithSingleReplicaFailingToConnect"
    )
    """An intermediate master is unreachable, also for its only replica.
    Action: Its replicas move under `RecoverIntermediateMasterClusterFilters`; otherwise run `recover`."""
    DEAD_INTERMEDIATE_MASTER_WITH_SINGLE_REPLICA = "DeadIntermediateMasterWithSingleReplica"
    """An intermediate master is unreachable, and its only replica is stopped.
    Action: Start it, or `relocate` the replica."""
    DEAD_INTERMEDIATE_MASTER = "DeadIntermediateMaster"
    """An intermediate master is unreachable, and none of its replicas is replicating.
    Action: Its replicas move under `RecoverIntermediateMasterClusterFilters`; otherwise run `recover`."""
    DEAD_INTERMEDIATE_MASTER_AND_SOME_REPLICAS = "DeadIntermediateMasterAndSomeReplicas"
    """An intermediate master and some of its replicas are unreachable.
    Action: Its replicas move under `RecoverIntermediateMasterClusterFilters`; otherwise run `recover`."""
    DEAD_INTERMEDIATE_MASTER_AND_REPLICAS = "DeadIntermediateMasterAndReplicas"
    """An intermediate master and all its replicas are unreachable.
    Action: Check the network, and start the servers."""
    UNREACHABLE_INTERMEDIATE_MASTER_WITH_LAGGING_REPLICAS = "UnreachableIntermediateMasterWithLaggingReplicas"
    """An intermediate master cannot be checked, and all its replicas lag. Action: Check its load."""
    UNREACHABLE_INTERMEDIATE_MASTER = "UnreachableIntermediateMaster"
    """An intermediate master cannot be checked, but responds or still has replicas.
    Action: Check the network, the login and the server's load."""
    ALL_INTERMEDIATE_MASTER_REPLICAS_FAILING_TO_CONNECT_OR_DEAD = (
        "AllIntermediateMasterReplicasFailingToConnectOrDead"
    )
    """An intermediate master is up, but no replica can connect to it.
    Action: Its replicas move under `RecoverIntermediateMasterClusterFilters`; otherwise run `recover`."""
    ALL_INTERMEDIATE_MASTER_REPLICAS_NOT_REPLICATING = "AllIntermediateMasterReplicasNotReplicating"
    """An intermediate master is up, but none of its replicas is replicating.
    Action: Read the replicas' `Last_IO_Error` and `Last_SQL_Error`, fix the cause, and run
    `start-replica`."""

    BINLOG_SERVER_FAILING_TO_CONNECT_TO_MASTER = "BinlogServerFailingToConnectToMaster"
    """A binlog server cannot connect to its master.
    Action: Repair it by hand: orchestray does not change binlog servers."""
    FIRST_TIER_REPLICA_FAILING_TO_CONNECT_TO_MASTER = "FirstTierReplicaFailingToConnectToMaster"
    """A direct replica cannot connect to the master.
    Action: Read its `Last_IO_Error`, and check the network and the replication account."""
    DEAD_REPLICATION_GROUP_MEMBER_WITH_REPLICAS = "DeadReplicationGroupMemberWithReplicas"
    """A group member is down or has left, and none of its replicas is replicating.
    Action: Its replicas move under `RecoverIntermediateMasterClusterFilters`; otherwise run `recover`."""

    # Structure warnings
    NO_LOGGING_REPLICAS = "NoLoggingReplicasStructureWarning"
    """No replica logs replicated writes, so none can be the source of the others.
    Action: Set `log_bin` and `log_replica_updates`, and restart the replicas."""
    NO_FAILOVER_SUPPORT = "NoFailoverSupportStructureWarning"
    """Not all replicas use GTID, so a failover can lose some, or be refused.
    Action: Enable GTIDs, and run `enable-gtid` for each replica."""
    STATEMENT_AND_MIXED_LOGGING_REPLICAS = "StatementAndMixedLoggingReplicasStructureWarning"
    """Replicas log in the formats STATEMENT and MIXED, so some cannot follow others.
    Action: Set `binlog_format = ROW` everywhere."""
    STATEMENT_AND_ROW_LOGGING_REPLICAS = "StatementAndRowLoggingReplicasStructureWarning"
    """Replicas log in the formats STATEMENT and ROW, so some cannot follow others.
    Action: Set `binlog_format = ROW` everywhere."""
    MIXED_AND_ROW_LOGGING_REPLICAS = "MixedAndRowLoggingReplicasStructureWarning"
    """Replicas log in the formats MIXED and ROW, so some cannot follow others.
    Action: Set `binlog_format = ROW` everywhere."""
    MULTIPLE_MAJOR_VERSIONS_LOGGING_REPLICAS = "MultipleMajorVersionsLoggingReplicasStructureWarning"
    """Replicas run different major versions, which limits the choice of a successor.
    Action: Finish the upgrade."""
    DIFFERENT_GTID_MODES = "DifferentGTIDModesStructureWarning"
    """The master and its replicas differ in `gtid_mode`. Action: Set it to `ON` everywhere."""
    ERRANT_GTID = "ErrantGTIDStructureWarning"
    """A replica has transactions that its master lacks, which limits its promotion.
    Action: Inspect them with `locate-gtid-errant`, then run `gtid-errant-inject-empty` or `rebuild`."""
    NO_WRITEABLE_MASTER = "NoWriteableMasterStructureWarning"
    """The master is read-only. With `RecoverNonWriteableMaster`, the severity is error.
    Action: Run `set-writeable`, unless `Reasons` objects."""
    NOT_ENOUGH_VALID_SEMI_SYNC_REPLICAS = "NotEnoughValidSemiSyncReplicasStructureWarning"
    """The master has too few semi-sync replicas, and commits without them.
    Action: Run `enable-semi-sync-replica`."""
    # The remaining codes do not exist in orchestrator.
    MISSING_PRIVILEGES = "MissingPrivilegesStructureWarning"
    """orchestray's account lacks privileges that a failover needs.
    Action: Run the `GRANT` that `orchestray check` prints."""
    SEMI_SYNC_NOT_LOSSLESS = "SemiSyncNotLosslessStructureWarning"
    """Semi-sync is in use, but a failover could lose acknowledged writes.
    Action: Change the setting in `Reasons`, or set a `DurabilityPolicy`."""
    WRITABLE_REPLICA = "WritableReplicaStructureWarning"
    """A replica accepts writes. Action: Run `set-read-only`, and correct its option file."""
    COMMITS_BLOCKED = "SemiSyncCommitsBlockedStructureWarning"
    """Commits hang, because too few semi-sync replicas are connected.
    Action: Start a replica, or commit unprotected with `disable-semi-sync-master`."""
    LOST_REPLICA = "LostReplicaStructureWarning"
    """A replica was left behind by a failover, a rebuild or a restart.
    Action: Run the command in `Reasons`, usually `rejoin` or `rebuild`."""
    UNPROTECTED_MASTER = "UnprotectedMasterStructureWarning"
    """A master under a `DurabilityPolicy` commits without semi-sync, and would not be replaced.
    Action: Bring a replica back."""
    DURABILITY_POLICY_NOT_MET = "DurabilityPolicyNotMetStructureWarning"
    """The `DurabilityPolicy` cannot be met, or is not met yet.
    Action: Add the replica or plugin that `Reasons` names."""
    APPLIER_BLOCKED = "SemiSyncBlocksReplicaStructureWarning"
    """Source-side semi-sync blocks a replica's SQL thread.
    Action: Run `disable-semi-sync-master` on it, and correct its option file."""
    ACKNOWLEDGER_STOPPED = "SemiSyncReplicaNotApplyingStructureWarning"
    """Commits depend on a semi-sync replica whose SQL thread is stopped, which can hold up a failover.
    Action: Run `start-replica` on it, or add a replica."""
    EVENTS_ON_REPLICA = "ScheduledEventsOnReplicaStructureWarning"
    """Scheduled events run on a MariaDB replica, and can write despite `read_only`.
    Action: Set `event_scheduler = OFF` there."""
    DETACHED_MEMBER = "DetachedMemberStructureWarning"
    """The master has no working replica, and a former one is detached.
    Action: Run `rejoin` or `rebuild`, or `forget` it."""
    SECOND_WRITER = "SecondWriterStructureWarning"
    """A member that was promoted by hand accepts writes beside the master.
    Action: Run `set-read-only` on one of them, and compare their data."""
    MASTER_LOST_DATA = "MasterLostDataStructureWarning"
    """The master came back with less data than it had.
    Action: Keep its data with `set-writeable`, or the replicas' with
    `force-master-failover --accept-loss`."""
    LEFTOVER_CHANNEL = "LeftoverChannelStructureWarning"
    """The master has a channel to one of its own replicas, as after a restore.
    Action: Remove the channel with `reset-replica`."""
    DUPLICATE_SERVER_ID = "DuplicateServerIdStructureWarning"
    """Several replicas or binary log readers share a `server_id`. Action: Give each its own."""
    EXTERNAL_SOURCE = "ExternalSourceStructureWarning"
    """The master's channel from outside the cluster is undeclared or broken, or cannot move.
    Action: Follow `Reasons`, which often names `ExternalSourceFilters`."""
    GROUP_QUORUM_LOST = "GroupQuorumLostStructureWarning"
    """A group member or Galera node has no majority, and cannot commit.
    Action: Start the other members, or force a quorum by hand."""
    GROUP_MEMBER_OFFLINE = "GroupMemberOfflineStructureWarning"
    """A member is outside its group, and may be writable. Action: Rejoin it to the group by hand."""
    CLOSED_MASTER = "MasterRejectsClientsStructureWarning"
    """The master is writable, but a setting such as `offline_mode` keeps applications out.
    Action: Run the statement in `Reasons`."""
    DEPOSED_MASTER = "DeposedMasterStructureWarning"
    """A replaced master is reachable, but does not replicate.
    Action: Run `rejoin`, or `rebuild` if it has errant transactions."""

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
