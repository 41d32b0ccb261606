"""The JSON type from which the client runs a rolling restart."""

from __future__ import annotations

from collections import Counter
from typing import Literal, TypedDict

from api.wire.codecs import key_to_wire
from api.wire.json_types import Key
from services.analysis.readers import ReadState, ReadVerdicts
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.topology.tree import Cluster, Topology
from services.planning.operations.rolling_restart import RestartPlan, Turn
from services.planning.semi_sync.blocking_check import is_acknowledging


class RestartTurn(TypedDict):
    InstanceKey: Key
    Action: Literal["restart", "skip", "done"]
    Note: str
    Refusal: str
    """Why this server may not be restarted now."""
    Obstacle: str
    """Why no server may be restarted while this one is in its current state."""
    WouldPauseWrites: bool
    """Whether commits depend on it until its downtime announces the stop, and the policy has reacted."""
    DowntimeReason: str
    SharesHost: bool
    """Whether another known server, in any cluster, has the same host name."""
    StartedAt: int
    """The Unix time of its start, by its own clock. It can vary by a second."""
    IsReachable: bool
    IsDown: bool
    """Unlike a server that is only unreachable, it accepts no connection."""
    IsDeposed: bool
    IsReadOnly: bool
    SourceKey: Key
    Replication: Literal["running", "connecting", "stopped", "failed", "none"]
    Error: str
    LagSeconds: int | None
    Position: list[int]
    """The number of its binary log file, and the offset in it."""
    Applied: list[int]
    """The position in its source's binary log that it has applied."""
    IsCurrent: bool
    """Whether it has the same GTIDs as its source."""
    IsSemiSyncSource: bool
    IsSemiSyncReplica: bool
    Acknowledges: bool
    ServesReads: bool
    HasErrantTransactions: bool
    RunsEvents: bool
    IsMariadb: bool
    CommitWaitSeconds: int
    """How long its commits have been waiting."""
    """Whether it has scheduled events that could write although it is read-only."""


class RollingRestart(TypedDict):
    ClusterAlias: str
    Now: str
    MasterKey: Key
    FormerMasterKey: Key
    """The master at the time ``since``."""
    IsFormerMasterBanned: bool
    """Whether it has the promotion rule ``must_not``."""
    IsManaged: bool
    """Whether a ``DurabilityPolicy`` sets semi-sync."""
    MaxLagSeconds: int
    Refusal: str
    Notes: list[str]
    WritableStart: str
    """The correction of the master's option file, if that is known to start it writable."""
    MemoryEffect: str
    """What a restart does to the MEMORY tables, if there are any. Only ``start`` lists them."""
    SeesAllTables: bool
    Servers: list[RestartTurn]
    """The servers in the order of their restarts."""


def restart_plan_to_wire(
    plan: RestartPlan,
    cluster: Cluster,
    topology: Topology,
    readers: ReadVerdicts,
    *,
    now: str,
    former_master: InstanceKey,
    max_lag_seconds: int,
) -> RollingRestart:
    former = topology.instances.get(former_master)
    hosts = Counter(key.hostname for key in topology.instances)
    return {
        "ClusterAlias": cluster.alias,
        "Now": now,
        "MasterKey": key_to_wire(cluster.master_key),
        "FormerMasterKey": key_to_wire(former_master),
        "IsFormerMasterBanned": former is not None and former.promotion_rule == "must_not",
        "IsManaged": plan.is_managed,
        "MaxLagSeconds": max_lag_seconds,
        "Refusal": plan.refusal,
        "Notes": list(plan.notes),
        "WritableStart": plan.writable_start,
        "MemoryEffect": plan.memory_effect,
        "SeesAllTables": plan.sees_all_tables,
        "Servers": [_turn_to_wire(turn, topology, readers, hosts) for turn in plan.turns],
    }


def _turn_to_wire(turn: Turn, topology: Topology, readers: ReadVerdicts, hosts: Counter[str]) -> RestartTurn:
    server = turn.server
    source, verdict = topology.instances.get(server.master_key), readers.get(server.key)
    own, applied = server.self_coordinates, server.exec_coordinates
    return {
        "InstanceKey": key_to_wire(server.key),
        "Action": turn.action.value,
        "Note": turn.note,
        "Refusal": turn.refusal,
        "Obstacle": turn.obstacle,
        "WouldPauseWrites": turn.would_pause_writes,
        "DowntimeReason": server.downtime_reason,
        "SharesHost": hosts[server.key.hostname] > 1,
        "StartedAt": server.started_at,
        "IsReachable": server.is_last_check_valid,
        "IsDown": server.last_check_outcome.is_connection_failure and not server.may_be_waiting_for_ack,
        "IsDeposed": turn.is_deposed,
        "IsReadOnly": server.read_only,
        "SourceKey": key_to_wire(server.master_key),
        "Replication": _replication_of(server),
        "Error": server.last_check_error or server.last_sql_error or server.last_io_error,
        "LagSeconds": server.replication_lag_seconds,
        "Position": [own.file_number or 0, own.log_pos],
        "Applied": [applied.file_number or 0, applied.log_pos],
        "IsCurrent": source is not None and bool(server.executed) and server.executed == source.executed,
        "IsSemiSyncSource": server.semi_sync_master_enabled,
        "IsSemiSyncReplica": server.semi_sync_replica_enabled,
        "Acknowledges": is_acknowledging(server),
        "ServesReads": verdict is not None and verdict.state is ReadState.SERVING,
        "HasErrantTransactions": bool(server.gtid_errant),
        "RunsEvents": server.events_may_ignore_read_only and bool(server.scheduled_events),
        "IsMariadb": server.is_mariadb,
        "CommitWaitSeconds": server.commit_wait.seconds if server.commit_wait else 0,
    }


def _replication_of(server: Instance) -> Literal["running", "connecting", "stopped", "failed", "none"]:
    if not server.is_replica:
        return "none"
    threads = (server.receiver_state, server.last_io_errno), (server.applier_state, server.last_sql_errno)
    if errors := [errno for state, errno in threads if state is ThreadState.STOPPED]:
        return "failed" if any(errors) else "stopped"
    return "running" if server.replication_running else "connecting"
