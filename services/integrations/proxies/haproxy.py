"""Answers to HAProxy's agent checks: ``ROLE host:port CLUSTER`` in, a line out.

An empty answer leaves the server as it is. That is the answer whenever this node cannot know: a node that is
cut off must not take a working master from its clients.
"""

from __future__ import annotations

from services.model.instance import Instance
from services.model.keys import InstanceKey, InvalidInstanceKeyError
from services.model.topology.lookup import short_name_key
from services.model.topology.tree import Cluster, Topology

__all__ = ["AgentRequestError", "answer"]

_FORM = 'write agent-send "writer HOST:PORT ALIAS\\n" or "reader HOST:PORT ALIAS\\n"'


class AgentRequestError(Exception):
    """HAProxy's configuration is wrong; the text has the mend."""


def answer(request: str, topology: Topology, *, default_port: int, lag_seconds: int) -> str:
    """Raises AgentRequestError."""
    role, name, alias, *_ = *request.strip().split(maxsplit=2), "", "", ""
    if role not in ("writer", "reader") or not alias:
        raise AgentRequestError(f"a request is not understood: {_FORM}")
    try:
        key = short_name_key(topology, InstanceKey.parse(name, default_port))
    except InvalidInstanceKeyError:
        raise AgentRequestError(f"a request names no server: {_FORM}") from None
    cluster = topology.cluster_of(key)
    if cluster is None:
        raise AgentRequestError(f"{key} is not known: name it as `orchestray -c all-instances` does")
    if not _is_meant(cluster, alias):
        # A replica that was split off is a master too, and must get no clients of this cluster.
        if any(_is_meant(one, alias) for one in topology.clusters):
            return "down #not in the cluster"
        raise AgentRequestError(f"no cluster has the alias or id {alias}: see `orchestray -c clusters-alias`")
    server, writes = topology.instances[key], role == "writer"
    why = (
        _why_no_writer(server, cluster) if writes else _why_no_reader(server, cluster, topology, lag_seconds)
    )
    if why:
        return f"down #{why}"
    if why is None or not server.is_last_check_valid:
        return ""
    return "ready up" if writes else "up"  # writers start as disabled: else all are up until they are checked


def _is_meant(cluster: Cluster, alias: str) -> bool:
    """Not by its name, which changes with its master."""
    return not cluster.is_fragment and alias != cluster.name and alias in (cluster.alias, cluster.id)


def _why_no_writer(server: Instance, cluster: Cluster) -> str:
    if server.key != cluster.master_key:
        return "not the master"
    return "read-only" if server.read_only else ""


def _why_no_reader(server: Instance, cluster: Cluster, topology: Topology, lag_seconds: int) -> str | None:
    """None while the master is dead: then no replica receives, and all would leave at once."""
    if server.key == cluster.master_key:
        return "the master"
    if server.is_downtimed:
        return "downtimed"
    master = topology.instances.get(cluster.master_key)
    if master is None or not master.is_last_check_valid:
        return None
    if not server.replication_running:
        return "does not replicate"
    lag = server.replication_lag_seconds or 0
    return f"lags by {lag} s" if lag > lag_seconds else ""
