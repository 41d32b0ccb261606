"""Builds the list of recoveries, with the time, outcome, write outage and data loss of each."""

from __future__ import annotations

from dataclasses import dataclass

from services.changes.journal.explanation import StoredExplanation, read_explanation
from services.host.times import add_seconds
from services.model.records.recoveries import Recovery
from services.model.topology.tree import Topology
from services.store.store import Store
from services.views.outcomes import (
    Acknowledgement,
    acknowledgement_of,
    describe_aftermath,
    is_failover,
    is_outage_over,
    is_planned,
    recovery_state,
    summarize_recovery,
)
from services.views.timeline import Timeline, build_timeline
from services.views.words import ShortNames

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


async def load_timeline(store: Store, recovery: Recovery, name: ShortNames) -> Timeline:
    """Read a recovery's journal and build its timeline. Raise StoreError if the store cannot be read."""
    journal = await store.journal.entries(recovery.uid)
    try:
        explained = read_explanation(journal)
    except ValueError, KeyError, TypeError:  # the record was written by another version
        explained = StoredExplanation()
    return build_timeline(recovery, explained, journal, await store.journal.steps(recovery.uid), name)


async def load_aftermath(store: Store, recovery: Recovery, topology: Topology, name: ShortNames) -> str:
    """Describe how the outage of a refused failover ended. After a promotion, the topology cannot tell."""
    if recovery.is_running or recovery.successor_key.is_server_address or not is_failover(recovery):
        return ""
    later = await store.recoveries.next_promotion(recovery)
    if later is None:
        return describe_aftermath(recovery, topology, name)
    failed, replaced = (run.analysis_entry.analyzed_instance_key for run in (recovery, later))
    if replaced != failed:
        return f"{name(replaced)} became the master."
    # The time of a failure is rounded, and can be a second late.
    if (await load_timeline(store, later, name)).failed_at > add_seconds(recovery.recovery_end_timestamp, 1):
        return f"{name(failed)} came back."
    return f"{name(later.successor_key)} was promoted later."


class RecoveryLineBuilder:
    """Builds list entries, and caches the times and losses of finished recoveries."""

    def __init__(self) -> None:
        self._ended: dict[tuple[str, int], tuple[int | None, str, str]] = {}

    async def of(
        self, store: Store, recovery: Recovery, topology: Topology, name: ShortNames
    ) -> RecoveryLine:
        """Return the list entry for a recovery. Raise StoreError if the store cannot be read."""
        # The old master's return adds a step, which can change the loss.
        version = recovery.uid, len(await store.journal.steps(recovery.uid))
        known = self._ended.get(version)
        if known is None:
            timeline = await load_timeline(store, recovery, name)
            known = timeline.no_writes_ms, timeline.lost, timeline.failed_at
            if not recovery.is_running:
                self._ended[version] = known
                if len(self._ended) > _CACHE_SIZE:
                    del self._ended[next(iter(self._ended))]
        sequel = await load_aftermath(store, recovery, topology, name)
        state, tone = recovery_state(recovery, sequel)
        entry = recovery.analysis_entry
        return RecoveryLine(
            uid=recovery.uid,
            started_at=recovery.recovery_start_timestamp,
            cluster_name=entry.cluster_name,
            cluster_alias=entry.cluster_alias,
            cluster_id=entry.cluster_id,
            state=state,
            tone=tone,
            sentence=f"{summarize_recovery(recovery, name)} {sequel}".strip(),
            is_planned=is_planned(recovery),
            no_writes_ms=known[0],
            lost=known[1],
            failed_at=known[2],
            is_over=is_outage_over(recovery, sequel),
            acknowledgement=acknowledgement_of(recovery),
        )
