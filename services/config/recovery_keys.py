"""Keys about failures: detection, recovery and hooks."""

# ruff: noqa: RUF009 - key() declares a field, as dataclasses.field() does

from __future__ import annotations

from dataclasses import dataclass

from services.config.errors import UnfitValueError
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
    Texts,
    Whole,
)
from services.config.service_keys import HOST_FILTERS
from services.config.topology_keys import TopologyKeys
from services.config.values import FrozenMap

__all__ = ["LIVING_MASTER_FAILURES", "RecoveryKeys"]

_NOR_ORCHESTRATOR = "orchestrator does not use it either"
_POSTPONED = "no replica is waited for: all are re-pointed after the promotion"

_CLUSTER_FILTERS = Texts(check_cluster_filter)
_NO_ENTRIES: FrozenMap[int] = FrozenMap()

LIVING_MASTER_FAILURES = (
    "MasterWithStuckCommits",
    "MasterWithTooManyConnections",
    "MasterCutOffFromReplicas",
)
"""Codes of the analysis."""


def _check_failure(text: str) -> str:
    if text not in LIVING_MASTER_FAILURES:
        raise UnfitValueError(
            f"is not a failure of a running master; give {', '.join(LIVING_MASTER_FAILURES)}"
        )
    return text


@dataclass(frozen=True, slots=True, kw_only=True, repr=False, eq=False, init=False)
class RecoveryKeys(TopologyKeys):
    """Failure detection, recovery and hooks."""

    FailureHoldDownMilliseconds: int = key(
        NATURAL,
        0,
        "how long a failure must last before it is recovered",
        unit="ms",
        own=True,
        group="Failure detection",
    )
    FailureHoldDownMillisecondsByCluster: FrozenMap[int] = key(
        Map(NATURAL, check_cluster_filter),
        _NO_ENTRIES,
        "the same for single clusters: cluster filter to time; the most exact filter decides",
        unit="ms",
        own=True,
    )
    UnresponsiveMasterSeconds: int = key(
        NATURAL,
        3,
        "how long a master may be silent before it is fenced or replaced; a refused connection does not wait",
        unit="s",
        own=True,
    )
    WitnessWaitMilliseconds: int = key(
        POSITIVE,
        500,
        "how long a witness may take to receive from a master that may hang",
        unit="ms",
        own=True,
    )
    RecoveryIgnoreHostnameFilters: tuple[str, ...] = key(
        HOST_FILTERS, (), "hosts whose servers are not analysed"
    )
    FailureDetectionPeriodBlockMinutes: int = key(
        SIGNED, 60, "a failure of a server is registered once in this period"
    )
    ReasonableLockedSemiSyncMasterSeconds: int = key(
        NATURAL,
        0,
        "a semi-sync master that writes nothing for so long is locked; 0: `ReasonableReplicationLagSeconds`",
    )
    StuckCommitSeconds: int = key(
        POSITIVE,
        10,
        "commits on a master that have not ended for so long, while no other one did, are a failure",
        unit="s",
        own=True,
    )
    EnforceExactSemiSyncReplicas: bool = key(
        FLAG,
        False,
        "as many replicas acknowledge as a semi-sync master waits for: by priority, the others not",
    )
    RecoverNonWriteableMaster: bool = key(
        FLAG, False, "make a read-only master writable if its replicas are replicating"
    )
    ReduceReplicationAnalysisCount: bool = key(
        FLAG, True, "leave servers without replicas and without a failure out of the analysis"
    )
    ExpectFailureAnalysisConcensus: bool = key(FLAG, True, never=_NOR_ORCHESTRATOR)

    RecoverMasterClusterFilters: tuple[str, ...] = key(
        _CLUSTER_FILTERS, (), "clusters whose dead master is replaced", group="Recovery"
    )
    ReplaceLivingMasterAfterSeconds: FrozenMap[int] = key(
        Map(POSITIVE, _check_failure),
        _NO_ENTRIES,
        "failures of a master that is up but unusable, each with the time after which it is replaced; the "
        "others are only reported",
        unit="s",
        own=True,
    )
    RecoverIntermediateMasterClusterFilters: tuple[str, ...] = key(
        _CLUSTER_FILTERS,
        (),
        "clusters in which the replicas of a dead intermediate master or group member get another source",
    )
    RecoveryPeriodBlockSeconds: int = key(
        SIGNED, 3600, "how long a cluster is not recovered again after a promotion"
    )
    RecoveryPeriodBlockMinutes: int = key(SIGNED, 60, "former name, used if the seconds are 0")
    RecoveryRetryMaxSeconds: int = key(
        POSITIVE,
        60,
        "longest pause between attempts of a recovery that was refused or failed",
        unit="s",
        own=True,
    )
    AheadReplicaWaitSeconds: int = key(
        NATURAL,
        30,
        "without lossless semi-sync: how long a recovery waits for an unreachable replica that "
        "was last seen with transactions that no reachable one has; 0: not at all",
        unit="s",
        own=True,
    )
    AbsentReplicaSeconds: int = key(
        NATURAL,
        5,
        "with lossless semi-sync: a replica that was unreachable for this long while its master was up no "
        "longer blocks a failover; 0: it always does",
        unit="s",
        own=True,
    )
    FenceOldMasterSeconds: int = key(
        NATURAL,
        86_400,
        "how long a deposed master is rechecked, to set it read-only",
        unit="s",
        own=True,
    )
    RejoinPolicy: str = key(
        Choice("none", "report", "auto", "rebuild"),
        "none",
        "for a deposed master that is back: `report` says whether it can replicate from the new master; "
        "`auto` re-points it, and replicas that missed the failover, unless they have extra transactions; "
        "`rebuild` also replaces their data if the delete gate allows it",
        own=True,
    )
    DurabilityPolicy: str = key(
        Choice("unmanaged", "lossless", "cross-zone"),
        "unmanaged",
        "`lossless`: orchestray sets and restores semi-sync, and makes a restarted master writable; "
        "`cross-zone`: the same, but only replicas outside the master's data centre acknowledge",
        own=True,
    )
    OnLastReplicaLost: str = key(
        Choice("block", "continue"),
        "block",
        "under a `DurabilityPolicy`, when no replica can acknowledge: commits wait, or the master continues "
        "without automatic failover",
        own=True,
    )
    MoveScheduledEvents: bool = key(
        FLAG, False, "enable the old master's scheduled events on the new one; needs `EVENT`", own=True
    )
    RebuildTimeoutSeconds: int = key(
        POSITIVE, 86400, "time limit for the copy of a rebuild, and for each of its hooks", unit="s", own=True
    )
    RebuildConcurrencyMax: int = key(
        POSITIVE,
        2,
        "how many automatic rebuilds may run at once, in all clusters together",
        unit="rebuilds",
        own=True,
    )
    SavedTransactionsDirectory: str = key(
        PATH,
        "",
        "where the leader saves a server's extra transactions before a rebuild; empty: `saved-transactions` "
        "in `NodeDirectory`",
        own=True,
    )
    PromotionIgnoreHostnameFilters: tuple[str, ...] = key(HOST_FILTERS, (), "servers that are not promoted")
    PreventCrossDataCenterMasterFailover: bool = key(
        FLAG, False, "promote only in the data centre of the failed master"
    )
    PreventCrossRegionMasterFailover: bool = key(
        FLAG, False, "promote only in the region of the failed master"
    )
    FailMasterPromotionOnLagMinutes: int = key(
        NATURAL, 0, "do not promote a server with such a lag; needs `ReplicationLagQuery`; 0: no limit"
    )
    FailMasterPromotionIfSQLThreadNotUpToDate: bool = key(
        FLAG, False, "a candidate has `InstanceBulkOperationsWaitTimeoutSeconds` to execute its relay log"
    )
    InstanceBulkOperationsWaitTimeoutSeconds: int = key(
        NATURAL, 10, "see `FailMasterPromotionIfSQLThreadNotUpToDate`"
    )
    DelayMasterPromotionIfSQLThreadNotUpToDate: bool = key(
        FLAG, False, "wait until the candidate has executed its relay log", never="always so"
    )
    ApplyMySQLPromotionAfterMasterFailover: bool = key(FLAG, True, "make the promoted server writable")
    MasterFailoverDetachReplicaMasterHost: bool = key(
        FLAG, False, "detach the promoted server from its source, if it is not made writable"
    )
    MasterFailoverDetachSlaveMasterHost: bool = key(FLAG, False, "former name; `true` sets the key above")
    DetachLostReplicasAfterMasterFailover: bool = key(
        FLAG, False, "detach lost replicas from the failed master; so does the next key"
    )
    DetachLostSlavesAfterMasterFailover: bool = key(
        FLAG, True, "former name; detaching ends when both are `false`"
    )
    MasterFailoverLostInstancesDowntimeMinutes: int = key(
        NATURAL,
        0,
        "downtime of the failed master and of lost replicas; 0: until they are back in their cluster",
    )
    PostponeReplicaRecoveryOnLagMinutes: int = key(
        NATURAL, 0, "re-point replicas with a larger delay later", never=_POSTPONED
    )
    PostponeSlaveRecoveryOnLagMinutes: int = key(NATURAL, 0, "former name", never=_POSTPONED)
    CoMasterRecoveryMustPromoteOtherCoMaster: bool = key(
        FLAG,
        True,
        "replace a dead co-master by the other one only",
    )
    RecoverLockedSemiSyncMaster: bool = key(
        FLAG,
        False,
        "have more replicas acknowledge if a semi-sync master waits for more than it has",
    )

    ProcessesShellCommand: str = key(TEXT, "bash", "shell that runs the commands", group="Hooks")
    OnFailureDetectionProcesses: tuple[str, ...] = key(
        TEXTS, (), "commands to run when a failure is registered"
    )
    PreFailoverProcesses: tuple[str, ...] = key(
        TEXTS, (), "before the first change of a recovery; a failure ends it"
    )
    FenceProcesses: tuple[str, ...] = key(
        TEXTS,
        (),
        "just before the candidate is made writable: commands that fence the failed master",
        own=True,
    )
    FenceProcessesRequired: bool = key(
        FLAG,
        True,
        "a failure of `FenceProcesses` undoes the recovery; `false`: it is noted, and the recovery continues",
        own=True,
    )
    PreRebuildProcesses: tuple[str, ...] = key(
        TEXTS, (), "before a rebuild deletes a server's data; a failure vetoes it", own=True
    )
    RebuildProcesses: tuple[str, ...] = key(
        TEXTS, (), "copy a donor's data to a server, in place of CLONE: for MariaDB and MySQL 5.7", own=True
    )
    PostMasterFailoverProcesses: tuple[str, ...] = key(TEXTS, (), "after a master was replaced")
    PostFailoverProcesses: tuple[str, ...] = key(TEXTS, (), "after those")
    PostUnsuccessfulFailoverProcesses: tuple[str, ...] = key(
        TEXTS, (), "after a recovery without a successor"
    )
    FailRecoveryOnFailedPostFailoverProcesses: bool = key(
        FLAG,
        False,
        "a failure of a command after a recovery makes that a failed one in the audit; nothing is undone",
        own=True,
    )
    HookTimeoutSeconds: int = key(
        POSITIVE,
        60,
        "a hook that takes longer is ended with all its processes, and has failed",
        unit="s",
        own=True,
    )
    PreFailoverProcessesTimeoutSeconds: int = key(
        NATURAL,
        0,
        "the same for each command of `PreFailoverProcesses`, which may take long; 0: `HookTimeoutSeconds`, "
        "or longer if the command has a longer limit itself",
        unit="s",
        own=True,
    )
    HookAsyncTimeoutSeconds: int = key(
        POSITIVE, 3600, "the same for a hook that ends with `&`, for which nothing waits", unit="s", own=True
    )
    HookOutputBytes: int = key(
        Whole(256, 1_048_576),
        4096,
        "how much of a hook's output is kept: its first and its last half",
        unit="bytes",
        own=True,
    )
    PostIntermediateMasterFailoverProcesses: tuple[str, ...] = key(
        TEXTS, (), "after the replicas of a dead intermediate master or group member were moved"
    )
    PreGracefulTakeoverProcesses: tuple[str, ...] = key(
        TEXTS, (), "before a planned takeover, while the master takes writes; a failure refuses it"
    )
    PostGracefulTakeoverProcesses: tuple[str, ...] = key(TEXTS, (), "after a planned takeover")
    PostTakeMasterProcesses: tuple[str, ...] = key(
        TEXTS, (), "after `take-master`; arguments: the server that moved up, and the one that it replaced"
    )
