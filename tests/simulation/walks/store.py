"""An in-memory store that survives restarts of the node. It has the methods that the inventory calls."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from types import SimpleNamespace
from typing import Any

from services.changes.journal.explanation import RecordedDecision, read_last_decision
from services.healing.lost_servers import Proof
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.durability_record import NO_RECORD, DurabilityRecord
from services.model.records.recoveries import DeposedMaster
from services.model.records.registrations import Downtime, Maintenance, RecoveriesDisabled
from services.store.clusters import ClusterRecord
from tests.simulation.recoveries.node import Journal

__all__ = ["Change", "Store"]


@dataclass(kw_only=True, eq=False)
class Change:
    """A failover, repair or operation, with its journal."""

    uid: str
    cluster_id: str
    subject: InstanceKey
    began: float
    journal: Journal
    is_failover: bool
    is_forced: bool = False
    had: str = ""
    successor: InstanceKey | None = None
    lost: tuple[InstanceKey, ...] = ()
    proof: Proof | None = None

    @cached_property
    def decision(self) -> RecordedDecision | None:
        """The failover's last decision. It is cached, so read it only after the promotion."""
        return read_last_decision(self.journal.entries)


class _Clusters:
    def __init__(self, store: Store) -> None:
        self.records: dict[str, ClusterRecord] = {}
        self.deposed: dict[tuple[str, InstanceKey], DeposedMaster] = {}
        self._store = store

    async def load(self) -> tuple[ClusterRecord, ...]:
        return tuple(self.records.values())

    async def deposed_masters(self) -> tuple[DeposedMaster, ...]:
        return tuple(self.deposed.values())

    async def create(self, record: ClusterRecord) -> ClusterRecord:
        return self.records.setdefault(record.id, record)

    async def forget(self, cluster_id: str) -> None:
        self.deposed = {
            name: deposed for name, deposed in self.deposed.items() if deposed.cluster_id != cluster_id
        }
        for table in (self.records, self._store.durability, self._store.memberships.texts):
            table.pop(cluster_id, None)

    def promote(self, cluster_id: str, master: InstanceKey, at: str, deposed: DeposedMaster | None) -> None:
        record = self.records.get(cluster_id) or ClusterRecord(id=cluster_id, master_key=master)
        self.records[cluster_id] = replace(record, master_key=master, promoted_at=at)
        self.deposed.pop((cluster_id, master), None)
        if deposed is not None:
            self.deposed[cluster_id, deposed.key] = deposed

    def is_master(self, cluster_id: str, key: InstanceKey) -> bool:
        return cluster_id in self.records and self.records[cluster_id].master_key == key

    async def change_master(
        self, cluster_id: str, *, expected: InstanceKey, master: InstanceKey, at: str
    ) -> bool:
        if is_expected := self.is_master(cluster_id, expected):
            self.promote(cluster_id, master, at, None)
        return is_expected

    async def follow_failover(
        self, deposed: DeposedMaster, *, master: InstanceKey, expected: InstanceKey
    ) -> bool:
        if is_expected := self.is_master(deposed.cluster_id, expected):
            self.promote(deposed.cluster_id, master, deposed.deposed_at, deposed)
        return is_expected

    async def rejoined(self, cluster_id: str, key: InstanceKey) -> bool:
        return self.deposed.pop((cluster_id, key), None) is not None


@dataclass(slots=True)
class _Memberships:
    texts: dict[str, str] = field(default_factory=dict)

    async def load(self) -> dict[str, str]:
        return dict(self.texts)

    async def put(self, records: Sequence[tuple[str, str]]) -> None:
        self.texts.update(records)


class _UnusedTable:
    """A stub for the tables that no decision reads: the audit, aliases and imported recoveries."""

    async def _return_nothing(self, *_args: Any, **_kwargs: Any) -> tuple[()]:
        return ()

    add = put = named = page = _return_nothing


class Store:
    def __init__(self) -> None:
        self.clusters, self.memberships = _Clusters(self), _Memberships()
        self.audit = self.attributes = self.recoveries = _UnusedTable()
        self.registrations = self.journal = self
        self.instances: dict[InstanceKey, Instance] = {}
        self.durability: dict[str, dict[InstanceKey, DurabilityRecord]] = {}
        self.downtimes: dict[InstanceKey, Downtime] = {}
        self.maintenances: dict[InstanceKey, Maintenance] = {}
        self.switches: list[RecoveriesDisabled] = []
        self.incomplete: set[InstanceKey] = set()
        self.tags = SimpleNamespace(remove=self._untag)
        self.unclonable: set[InstanceKey] = set()
        self.changes: list[Change] = []
        self.unfinished: list[Change] = []
        self.rebuilds: dict[InstanceKey, str] = {}
        """The servers whose data a rebuild has deleted and not yet replaced, with their clusters."""

    async def _untag(self, _term: object, *, key: InstanceKey, audit: object) -> None:
        self.incomplete.discard(key)

    async def open_recoveries(self) -> list[SimpleNamespace]:
        return [
            SimpleNamespace(recovery=SimpleNamespace(analysis_entry=change)) for change in self.unfinished
        ]

    async def end_downtime(self, key: InstanceKey, _audit: object) -> bool:
        return self.downtimes.pop(key, None) is not None

    def summary(self) -> object:
        """Return a value that changes whenever a pause or a change begins or ends."""
        return [
            *map(
                len,
                (
                    self.downtimes,
                    self.maintenances,
                    self.switches,
                    self.changes,
                    self.unfinished,
                    self.unclonable,
                ),
            )
        ]

    def put_durability(self, cluster_id: str, master: InstanceKey, record: DurabilityRecord) -> None:
        current = self.clusters.records[cluster_id].master_key
        kept = {current: self.durability.get(cluster_id, {}).get(current, NO_RECORD), master: record}
        self.durability[cluster_id] = {key: entry for key, entry in kept.items() if entry != NO_RECORD}
