"""Computes the one-line response to an HAProxy agent check of the form ``[hold] ROLE host:port CLUSTER``.

An empty response leaves the server's state unchanged. It is sent whenever this node is unsure of the state,
because an isolated node must not take a working master away from its clients.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import chain

from services.analysis.binlog_sources import why_log_differs
from services.analysis.readers import RETIRED_READER, ReadState, ReadVerdicts
from services.model.advice import Command
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey, InvalidInstanceKeyError
from services.model.topology.lookup import short_name_key
from services.model.topology.tree import Cluster, Topology

HOLD = "hold "
"""A request with this prefix lets the agent delay its reply until the answer changes."""
READY, REPLACED = "ready up", "down #not the master"
SUCCESSOR = "successor"
"""The role that asks whether a replica could replace the master. Its server only speeds up the lookup."""
_AWAY_SECONDS = 10.0
"""Longer than a lease. A leader that is cut off with the master sees no replica, but its successor will."""
_USAGE = 'use agent-send "ROLE HOST:PORT ALIAS\\n", with the role writer, reader, binlog or successor'


class AgentRequestError(Exception):
    """HAProxy is misconfigured. The message explains how to fix the configuration."""


def agent_check_response(
    request: str,
    topology: Topology,
    readers: ReadVerdicts,
    *,
    default_port: int,
    writers: Mapping[str, InstanceKey] | None = None,
    is_only_node: bool = False,
    on_writer_check: Callable[[Cluster, InstanceKey], None] = lambda _cluster, _server: None,
) -> str:
    """Return the response to an agent check. Raise AgentRequestError if the request is invalid.

    ``writers`` has the writers that the topology may not show yet, by cluster id. NO_KEY stands for none.
    """
    role, name, alias, *_ = *request.strip().removeprefix(HOLD).split(maxsplit=2), "", "", ""
    if role not in ("writer", "reader", "binlog", SUCCESSOR) or not alias:
        raise AgentRequestError(f"malformed request: {_USAGE}")
    try:
        key = short_name_key(topology, InstanceKey.parse(name, default_port))
    except InvalidInstanceKeyError:
        raise AgentRequestError(f"invalid server address in the request: {_USAGE}") from None
    cluster = topology.cluster_of(key)
    if role == SUCCESSOR:
        return _successor_response(_named_cluster(alias, cluster, topology), topology, is_only_node)
    if cluster is None and key in readers:  # retired, or forgotten a moment ago
        # Without a reply, a restarted HAProxy would route reads to it.
        return "down #retired" if readers[key] == RETIRED_READER else ""
    if cluster is None:
        raise AgentRequestError(f"unknown server {key}: use the name shown by {Command('all-instances')}")
    named = _named_cluster(alias, cluster, topology)
    server = topology.instances[key]
    announced = writers.get(named.id) if writers else None
    if role != "writer":
        if _is_hung(server, readers):
            return "down #hung"
        respond = _reader_response if role == "reader" else _binlog_response
        return "down #the master" if key == announced else respond(server, named, readers)
    on_writer_check(named, key)
    if announced is None:
        return _writer_response(server, named, topology)
    return _announced_response(key, cluster, announced)


def _announced_response(key: InstanceKey, cluster: Cluster, announced: InstanceKey) -> str:
    if announced == NO_KEY and key == cluster.master_key:
        return "down #writes are paused"
    return READY if key == announced else REPLACED


def _named_cluster(alias: str, likely: Cluster | None, topology: Topology) -> Cluster:
    for cluster in chain([likely] if likely is not None else [], topology.clusters):
        if _has_alias_or_id(cluster, alias):
            return cluster
    raise AgentRequestError(f"no cluster has the alias or id {alias}: see {Command('clusters-alias')}")


def _successor_response(cluster: Cluster, topology: Topology, is_only_node: bool) -> str:
    """Return the weight 0 if no replica could replace the master, so that a cut-off proxy keeps its writer.

    Obstacles that end by themselves, such as lag or a blocked recovery, do not count: that proxy would not
    hear of their end.
    """
    replicas = [
        server
        for server in topology.instances_of(cluster)
        if server.key != cluster.master_key and not _is_away(server, is_only_node)
        if server.promotion_rule != "must_not" and not server.sql_delay_seconds
    ]
    if replicas and not any(replica.checked_at for replica in replicas):
        return ""  # this node has just started
    return "100%" if replicas else "0%"


def _is_away(server: Instance, is_only_node: bool) -> bool:
    if not server.checked_at or not server.last_check_outcome.is_connection_failure:
        return False
    is_certain = is_only_node or server.last_check_outcome is CheckOutcome.REFUSED
    return is_certain or server.checked_at - max(server.seen_at, server.contact_at) > _AWAY_SECONDS


def _writer_response(server: Instance, cluster: Cluster, topology: Topology) -> str:
    # A detached replica is also a master, but it must not receive this cluster's clients.
    if topology.cluster_of(server.key) is not cluster:
        return "down #not in the cluster"
    if server.key != cluster.master_key:
        return REPLACED
    if server.read_only:
        return "down #read-only"
    if _has_stopped(server, topology):  # its `down` would disconnect the waiting clients that are trying it
        return "drain"
    # Writers start disabled, or all would be up until their first check.
    return READY if server.is_last_check_valid else ""


def _has_alias_or_id(cluster: Cluster, alias: str) -> bool:
    """Return whether the cluster has this alias or ID. Its name is rejected: it changes with the master."""
    return not cluster.is_fragment and alias != cluster.name and alias in (cluster.alias, cluster.id)


def _has_stopped(master: Instance, topology: Topology) -> bool:
    """Return whether the master's port is closed, for this node and for its replicas."""
    if master.last_check_outcome is not CheckOutcome.REFUSED:
        return False
    states = {one.receiver_state for one in topology.replicas_of(master.key) if one.is_last_check_valid}
    return ThreadState.OTHER in states and ThreadState.RUNNING not in states


def _is_hung(replica: Instance, readers: ReadVerdicts) -> bool:
    """Return whether the replica accepts connections but does not reply. A check of its port misses that."""
    verdict = readers.get(replica.key)
    is_unreachable = verdict is not None and verdict.state is ReadState.UNREACHABLE
    return is_unreachable and replica.last_check_outcome in (CheckOutcome.SILENT, CheckOutcome.STALLED)


def _reader_response(server: Instance, cluster: Cluster, readers: ReadVerdicts) -> str:
    verdict = readers.get(server.key)
    if verdict is None or verdict.state is ReadState.UNREACHABLE:
        return ""
    if verdict.cluster_id != cluster.id:
        # During a change of master, the cluster's id can differ for a moment from the one in the verdicts.
        is_member = verdict.state is ReadState.SERVING and server.cluster_name == cluster.name
        return "" if is_member else "down #not in the cluster"
    if verdict.state is not ReadState.SERVING:
        return f"down #{verdict.why}"
    return "up" if server.is_last_check_valid else ""


def _binlog_response(server: Instance, cluster: Cluster, readers: ReadVerdicts) -> str:
    """Judge a promotion by the topology, because the verdicts follow it up to a second later."""
    if server.key == cluster.master_key:
        return "down #the master"
    verdict = readers.get(server.key)
    if verdict is None or not server.seen_at:  # this node has just started
        return ""
    if why := why_log_differs(server) or verdict.why_no_binlog:
        return f"down #{why}"
    if server.cluster_name != cluster.name:  # or a failover is about to re-point it
        is_leaving = verdict.state is not ReadState.SERVING or verdict.cluster_id != cluster.id
        return "down #not in the cluster" if is_leaving else ""
    if verdict.state in (ReadState.EXCLUDED, ReadState.BARRED):
        return f"down #{verdict.why}"
    offer = "drain up" if verdict.has_shorter_log else READY  # a drained server keeps its readers
    return offer if server.is_last_check_valid and verdict.state is not ReadState.UNREACHABLE else ""
