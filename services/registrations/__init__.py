"""Requests that the leader executes to register downtimes, maintenance, tags, pools and similar data.

A request validates its values, converts durations to timestamps, and writes to the store that all nodes
share. It has no access to the inventory, so the caller must resolve server and cluster names first.
"""

from __future__ import annotations

from services.registrations.recovery_switches import SwitchRecoveriesOff, SwitchRecoveriesOn
from services.registrations.request import Request, RequestContext
from services.registrations.servers import (
    BeginDowntime,
    BeginMaintenance,
    DeregisterUnresolve,
    EndDowntime,
    EndMaintenance,
    EndMaintenanceById,
    RegisterCandidate,
    RegisterUnresolve,
)
from services.registrations.tags_and_pools import (
    PutAttribute,
    PutTag,
    RemoveTag,
    SetClusterAlias,
    SubmitPool,
)
from services.registrations.topology_snapshots import PeriodicSnapshots, SnapshotCluster, snapshot_requests

__all__ = [
    "BeginDowntime",
    "BeginMaintenance",
    "DeregisterUnresolve",
    "EndDowntime",
    "EndMaintenance",
    "EndMaintenanceById",
    "PeriodicSnapshots",
    "PutAttribute",
    "PutTag",
    "RegisterCandidate",
    "RegisterUnresolve",
    "RemoveTag",
    "Request",
    "RequestContext",
    "SetClusterAlias",
    "SnapshotCluster",
    "SubmitPool",
    "SwitchRecoveriesOff",
    "SwitchRecoveriesOn",
    "snapshot_requests",
]
