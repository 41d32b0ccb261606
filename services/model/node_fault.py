"""A fault of the node itself that would make a failover fail."""

from __future__ import annotations

from services.model.advice import Advice
from services.model.keys import InstanceKey


class NodeFault(Advice):
    servers: frozenset[InstanceKey] = frozenset()
    """The servers that the node cannot use. If it is empty, the fault affects all clusters."""
