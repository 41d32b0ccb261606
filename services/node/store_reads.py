"""The part of the store that the API reads, as protocols: the gateway gives the store itself."""

from __future__ import annotations

from typing import Protocol

from services.model.keys import InstanceKey
from services.model.records.recoveries import (
    AuditEntry,
    BlockedRecovery,
    FailureDetection,
    JournalEntry,
    Recovery,
    RecoveryStep,
)
from services.store.history import HistoryFilter, HistoryRow
from services.store.journal import OpenRecovery
from services.store.recoveries import RecoveryFilter
from services.store.registrations import RegistrationStore
from services.store.tags_and_pools import AttributeStore, PoolStore, TagStore

__all__ = ["StoreReads"]


class RecoveryReads(Protocol):
    """``services.store.recoveries.RecoveryStore``. Lists are newest first, 20 to a page from 0."""

    async def page(self, which: RecoveryFilter = ..., *, page: int = 0, now: str) -> tuple[Recovery, ...]: ...

    async def holding(self, now: str) -> tuple[Recovery, ...]:
        """Those that run, and those that block further ones."""
        ...

    async def blocked(self, now: str, cluster_name: str | None = None) -> tuple[BlockedRecovery, ...]: ...


class OperationReads(Protocol):
    """``services.store.operations.OperationStore``. Newest first, 20 to a page from 0."""

    async def page(self, *, uid: str = "", page: int = 0, now: str) -> tuple[OpenRecovery, ...]: ...


class StepReads(Protocol):
    """``services.store.journal.JournalStore``."""

    async def steps(self, uid: str) -> tuple[RecoveryStep, ...]:
        """Steps of one recovery, oldest first."""
        ...

    async def entries(self, uid: str) -> tuple[JournalEntry, ...]:
        """Its journal, oldest first."""
        ...


class DetectionReads(Protocol):
    """``services.store.detections.DetectionStore``. Newest first, 20 to a page from 0."""

    async def page(
        self,
        *,
        page: int = 0,
        now: str,
        detection_id: int | None = None,
        cluster_alias: str | None = None,
    ) -> tuple[FailureDetection, ...]: ...


class LogReads(Protocol):
    """``services.store.audit.AuditStore``. Newest first, 20 to a page from 0."""

    async def page(self, *, page: int = 0, instance: InstanceKey | None = None) -> tuple[AuditEntry, ...]: ...

    async def history(self, which: HistoryFilter) -> tuple[HistoryRow, ...]:
        """With detections and recoveries; HISTORY_PAGE at most."""
        ...


class NodeReads(Protocol):
    """``services.store.nodes.NodeStore``."""

    async def secret(self) -> str:
        """The secret of the nodes that share the store; empty until one of them has made it."""
        ...


class StoreReads(Protocol):
    """The part of ``services.store.Store`` that the API reads. Bounded in time; raises StoreError."""

    @property
    def recoveries(self) -> RecoveryReads: ...

    @property
    def operations(self) -> OperationReads: ...

    @property
    def journal(self) -> StepReads: ...

    @property
    def detections(self) -> DetectionReads: ...

    @property
    def nodes(self) -> NodeReads: ...

    @property
    def audit(self) -> LogReads: ...

    @property
    def registrations(self) -> RegistrationStore: ...

    @property
    def tags(self) -> TagStore: ...

    @property
    def pools(self) -> PoolStore: ...

    @property
    def attributes(self) -> AttributeStore: ...
