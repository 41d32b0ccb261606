"""The payload types of the events that ``v2/stream`` sends."""

from __future__ import annotations

from typing_extensions import TypedDict

from api.wire.page.clusters import ClusterState
from api.wire.page.trees import ServerState

__all__ = ["ClustersChanged", "ServersChanged"]


class ClustersChanged(TypedDict):
    """The payload of the ``clusters`` event."""

    IsComplete: bool
    """True in the first event of a connection, which lists all clusters. Later events list only changes."""
    Clusters: list[ClusterState]
    Gone: list[str]
    """The names of the clusters that were removed."""


class ServersChanged(TypedDict):
    """The payload of the ``servers`` event, for the cluster that the stream was opened for."""

    ClusterName: str
    IsComplete: bool
    Servers: list[ServerState]
    Gone: list[str]
    """The servers that were removed, as ``host:port``."""
