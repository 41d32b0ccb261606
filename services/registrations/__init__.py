"""What callers register, as requests that the acting node carries out: downtimes, maintenance, tags, pools …

A request checks its values, turns durations into times and writes to the store, which is the same for all
nodes. Knows the store and the settings, not the inventory: the caller has resolved names of servers and
clusters.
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
    EndMaintenanceNumbered,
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
from services.registrations.topology_snapshots import RegularSnapshots, SnapshotCluster, snapshots_of

__all__ = [
    "BeginDowntime",
    "BeginMaintenance",
    "DeregisterUnresolve",
    "EndDowntime",
    "EndMaintenance",
    "EndMaintenanceNumbered",
    "PutAttribute",
    "PutTag",
    "RegisterCandidate",
    "RegisterUnresolve",
    "RegularSnapshots",
    "RemoveTag",
    "Request",
    "RequestContext",
    "SetClusterAlias",
    "SnapshotCluster",
    "SubmitPool",
    "SwitchRecoveriesOff",
    "SwitchRecoveriesOn",
    "snapshots_of",
]
