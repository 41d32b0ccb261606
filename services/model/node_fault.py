"""Problems of the node itself that put its clusters at risk."""

from __future__ import annotations

from services.model.advice import Advice
from services.model.keys import InstanceKey


class NodeFault(Advice):
    """A problem that would make a failover fail."""

    servers: frozenset[InstanceKey] = frozenset()
    """The servers that the node cannot use. If it is empty, the fault affects all clusters."""


class Impairment(Advice):
    """A problem that prevents no failover, but can stop writes after one. ``show`` warns of it."""
