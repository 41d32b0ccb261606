"""The registry of store methods that are replicated through the raft log. Add new ones to PARTS.

A replicated method runs at most one transaction, and depends only on its arguments and the replicated tables,
never on a clock or random numbers. Log entries contain method and argument names, so add a renamed method to
_NAMES_IN_LOGS and never rename an argument. Unlisted methods are local and may write only ``snapshot.LOCAL``.
"""

from __future__ import annotations

import inspect
import typing
from dataclasses import dataclass
from typing import Any

from services.leadership.replicated_store.raft_state import RaftStateStore
from services.store.audit import AuditStore
from services.store.cluster_records import ClusterRecordStore
from services.store.clusters import ClusterStore
from services.store.detections import DetectionStore
from services.store.durability_records import DurabilityStore
from services.store.instances import InstanceStore
from services.store.journal import JournalStore
from services.store.nodes import NodeStore
from services.store.operations import OperationStore
from services.store.orchestrator_import import ImportStore
from services.store.recoveries import RecoveryStore
from services.store.registrations import RegistrationStore
from services.store.tags_and_pools import AttributeStore, PoolStore, TagStore
from services.store.tokens import TokenStore
from services.store.witnesses import WitnessStore

PARTS: dict[str, tuple[type[Any], tuple[str, ...]]] = {
    "raft": (RaftStateStore, ("add_part", "begin_log", "begin_term")),
    "instances": (InstanceStore, ("add", "forget")),
    "clusters": (
        ClusterStore,
        (
            "create",
            "set_alias",
            "forget",
            "promote",
            "change_master",
            "follow_failover",
            "seen_again",
            "rejoined",
        ),
    ),
    "registrations": (
        RegistrationStore,
        (
            "register_candidate",
            "begin_downtime",
            "end_downtime",
            "begin_maintenance",
            "end_maintenance",
            "register_unresolve",
            "deregister_unresolve",
            "expire",
            "enable_recoveries",
            "disable_recoveries",
        ),
    ),
    "tags": (TagStore, ("put", "remove")),
    "pools": (PoolStore, ("submit",)),
    "attributes": (AttributeStore, ("put",)),
    "recoveries": (RecoveryStore, ("begin", "resolve", "fail", "acknowledge")),
    "operations": (OperationStore, ("begin",)),
    "journal": (JournalStore, ("add_step", "add_steps", "write")),
    "detections": (DetectionStore, ("add",)),
    "audit": (AuditStore, ("add", "purge")),
    "witnesses": (WitnessStore, ("begin", "end")),
    "durability": (DurabilityStore, ("put",)),
    "cluster_records": (ClusterRecordStore, ("put",)),
    "tokens": (TokenStore, ("use",)),
    "imports": (ImportStore, ("add",)),
    "nodes": (NodeStore, ()),
}
"""Maps each part of the store to its class and its replicated methods."""

_NAMES_IN_LOGS = {
    "cluster_records.put": "memberships.put",
    "clusters.change_master": "clusters.follow",
    "detections.add": "detections.register",
    "instances.add": "instances.discover",
    "raft.begin_log": "founding.found",
    "raft.begin_term": "founding.lead",
    "recoveries.begin": "recoveries.register",
}
"""Maps renamed methods to their originally released names, which the raft log must keep using."""


@dataclass(frozen=True, slots=True)
class Operation:
    """A store method that is replicated through the raft log."""

    part: str
    method: str
    signature: inspect.Signature
    hints: dict[str, Any]

    @property
    def name(self) -> str:
        called = f"{self.part}.{self.method}"
        return _NAMES_IN_LOGS.get(called, called)


def _operation(part: str, store: type[Any], method: str) -> Operation:
    function = getattr(store, method)
    parameters = list(inspect.signature(function).parameters.values())[1:]
    return Operation(part, method, inspect.Signature(parameters), typing.get_type_hints(function))


_BY_METHOD: dict[tuple[str, str], Operation] = {
    (part, method): _operation(part, store, method)
    for part, (store, methods) in PARTS.items()
    for method in methods
}
OPERATIONS: dict[str, Operation] = {operation.name: operation for operation in _BY_METHOD.values()}
"""All replicated operations, keyed by their name in the raft log."""


def find_operation(part: str, method: str) -> Operation | None:
    """Return the replicated operation for a store method, or None if the method is local."""
    return _BY_METHOD.get((part, method))
