"""Builders for the model tests: healthy servers, and the topology that they form."""

from __future__ import annotations

from typing import Any

from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.topology.tree import ClusterIdentity, Topology, TreePolicy, derive

NOW = 1000.0
POLICY = TreePolicy()


def key(name: str) -> InstanceKey:
    return InstanceKey(name, 3306)


def server(name: str, source: str = "", **facts: Any) -> Instance:
    """Build a healthy server that was checked a second ago, as a replica of ``source`` if that is given."""
    replication: dict[str, Any] = {}
    if source:
        replication = {
            "master_key": key(source),
            "receiver_state": ThreadState.RUNNING,
            "applier_state": ThreadState.RUNNING,
            "read_coordinates": BinlogCoordinates("mysql-bin.000001", 4),
            "replication_lag_seconds": 0,
        }
    healthy: dict[str, Any] = {
        "last_check_outcome": CheckOutcome.OK,
        "checked_at": NOW - 1,
        "seen_at": NOW - 1,
        "server_uuid": uuid(name),
    }
    return Instance(key=key(name), **{**healthy, **replication, **facts})


def uuid(name: str) -> str:
    return f"{sum(map(ord, name)):08x}-0000-0000-0000-000000000000"


def tree(*instances: Instance, identities: tuple[ClusterIdentity, ...] = ()) -> Topology:
    return derive(instances, identities, POLICY, NOW)
