"""Counts finished recoveries. They are read from the store, so those run by other nodes are included."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from services.changes.journal.explanation import StoredExplanation, read_explanation
from services.changes.journal.note_facts import facts_from_journal
from services.changes.journal.recovery_record import StepRun
from services.host.times import seconds_between, utc_now
from services.monitoring.measuring.totals import FAILED, SUCCEEDED, Totals
from services.node.outage import outage_seconds
from services.planning.operations.kinds import Hooks, kind_of
from services.store.ended_recoveries import EndedRecovery, ended_recoveries
from services.store.errors import StoreError
from services.store.store import Store


def _result_label(is_successful: bool) -> str:
    return SUCCEEDED if is_successful else FAILED


def stage_durations(steps: Iterable[StepRun]) -> Mapping[str, float]:
    """Return the seconds from the start of the first step to the end of the last, for each kind of step."""
    spans: dict[str, tuple[float, float]] = {}
    for run in steps:
        began, ended = spans.get(run.step.kind.value, (run.began, 0.0))
        spans[run.step.kind.value] = min(began, run.began), max(ended, run.began + run.took)
    return {kind: ended - began for kind, (began, ended) in spans.items()}


class RecoveryTotals:
    """Maintains the recovery metrics. Recoveries that ended before its creation are not counted."""

    def __init__(self, store: Store, totals: Totals) -> None:
        self._store = store
        self._totals = totals
        self._since = utc_now()
        self._counted: frozenset[str] = frozenset()
        """The UIDs of the counted recoveries that ended in the second ``_since``."""

    async def update(self) -> None:
        try:
            now = await ended_recoveries(self._store.database, self._since)
            for ended in now.found:
                if ended.uid not in self._counted:
                    await self._add(ended)
                same = self._counted if ended.ended_at == self._since else frozenset()
                self._since, self._counted = ended.ended_at, same | {ended.uid}
        except StoreError:  # reported elsewhere; the next call continues from here
            return
        self._totals.unacknowledged = {
            (kind, _result_label(success)): number
            for (kind, success), number in now.unacknowledged.items()
            if kind_of(kind).hooks is not Hooks.GRACEFUL_TAKEOVER  # whoever asked for it has seen the result
        }

    async def _add(self, ended: EndedRecovery) -> None:
        entries = await self._store.journal.entries(ended.uid)
        try:
            explained = read_explanation(entries)
        except ValueError, KeyError, TypeError:  # written by another version
            explained = StoredExplanation()
        outage = outage_seconds(ended.started_at, explained, facts_from_journal(entries))
        if outage is not None and ended.is_successful:
            self._totals.outage_seconds.add(outage)
        steps = explained.steps
        took = max((run.began + run.took for run in steps), default=0.0)
        self._totals.recovery(
            ended.kind,
            _result_label(ended.is_successful),
            took or seconds_between(ended.started_at, ended.ended_at),
            stage_durations(steps),
        )
