"""Decides which servers may serve reads, for ProxySQL, HAProxy and the key-value stores alike.

A reader leaves at once for a definite reason. For anything that a failover or a move also causes, it leaves
only if the problem lasts. It returns when it has caught up.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import NamedTuple

from services.analysis.binlog_sources import has_shorter_log, why_log_differs, why_log_unprotected
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.topology.snapshot import Topology

_GRACE_SECONDS = 4.0


class ReadState(Enum):
    SERVING = auto()
    LAGGING = auto()
    UNREACHABLE = auto()
    EXCLUDED = auto()
    BARRED = auto()
    """Its data may be missing or divergent, so it must not serve reads even if no other server does."""


class ReadVerdict(NamedTuple):
    cluster_id: str
    state: ReadState
    why: str = ""
    why_no_binlog: str = ""
    """What keeps readers of the binary log away, in addition to the state."""
    has_shorter_log: bool = False
    """Whether another replica can serve readers of the binary log from further back."""


RETIRED_READER = ReadVerdict("", ReadState.BARRED, "retired")
"""The verdict on a retired server that has been forgotten."""
ReadVerdicts = Mapping[InstanceKey, ReadVerdict]
"""A server that cannot be judged yet has no entry."""


@dataclass(slots=True)
class _Memory:
    verdict: ReadVerdict | None = None
    troubled_at: float | None = None
    is_late: bool = False
    target: tuple[float, Instance] | None = None
    """When it was last compared with its master, and the master's state that it must reach to return."""

    why_no_binlog: str | None = None
    unprotected_at: float | None = None

    @property
    def is_serving(self) -> bool:
        return self.verdict is not None and self.verdict.state is ReadState.SERVING


class ReaderTracker:
    def __init__(self) -> None:
        self._memory: dict[InstanceKey, _Memory] = {}

    def update(
        self, topology: Topology, lag_seconds: int, retired: Iterable[InstanceKey] = ()
    ) -> ReadVerdicts:
        masters = {
            cluster.id: topology.instances.get(cluster.master_key)
            for cluster in topology.clusters
            if cluster.id and not cluster.is_fragment
        }
        self._memory = {key: self._memory.get(key) or _Memory() for key in topology.instances}
        for key, memory in self._memory.items():
            memory.verdict = _judge(
                _with_upstream(topology.instances[key], topology, masters), memory, masters, lag_seconds
            )
            _judge_binlog(topology.instances[key], memory, masters)
        verdicts = {key: memory.verdict for key, memory in self._memory.items() if memory.verdict is not None}
        served = {verdict.cluster_id for verdict in verdicts.values() if verdict.state is ReadState.SERVING}
        for key, verdict in verdicts.items():
            # All of them, because the whole load on one replica would make it lag even more.
            if verdict.state is ReadState.LAGGING and verdict.cluster_id not in served:
                verdicts[key] = ReadVerdict(verdict.cluster_id, ReadState.SERVING)
            if why := self._memory[key].why_no_binlog:
                verdicts[key] = verdicts[key]._replace(why_no_binlog=why)
        for key in _with_shorter_logs(topology, verdicts):
            verdicts[key] = verdicts[key]._replace(has_shorter_log=True)
        return {key: RETIRED_READER for key in retired if key not in topology.instances} | verdicts


def _with_shorter_logs(topology: Topology, verdicts: ReadVerdicts) -> list[InstanceKey]:
    """Compare the replicas of each cluster with the one whose logs reach back furthest."""
    offered, longest = list[Instance](), dict[str, Instance]()
    for key, verdict in verdicts.items():
        server = topology.instances[key]
        is_fit = verdict.state in (ReadState.SERVING, ReadState.LAGGING) and server.is_last_check_valid
        if is_fit and not (verdict.why_no_binlog or server.is_unrouted or why_log_differs(server)):
            offered.append(server)
            if has_shorter_log(longest.setdefault(server.cluster_name, server), server):
                longest[server.cluster_name] = server
    return [server.key for server in offered if has_shorter_log(server, longest[server.cluster_name])]


def _with_upstream(server: Instance, topology: Topology, masters: Mapping[str, Instance | None]) -> Instance:
    """Give a server the problems of its intermediate masters, because its own status does not show them."""
    if server is masters.get(server.cluster_id):
        return server
    source = topology.instances.get(server.master_key)
    for _ in range(server.replication_depth):
        if (
            source is None
            or source is masters.get(server.cluster_id)
            or not source.is_replica
            or source.in_group
        ):
            break
        if not source.replication_running:
            return replace(server, applier_state=ThreadState.STOPPED)
        if (source.replication_lag_seconds or 0) > (server.replication_lag_seconds or 0):
            server = replace(server, replication_lag_seconds=source.replication_lag_seconds)
        source = topology.instances.get(source.master_key)
    return server


def _judge(
    server: Instance, memory: _Memory, masters: Mapping[str, Instance | None], lag_seconds: int
) -> ReadVerdict | None:
    before = memory.verdict
    home = (before.cluster_id if before else "") or server.cluster_id
    if server.has_incomplete_copy or server.is_being_rebuilt:
        return ReadVerdict(home, ReadState.BARRED, "its data is incomplete")
    if server.last_check_outcome is CheckOutcome.UNKNOWN:
        return before
    master = masters.get(server.cluster_id)
    if master is server and (home == server.cluster_id or not memory.is_serving):
        return ReadVerdict(server.cluster_id, ReadState.EXCLUDED, "the master")
    verdict = ReadVerdict(server.cluster_id, *_current_state(server, master, lag_seconds))
    if server.is_downtimed:
        return (
            verdict
            if verdict.state is ReadState.BARRED
            else ReadVerdict(home, ReadState.EXCLUDED, "downtimed")
        )
    own_master = masters.get(home)
    is_master_down = home in masters and (own_master is None or not own_master.is_last_check_valid)
    if is_master_down and server.last_check_outcome is not CheckOutcome.REFUSED:
        memory.troubled_at = None
        # No replica replicates now, or this node is cut off. One that returns is a last resort.
        was_away = before is not None and before.why in ("unreachable", "downtimed")
        is_back = was_away and verdict.why == "not replicating" and not server.sql_delay_seconds
        return ReadVerdict(home, ReadState.LAGGING, "its master is down") if is_back else before
    return _with_hysteresis(server, master, memory, verdict, lag_seconds)


def _judge_binlog(server: Instance, memory: _Memory, masters: Mapping[str, Instance | None]) -> None:
    master = masters.get(server.cluster_id)
    if master is None or master is server or memory.verdict is None:
        memory.why_no_binlog = None
        return
    why = why_log_unprotected(server, master)
    if not why or memory.why_no_binlog != "":
        memory.why_no_binlog, memory.unprotected_at = why, None
    elif memory.unprotected_at is None or not master.is_last_check_valid:
        memory.unprotected_at = master.checked_at
    elif master.checked_at - memory.unprotected_at >= _GRACE_SECONDS:
        memory.why_no_binlog = why


def _with_hysteresis(
    server: Instance, master: Instance | None, memory: _Memory, verdict: ReadVerdict, lag_seconds: int
) -> ReadVerdict:
    if (before := memory.verdict) is None:
        return verdict
    if not memory.is_serving:
        return _on_return(server, master, memory, verdict, lag_seconds)
    if verdict == before:
        memory.troubled_at = None
    elif memory.troubled_at is None:
        memory.troubled_at = server.checked_at
    elif server.checked_at - memory.troubled_at >= _GRACE_SECONDS:
        return verdict
    return before


def _current_state(server: Instance, master: Instance | None, lag_seconds: int) -> tuple[ReadState, str]:
    if master is None or master is server or server.cluster_name != master.cluster_name:
        return ReadState.EXCLUDED if server.is_replica else ReadState.BARRED, "not in the cluster"
    if not server.is_last_check_valid:
        return ReadState.UNREACHABLE, "unreachable"
    if not (server.serves_group if server.in_group else server.replication_running):
        return ReadState.EXCLUDED, "not replicating"
    if server.sql_delay_seconds > lag_seconds:
        return ReadState.EXCLUDED, "delayed"
    if server.unreceived_seconds > lag_seconds:
        return ReadState.EXCLUDED, "receives nothing"
    lag = server.replication_lag_seconds or 0
    return (ReadState.LAGGING, f"lags by {lag} s") if lag > lag_seconds else (ReadState.SERVING, "")


def _on_return(
    server: Instance, master: Instance | None, memory: _Memory, verdict: ReadVerdict, lag_seconds: int
) -> ReadVerdict:
    """Judge a server that is not serving. It needs half the allowed lag, so that it does not flap."""
    memory.troubled_at = None
    if master is None or verdict.state not in (ReadState.SERVING, ReadState.LAGGING):
        memory.target = None
        return verdict
    lag = server.replication_lag_seconds or 0
    if has_reached := _has_reached_master(server, master, memory, lag_seconds / 2):
        was_late, memory.target, memory.is_late = memory.is_late, None, False
        if lag <= lag_seconds / 2 and not was_late:
            return verdict
    if has_reached or (memory.verdict is not None and memory.verdict.state is ReadState.LAGGING):
        return ReadVerdict(verdict.cluster_id, ReadState.LAGGING, f"lags by {lag} s")
    return ReadVerdict(verdict.cluster_id, ReadState.EXCLUDED, "catching up")


def _has_reached_master(server: Instance, master: Instance, memory: _Memory, seconds: float) -> bool:
    """Compare positions with a recent one of the master: a replica that has just connected shows no lag."""
    if server.in_group or server.master_key != master.key:
        return True
    if memory.target is None or memory.target[1].key != master.key:
        memory.target = server.seen_at, master
    set_at, earlier = memory.target
    if server.exec_coordinates.log_file and server.exec_coordinates >= earlier.self_coordinates:
        return True
    # Without writes, the coordinates of a GTID replica may advance only with the next heartbeat.
    if server.executed and server.executed == master.executed:
        return True
    memory.is_late = server.seen_at - set_at > seconds
    return False
