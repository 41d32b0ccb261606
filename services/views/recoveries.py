"""Builds the list of recoveries, with the time, outcome, write outage and data loss of each."""

from __future__ import annotations

from dataclasses import dataclass

from services.changes.journal.explanation import Explained, record_from
from services.model.records.recoveries import Recovery
from services.model.topology.tree import Topology
from services.node.store_reads import StoreReads
from services.views.outcomes import (
    Acknowledgement,
    acknowledgement_of,
    is_over,
    is_planned,
    sentence_of,
    sequel_of,
    state_of,
)
from services.views.timeline import Timeline, timeline_of
from services.views.words import Names

__all__ = ["RecoveryLine", "RecoveryLines", "timeline_from"]

_CACHE_SIZE = 1000


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryLine:
    uid: str
    started_at: str
    cluster_name: str
    cluster_alias: str
    cluster_id: str
    state: str
    tone: str
    sentence: str
    is_planned: bool
    no_writes_ms: int | None
    lost: str
    failed_at: str
    is_over: bool
    acknowledgement: Acknowledgement | None


async def timeline_from(store: StoreReads, recovery: Recovery, name: Names) -> Timeline:
    """Read a recovery's journal and build its timeline. Raise StoreError if the store cannot be read."""
    journal = await store.journal.entries(recovery.uid)
    try:
        explained = record_from(journal)
    except (ValueError, KeyError, TypeError):  # the record was written by another version
        explained = Explained()
    return timeline_of(recovery, explained, journal, await store.journal.steps(recovery.uid), name)


class RecoveryLines:
    """Builds list entries, and caches the times and losses of finished recoveries, which cannot change."""

    def __init__(self) -> None:
        self._ended: dict[str, tuple[int | None, str, str]] = {}

    async def of(
        self, store: StoreReads, recovery: Recovery, topology: Topology, name: Names
    ) -> RecoveryLine:
        """Return the list entry for a recovery. Raise StoreError if the store cannot be read."""
        known = self._ended.get(recovery.uid)
        if known is None:
            timeline = await timeline_from(store, recovery, name)
            known = timeline.no_writes_ms, timeline.lost, timeline.failed_at
            if not recovery.is_running:
                self._ended[recovery.uid] = known
                if len(self._ended) > _CACHE_SIZE:
                    del self._ended[next(iter(self._ended))]
        sequel = sequel_of(recovery, topology, name)
        state, tone = state_of(recovery, sequel)
        entry = recovery.analysis_entry
        return RecoveryLine(
            uid=recovery.uid,
            started_at=recovery.recovery_start_timestamp,
            cluster_name=entry.cluster_name,
            cluster_alias=entry.cluster_alias,
            cluster_id=entry.cluster_id,
            state=state,
            tone=tone,
            sentence=f"{sentence_of(recovery, name)} {sequel}".strip(),
            is_planned=is_planned(recovery),
            no_writes_ms=known[0],
            lost=known[1],
            failed_at=known[2],
            is_over=is_over(recovery, sequel),
            acknowledgement=acknowledgement_of(recovery),
        )
