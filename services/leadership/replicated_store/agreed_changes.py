"""The store's changes that go through the raft log, in one table.

Such a change is a method of a part of the store that makes one transaction, or none, and depends only on its
arguments and on the replicated tables: no clock, no random number. To add one, name it here. Logs have that
name and those of the arguments: if you rename a method, add it to _NAMES_IN_LOGS; never rename an argument.
Methods that are not named here are local, and may change only the tables in ``snapshot.LOCAL``.
"""

from __future__ import annotations

import inspect
import typing
from dataclasses import dataclass
from typing import Any

from services.leadership.replicated_store.raft_state import RaftStateStore
from services.store.audit import AuditStore
from services.store.clusters import ClusterStore
from services.store.detections import DetectionStore
from services.store.durability_records import DurabilityStore
from services.store.instances import InstanceStore
from services.store.journal import JournalStore
from services.store.memberships import MembershipStore
from services.store.nodes import NodeStore
from services.store.operations import OperationStore
from services.store.orchestrator_import import ImportStore
from services.store.recoveries import RecoveryStore
from services.store.registrations import RegistrationStore
from services.store.tags_and_pools import AttributeStore, PoolStore, TagStore
from services.store.tokens import TokenStore
from services.store.witnesses import WitnessStore

__all__ = ["NEWER_OPERATIONS", "OPERATIONS", "PARTS", "Operation", "operation_of"]

PARTS: dict[str, tuple[type[Any], tuple[str, ...]]] = {
    "raft": (RaftStateStore, ("begin_log", "begin_term")),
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
    "memberships": (MembershipStore, ("put",)),
    "tokens": (TokenStore, ("use",)),
    "imports": (ImportStore, ("add",)),
    "nodes": (NodeStore, ()),
}
"""Part of the store: its class, and its methods that go through the log."""

NEWER_OPERATIONS = ("memberships.put",)
"""Those that the previous release lacks. They are refused until all members have been upgraded."""

_NAMES_IN_LOGS = {
    "clusters.change_master": "clusters.follow",
    "detections.add": "detections.register",
    "instances.add": "instances.discover",
    "raft.begin_log": "founding.found",
    "raft.begin_term": "founding.lead",
    "recoveries.begin": "recoveries.register",
}
"""Methods that were renamed since: logs keep the name that was released."""


@dataclass(frozen=True, slots=True)
class Operation:
    """A change that goes through the log: a method of a part of the store."""

    part: str
    method: str
    signature: inspect.Signature
    hints: dict[str, Any]

    @property
    def name(self) -> str:
        """The name in logs."""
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
"""By their names in logs."""


def operation_of(part: str, method: str) -> Operation | None:
    """None if the method is local."""
    return _BY_METHOD.get((part, method))
