"""Computes the one-line response to an HAProxy agent check of the form ``ROLE host:port CLUSTER``.

An empty response leaves the server's state unchanged. It is sent whenever this node is unsure of the state,
because an isolated node must not take a working master away from its clients.
"""

from __future__ import annotations

from services.model.instance import Instance
from services.model.keys import InstanceKey, InvalidInstanceKeyError
from services.model.topology.lookup import short_name_key
from services.model.topology.tree import Cluster, Topology

__all__ = ["AgentRequestError", "agent_check_response"]

_USAGE = 'use agent-send "writer HOST:PORT ALIAS\\n" or "reader HOST:PORT ALIAS\\n"'


class AgentRequestError(Exception):
    """HAProxy is misconfigured. The message explains how to fix the configuration."""


def agent_check_response(request: str, topology: Topology, *, default_port: int, lag_seconds: int) -> str:
    """Return the response to an agent check. Raise AgentRequestError if the request is invalid."""
    role, name, alias, *_ = *request.strip().split(maxsplit=2), "", "", ""
    if role not in ("writer", "reader") or not alias:
        raise AgentRequestError(f"malformed request: {_USAGE}")
    try:
        key = short_name_key(topology, InstanceKey.parse(name, default_port))
    except InvalidInstanceKeyError:
        raise AgentRequestError(f"invalid server address in the request: {_USAGE}") from None
    cluster = topology.cluster_of(key)
    if cluster is None:
        raise AgentRequestError(f"unknown server {key}: use the name shown by `orchestray -c all-instances`")
    if not _has_alias_or_id(cluster, alias):
        # A detached replica is also a master, but it must not receive this cluster's clients.
        if any(_has_alias_or_id(other, alias) for other in topology.clusters):
            return "down #not in the cluster"
        raise AgentRequestError(f"no cluster has the alias or id {alias}: see `orchestray -c clusters-alias`")
    server, writes = topology.instances[key], role == "writer"
    why = (
        _why_not_writer(server, cluster)
        if writes
        else _why_not_reader(server, cluster, topology, lag_seconds)
    )
    if why:
        return f"down #{why}"
    if why is None or not server.is_last_check_valid:
        return ""
    return "ready up" if writes else "up"  # writers start disabled, or all would be up until first checked


def _has_alias_or_id(cluster: Cluster, alias: str) -> bool:
    """Return whether the cluster has this alias or ID. Its name is rejected: it changes with the master."""
    return not cluster.is_fragment and alias != cluster.name and alias in (cluster.alias, cluster.id)


def _why_not_writer(server: Instance, cluster: Cluster) -> str:
    if server.key != cluster.master_key:
        return "not the master"
    return "read-only" if server.read_only else ""


def _why_not_reader(server: Instance, cluster: Cluster, topology: Topology, lag_seconds: int) -> str | None:
    """Return why the server must not serve reads, or "" if it can, or None to leave its state unchanged."""
    if server.key == cluster.master_key:
        return "the master"
    if server.is_downtimed:
        return "downtimed"
    master = topology.instances.get(cluster.master_key)
    if master is None or not master.is_last_check_valid:
        return None  # without a master no replica replicates, and all of them would be marked down at once
    if not server.replication_running:
        return "not replicating"
    lag = server.replication_lag_seconds or 0
    return f"lags by {lag} s" if lag > lag_seconds else ""
