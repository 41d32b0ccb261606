"""Finds the failovers and takeovers that take longer than a switch should, and what they wait for."""

from __future__ import annotations

from collections.abc import Iterable

from services.analysis.planned_work import SlowSwitch
from services.changes.wait_reports import WAIT_KIND
from services.host.times import add_seconds
from services.model.records.recoveries import NOT_MASTER_RECOVERY, OPERATION, Recovery
from services.planning.operations.kinds import kind_of
from services.store.store import Store

_SWITCH_SECONDS = 3


def is_switch(run: Recovery) -> bool:
    return run.is_running and run.recovery_type not in (OPERATION, NOT_MASTER_RECOVERY)


async def read_slow_switches(store: Store, runs: Iterable[Recovery], now: str) -> dict[str, SlowSwitch]:
    """Return them by their UIDs. Raises StoreError."""
    slow = {}
    for run in filter(is_switch, runs):
        if add_seconds(run.recovery_start_timestamp, _SWITCH_SECONDS) >= now:
            continue
        wait, is_takeover = await store.journal.last_entry(run.uid, WAIT_KIND), kind_of(run.type).is_takeover
        what = wait.detail if wait is not None else ""
        if not is_takeover:
            slow[run.uid] = SlowSwitch(run.uid, "failover", what, run.analysis_entry.analyzed_instance_key)
        elif what:  # the master takes writes while a takeover is being prepared
            slow[run.uid] = SlowSwitch(run.uid, "takeover", what)
    return slow
