"""Finds the external channels of a master that failed before any poll could show them."""

from __future__ import annotations

from dataclasses import replace

from services.changes.journal.plans import read_plans
from services.host.times import seconds_between, utc_now
from services.model.instance import Instance
from services.planning.step_kinds import StepKind
from services.planning.step_options import ExternalOptions
from services.store.recoveries import RecoveryFilter
from services.store.store import Store

_ROUNDING_SECONDS = 1
_DETACHING = frozenset({"promote-standby", "reset-replica"})


async def with_inherited_channels(store: Store, cluster_id: str, master: Instance) -> Instance:
    """Add the channels that the master's promotion was to create, unless it has been polled since.

    They are created last, so an earlier poll shows a writable master without them. Raises StoreError.
    """
    if master.external_channels or not master.last_seen_timestamp:
        return master
    recoveries = await store.recoveries.page(RecoveryFilter(cluster_id=cluster_id), now=utc_now())
    for recovery in recoveries:
        ended, subject = recovery.recovery_end_timestamp, recovery.analysis_entry.analyzed_instance_key
        if recovery.type in _DETACHING and subject == master.key:
            break
        if not ended or recovery.successor_key != master.key:
            continue
        if seconds_between(ended, master.last_seen_timestamp) > _ROUNDING_SECONDS:
            break
        for journalled in reversed(read_plans(await store.journal.entries(recovery.uid))):
            for step in journalled.plan.steps:
                if step.kind is StepKind.ATTACH_EXTERNAL and step.instance == master.key:
                    return replace(master, external_channels=step.options_as(ExternalOptions).channels)
    return master
