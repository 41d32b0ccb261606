"""The stored identity of a cluster, and its representation in a topology snapshot."""

from __future__ import annotations

from dataclasses import dataclass

from services.model.keys import InstanceKey
from services.model.value import Value


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterIdentity:
    """The persistent identity of a cluster, which survives failovers."""

    id: str
    master_key: InstanceKey
    """The current master, which is the most recently promoted server."""
    alias: str = ""  # set by an operator; overrides the alias that the servers suggest
    current_alias: str = ""
    """The alias in use. The cluster keeps it even if another cluster suggests the same alias."""
    domain: str = ""
    deposed: frozenset[InstanceKey] = frozenset()
    """Former masters that have not rejoined."""


class Cluster(Value, frozen=True, kw_only=True):
    """One replication tree."""

    id: str  # empty until the cluster has an identity
    name: str  # host:port of the root server
    alias: str  # defaults to the name
    domain: str
    master_key: InstanceKey
    """The root server. It is not a known instance if several replicas share an unknown source."""
    instance_keys: tuple[InstanceKey, ...]  # sorted
    is_fragment: bool = False
    contested_alias: str = ""
    """An alias that this cluster's servers suggest, but that belongs to another cluster."""
