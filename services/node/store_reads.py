"""Defines protocols for the parts of the store that the API reads. The gateway passes the store itself."""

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
    """The reads of ``RecoveryStore``. Results are newest first, in pages of 20 numbered from 0."""

    async def page(self, which: RecoveryFilter = ..., *, page: int = 0, now: str) -> tuple[Recovery, ...]: ...

    async def holding(self, now: str) -> tuple[Recovery, ...]:
        """Return the recoveries that are running or that block further recoveries."""
        ...

    async def blocked(self, now: str, cluster_name: str | None = None) -> tuple[BlockedRecovery, ...]: ...


class OperationReads(Protocol):
    """The reads of ``OperationStore``. Results are newest first, in pages of 20 numbered from 0."""

    async def page(self, *, uid: str = "", page: int = 0, now: str) -> tuple[OpenRecovery, ...]: ...


class StepReads(Protocol):
    """The reads of ``JournalStore``."""

    async def steps(self, uid: str) -> tuple[RecoveryStep, ...]:
        """Return the steps of a recovery, oldest first."""
        ...

    async def entries(self, uid: str) -> tuple[JournalEntry, ...]:
        """Return the journal entries of a recovery, oldest first."""
        ...


class DetectionReads(Protocol):
    """The reads of ``DetectionStore``. Results are newest first, in pages of 20 numbered from 0."""

    async def page(
        self,
        *,
        page: int = 0,
        now: str,
        detection_id: int | None = None,
        cluster_alias: str | None = None,
    ) -> tuple[FailureDetection, ...]: ...


class LogReads(Protocol):
    """The reads of ``AuditStore``. Results are newest first, in pages of 20 numbered from 0."""

    async def page(self, *, page: int = 0, instance: InstanceKey | None = None) -> tuple[AuditEntry, ...]: ...

    async def history(self, which: HistoryFilter) -> tuple[HistoryRow, ...]:
        """Return up to ``HISTORY_PAGE`` rows of audit entries, detections and recoveries."""
        ...


class NodeReads(Protocol):
    """The reads of ``NodeStore``."""

    async def secret(self) -> str:
        """Return the secret of the nodes that share the store, or "" if no node has created it yet."""
        ...


class StoreReads(Protocol):
    """The parts of ``Store`` that the API reads. Every read has a time limit and may raise StoreError."""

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
