"""Serializes the status of a node as the ``HealthStatus`` object of the API."""

from __future__ import annotations

from collections.abc import Sequence

from api.wire.codecs import ZERO_TIME
from api.wire.json_types import HealthStatus, NodeHealth
from services.node.status import NodeIdentity, NodeStatus


def status_to_wire(status: NodeStatus, configuration_warnings: Sequence[str]) -> HealthStatus:
    """Serialize a node's status. orchestray adds ``Warnings`` for problems that do not affect health."""
    raft = status.raft
    return {
        "Healthy": status.healthy,
        "Hostname": status.hostname,
        "Token": status.token,
        "IsActiveNode": status.is_leader,
        "ActiveNode": _node_to_wire(status.active_node),
        "Error": {"Message": status.error} if status.error else None,
        "AvailableNodes": [_node_to_wire(node) for node in status.available_nodes],
        "RaftLeader": raft.leader if raft else "",
        "RaftLeaderURI": raft.leader_uri if raft else "",
        "RaftAdvertise": raft.advertise if raft else "",
        "IsRaftLeader": raft is not None and status.is_leader,
        "RaftHealthyMembers": list(raft.reached) if raft and status.is_leader else None,
        "Warnings": list(dict.fromkeys([*configuration_warnings, *status.warnings])),
    }


def _node_to_wire(node: NodeIdentity) -> NodeHealth:
    return {
        "Hostname": node.hostname,
        "Token": node.token,
        "AppVersion": node.app_version,
        "FirstSeenActive": node.first_seen_active,
        "LastSeenActive": node.last_seen_active,
        "ExtraInfo": "",
        "Command": "",
        "DBBackend": node.db_backend,
        "LastReported": ZERO_TIME,
    }
