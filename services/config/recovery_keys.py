"""Keys for failure detection, recovery and hooks."""

# ruff: noqa: RUF009 - key() declares a field, as dataclasses.field() does

from __future__ import annotations

from dataclasses import dataclass

from services.config.errors import InvalidValueError
from services.config.filters import check_cluster_filter
from services.config.keys import key
from services.config.kinds import (
    FLAG,
    NATURAL,
    PATH,
    POSITIVE,
    SIGNED,
    TEXT,
    TEXTS,
    Choice,
    Map,
    TextList,
    WholeNumber,
)
from services.config.service_keys import HOST_FILTERS
from services.config.topology_keys import TopologyKeys
from services.config.values import FrozenMap

_UNUSED_BY_ORCHESTRATOR = "orchestrator does not use it either"
_POSTPONED = "the promotion never waits for a replica; all are re-pointed afterwards"

_CLUSTER_FILTERS = TextList(check_cluster_filter)
_NO_ENTRIES: FrozenMap[int] = FrozenMap()

LIVING_MASTER_FAILURES = (
    "MasterWithStuckCommits",
    "MasterWithTooManyConnections",
    "MasterCutOffFromReplicas",
)
"""The analysis codes for a master that is up but unusable."""


def _check_failure_code(text: str) -> str:
    if text not in LIVING_MASTER_FAILURES:
        raise InvalidValueError(
            f"is not a failure code for a running master; use one of {', '.join(LIVING_MASTER_FAILURES)}"
        )
    return text


@dataclass(frozen=True, slots=True, kw_only=True, repr=False, eq=False, init=False)
class RecoveryKeys(TopologyKeys):
    FailureHoldDownMilliseconds: int = key(
        NATURAL,
        0,
        "how long a failure must last before recovery starts",
        unit="ms",
        own=True,
        group="Failure detection",
    )
    FailureHoldDownMillisecondsByCluster: FrozenMap[int] = key(
        Map(NATURAL, check_cluster_filter),
        _NO_ENTRIES,
        "maps cluster filters to their own `FailureHoldDownMilliseconds`; the most specific filter wins",
        unit="ms",
        own=True,
    )
    UnresponsiveMasterSeconds: int = key(
        NATURAL,
        3,
        "how long a master may be unresponsive before it is fenced or replaced; does not apply if it refuses "
        "connections",
        unit="s",
        own=True,
    )
    WitnessWaitMilliseconds: int = key(
        POSITIVE,
        500,
        "how long a witness replica has to reconnect to an unresponsive master, showing that it is up",
        unit="ms",
        own=True,
    )
    RecoveryIgnoreHostnameFilters: tuple[str, ...] = key(HOST_FILTERS, (), "hosts excluded from analysis")
    FailureDetectionPeriodBlockMinutes: int = key(
        SIGNED, 60, "a server's failure is registered at most once in this period"
    )
    ReasonableLockedSemiSyncMasterSeconds: int = key(
        NATURAL,
        0,
        "how long a semi-sync master's binary log must stand still before the master counts as locked; 0: "
        "`ReasonableReplicationLagSeconds`",
    )
    StuckCommitSeconds: int = key(
        POSITIVE,
        10,
        "how long commits on a master may wait, with none completing, before that counts as a failure",
        unit="s",
        own=True,
    )
    EnforceExactSemiSyncReplicas: bool = key(
        FLAG,
        False,
        "enable semi-sync on exactly as many replicas as the master waits for, chosen by priority, and "
        "disable it on the others",
    )
    RecoverNonWriteableMaster: bool = key(
        FLAG, False, "make a read-only master writable if its replicas are replicating"
    )
    ReduceReplicationAnalysisCount: bool = key(
        FLAG, True, "omit servers that have no replicas and no failure from the analysis"
    )
    ExpectFailureAnalysisConcensus: bool = key(FLAG, True, never=_UNUSED_BY_ORCHESTRATOR)

    RecoverMasterClusterFilters: tuple[str, ...] = key(
        _CLUSTER_FILTERS, (), "clusters in which a dead master is replaced automatically", group="Recovery"
    )
    ReplaceLivingMasterAfterSeconds: FrozenMap[int] = key(
        Map(POSITIVE, _check_failure_code),
        _NO_ENTRIES,
        "for a master that is up but unusable: maps failure codes to the time after which it is replaced; "
        "failures that are not listed are only reported",
        unit="s",
        own=True,
    )
    RecoverIntermediateMasterClusterFilters: tuple[str, ...] = key(
        _CLUSTER_FILTERS,
        (),
        "clusters in which the replicas of a dead intermediate master or group member are moved "
        "automatically",
    )
    RecoveryPeriodBlockSeconds: int = key(
        SIGNED, 3600, "how long automatic recovery of a cluster is blocked after a promotion"
    )
    RecoveryPeriodBlockMinutes: int = key(
        SIGNED, 60, "former key, used only if `RecoveryPeriodBlockSeconds` is 0"
    )
    RecoveryRetryMaxSeconds: int = key(
        POSITIVE, 60, "maximum delay before a refused or failed recovery is retried", unit="s", own=True
    )
    AheadReplicaWaitSeconds: int | None = key(
        NATURAL,
        None,
        "without lossless semi-sync: how long a recovery waits for an unreachable replica that was last seen "
        "with transactions that all reachable replicas lack; 0: do not wait; unset: 30, and an unreachable "
        "semi-sync replica blocks the failover until it is back",
        unit="s",
        own=True,
    )
    AbsentReplicaSeconds: int = key(
        NATURAL,
        5,
        "with lossless semi-sync: a replica that was unreachable for this long while its master was up does "
        "not block a failover; 0: it always blocks",
        unit="s",
        own=True,
    )
    FenceOldMasterSeconds: int = key(
        NATURAL,
        86_400,
        "how long a deposed master is rechecked, so that it is set read-only if it returns",
        unit="s",
        own=True,
    )
    CloseConnectionsAfterTakeover: bool = key(
        FLAG,
        False,
        "after a takeover's post hooks, close the client connections of the old master, so that pools look "
        "for the new one",
        own=True,
    )
    CloseConnectionsAgainAfterSeconds: int = key(
        NATURAL,
        0,
        "with `CloseConnectionsAfterTakeover`, close them once more this much later, for clients that cache "
        "the master's address; 0: never",
        unit="s",
        own=True,
    )
    TestReplicationLogins: bool = key(
        FLAG,
        True,
        "log in with the replication account, regularly and before a takeover, to test that a new master "
        "would accept its replicas",
        own=True,
    )
    RejoinPolicy: str = key(
        Choice("none", "report", "auto", "rebuild"),
        "none",
        "what to do when a deposed master returns: `report` reports whether it can replicate from the new "
        "master; `auto` re-points it, and replicas that missed the failover, unless they have errant "
        "transactions; `rebuild` also replaces their data if the delete gate allows it",
        own=True,
    )
    RejoinByRewind: bool = key(
        FLAG,
        False,
        "with `RejoinPolicy` `auto` or `rebuild`, undo the extra transactions of a crashed master instead of "
        "copying its data, if the delete gate allows it; this needs more grants",
        own=True,
    )
    DurabilityPolicy: str = key(
        Choice("unmanaged", "lossless", "cross-zone"),
        "unmanaged",
        "`lossless`: orchestray enables and maintains semi-sync, and makes a restarted master writable; "
        "`cross-zone`: the same, but only replicas outside the master's data center acknowledge",
        own=True,
    )
    OnLastReplicaLost: str = key(
        Choice("block", "continue"),
        "block",
        "with a `DurabilityPolicy`, when no replica can acknowledge: `block` makes commits wait; `continue` "
        "lets the master commit, without automatic failover",
        own=True,
    )
    MoveScheduledEvents: bool = key(
        FLAG,
        False,
        "enable the old master's scheduled events on the new one; needs `EVENT` privilege",
        own=True,
    )
    RebuildTimeoutSeconds: int = key(
        POSITIVE, 86400, "timeout for a rebuild's data copy, and for each of its hooks", unit="s", own=True
    )
    RebuildConcurrencyMax: int = key(
        POSITIVE, 2, "maximum concurrent automatic rebuilds across all clusters", unit="rebuilds", own=True
    )
    SavedTransactionsDirectory: str = key(
        PATH,
        "",
        "directory in which the leader saves a server's errant transactions before a rebuild or rewind; "
        "empty: `saved-transactions` in `NodeDirectory`",
        own=True,
    )
    PromotionIgnoreHostnameFilters: tuple[str, ...] = key(HOST_FILTERS, (), "servers that are not promoted")
    PreventCrossDataCenterMasterFailover: bool = key(
        FLAG, False, "promote only in the data center of the failed master"
    )
    PreventCrossRegionMasterFailover: bool = key(FLAG, False, "promote only in the failed master's region")
    FailMasterPromotionOnLagMinutes: int = key(
        NATURAL, 0, "do not promote a replica with this much lag; needs `ReplicationLagQuery`; 0: no limit"
    )
    FailMasterPromotionIfSQLThreadNotUpToDate: bool = key(
        FLAG,
        False,
        "reject a candidate that does not apply its relay log within "
        "`InstanceBulkOperationsWaitTimeoutSeconds`",
    )
    InstanceBulkOperationsWaitTimeoutSeconds: int = key(
        NATURAL, 10, "timeout for applying the relay log, with `FailMasterPromotionIfSQLThreadNotUpToDate`"
    )
    DelayMasterPromotionIfSQLThreadNotUpToDate: bool = key(
        FLAG, False, "wait until the candidate has applied its relay log", never="always enabled"
    )
    ApplyMySQLPromotionAfterMasterFailover: bool = key(FLAG, True, "make the promoted server writable")
    MasterFailoverDetachReplicaMasterHost: bool = key(
        FLAG,
        False,
        "detach the promoted server from its source, if `ApplyMySQLPromotionAfterMasterFailover` is `false`",
    )
    MasterFailoverDetachSlaveMasterHost: bool = key(
        FLAG, False, "former name of `MasterFailoverDetachReplicaMasterHost`; `true` in either key enables it"
    )
    DetachLostReplicasAfterMasterFailover: bool = key(
        FLAG,
        False,
        "detach lost replicas from the failed master. Effectively `true` unless both this key and "
        "`DetachLostSlavesAfterMasterFailover` (default `true`) are `false`. A value in `ClusterSettings` "
        "overrides both",
    )
    DetachLostSlavesAfterMasterFailover: bool = key(
        FLAG, True, "former name of `DetachLostReplicasAfterMasterFailover`; `true` in either key enables it"
    )
    MasterFailoverLostInstancesDowntimeMinutes: int = key(
        NATURAL, 0, "length of the downtime for the failed master and lost replicas; 0: until they rejoin"
    )
    PostponeReplicaRecoveryOnLagMinutes: int = key(
        NATURAL, 0, "postpone re-pointing replicas that are delayed by more than this", never=_POSTPONED
    )
    PostponeSlaveRecoveryOnLagMinutes: int = key(
        NATURAL, 0, "former name of `PostponeReplicaRecoveryOnLagMinutes`", never=_POSTPONED
    )
    CoMasterRecoveryMustPromoteOtherCoMaster: bool = key(
        FLAG, True, "replace a dead co-master only with the other co-master"
    )
    RecoverLockedSemiSyncMaster: bool = key(
        FLAG, False, "enable semi-sync on more replicas if the master is blocked because too few acknowledge"
    )

    ProcessesShellCommand: str = key(TEXT, "bash", "shell that runs hook commands", group="Hooks")
    OnFailureDetectionProcesses: tuple[str, ...] = key(
        TEXTS, (), "commands to run when a failure is registered"
    )
    PreFailoverProcesses: tuple[str, ...] = key(
        TEXTS, (), "commands to run before a recovery's first change; a failure aborts the recovery"
    )
    FenceProcesses: tuple[str, ...] = key(
        TEXTS,
        (),
        "commands that fence the failed master just before the candidate is made writable",
        own=True,
    )
    FenceProcessesRequired: bool = key(
        FLAG, True, "roll back if `FenceProcesses` fail; `false`: record the failure and continue", own=True
    )
    PreRebuildProcesses: tuple[str, ...] = key(
        TEXTS, (), "commands to run before a rebuild deletes a server's data; a failure vetoes it", own=True
    )
    RebuildProcesses: tuple[str, ...] = key(
        TEXTS, (), "commands that copy a donor's data instead of CLONE, for MariaDB and MySQL 5.7", own=True
    )
    PostMasterFailoverProcesses: tuple[str, ...] = key(TEXTS, (), "commands to run after a master failover")
    PostFailoverProcesses: tuple[str, ...] = key(
        TEXTS, (), "commands to run after any successful recovery, following its specific hooks"
    )
    PostUnsuccessfulFailoverProcesses: tuple[str, ...] = key(
        TEXTS, (), "commands to run after a recovery that ended without a successor"
    )
    FailRecoveryOnFailedPostFailoverProcesses: bool = key(
        FLAG,
        False,
        "mark a recovery as failed in the audit if a post-recovery hook fails; nothing is rolled back",
        own=True,
    )
    HookTimeoutSeconds: int = key(
        POSITIVE, 60, "timeout after which a hook fails and all its processes are killed", unit="s", own=True
    )
    PreFailoverProcessesTimeoutSeconds: int = key(
        NATURAL,
        0,
        "timeout for each command of `PreFailoverProcesses`; 0: `HookTimeoutSeconds`, or longer if the "
        "command sets a longer timeout itself",
        unit="s",
        own=True,
    )
    HookAsyncTimeoutSeconds: int = key(
        POSITIVE, 3600, "timeout for background hooks (commands that end with `&`)", unit="s", own=True
    )
    HookOutputBytes: int = key(
        WholeNumber(256, 1_048_576),
        4096,
        "how much of a hook's output is kept, half from its start and half from its end",
        unit="bytes",
        own=True,
    )
    PostIntermediateMasterFailoverProcesses: tuple[str, ...] = key(
        TEXTS, (), "commands to run after moving the replicas of a dead intermediate master or group member"
    )
    PreGracefulTakeoverProcesses: tuple[str, ...] = key(
        TEXTS, (), "commands to run before a planned takeover blocks writes; a failure aborts the takeover"
    )
    PostGracefulTakeoverProcesses: tuple[str, ...] = key(TEXTS, (), "commands to run after a takeover")
    PostTakeMasterProcesses: tuple[str, ...] = key(
        TEXTS, (), "commands to run after `take-master`, with the new and the old source as arguments"
    )
