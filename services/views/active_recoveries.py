"""Finds the active recoveries: those that have not ended, or whose post hooks have not."""

from __future__ import annotations

from collections.abc import Sequence

from services.changes.hooks import HOOK_KINDS
from services.config import Settings, settings_for
from services.host.times import add_seconds, utc_now
from services.model.records.recoveries import Recovery
from services.store.recoveries import RecoveryFilter
from services.store.store import Store


async def active_recoveries(store: Store, settings: Settings, which: RecoveryFilter) -> list[Recovery]:
    """Return them newest first. As in orchestrator, hooks count only while the recovery blocks others."""
    now = utc_now()

    def is_blocking(recovery: Recovery) -> bool:
        entry = recovery.analysis_entry
        period = settings_for(settings, entry.cluster_name, entry.cluster_alias).RecoveryPeriodBlockSeconds
        return not recovery.acknowledged and add_seconds(recovery.recovery_start_timestamp, period) > now

    found = await store.recoveries.running_or(await store.journal.without_outcome(HOOK_KINDS), which, now)
    return [recovery for recovery in found if recovery.is_running or is_blocking(recovery)]


async def post_processing(store: Store, recoveries: Sequence[Recovery]) -> frozenset[str]:
    """Return the uids of those recoveries that have not ended, or whose post hooks have not."""
    with_hooks = await store.journal.without_outcome(HOOK_KINDS, [recovery.uid for recovery in recoveries])
    return with_hooks | {recovery.uid for recovery in recoveries if recovery.is_running}
