"""Clusters: the identity that the store keeps, and the cluster in a snapshot of the topology."""

from __future__ import annotations

from dataclasses import dataclass

from services.model.fast_pickle import fast_pickle
from services.model.keys import InstanceKey

__all__ = ["Cluster", "ClusterIdentity"]


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterIdentity:
    """What the store keeps of a cluster."""

    id: str
    master_key: InstanceKey
    """The master now: the server promoted last."""
    alias: str = ""  # given by a person; goes before what the servers suggest
    current_alias: str = ""
    """The alias that it has now, and keeps if another cluster suggests the same."""
    domain: str = ""
    deposed: frozenset[InstanceKey] = frozenset()
    """Former masters that have not rejoined."""


@fast_pickle
@dataclass(frozen=True, slots=True, kw_only=True)
class Cluster:
    """One replication tree."""

    id: str  # "": no identity is known yet
    name: str  # host:port of its top
    alias: str  # the name where nothing suggests one
    domain: str
    master_key: InstanceKey
    """Its top. Not a known instance if several replicas have one source that is not known."""
    instance_keys: tuple[InstanceKey, ...]  # sorted
    is_fragment: bool = False
    contested_alias: str = ""
    """An alias that its servers suggest and that another cluster has."""
