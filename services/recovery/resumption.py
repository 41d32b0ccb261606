"""Decides when to resume changes that were interrupted."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial

import structlog

from services.changes.change import ChangeRun, Conclusion, Resume
from services.changes.errors import ChangeRefusedError, ClusterLockedError
from services.model.records.recoveries import MASTER_RECOVERY, JournalEntry, Recovery
from services.mysql.session import LeaderLease
from services.planning.operations.kinds import Driver, names_run_by
from services.recovery.recovery_change import RecoveryContext
from services.store.errors import StoreError

_log = structlog.get_logger(__name__)


class Resumption:
    """Resumes interrupted changes, with a backoff after failures. Runs on the leader's event loop."""

    def __init__(self, context: RecoveryContext, recoveries: Mapping[str, Resume]) -> None:
        """``recoveries`` maps each ``Recovery.type`` of failover or repair to its resume function."""
        self._runner, self._preconditions = context.runner, context.preconditions
        self._resumers = dict(recoveries)

    def register(self, driver: Driver, resume: Resume) -> None:
        """Use ``resume`` for every kind of operation that the driver runs."""
        self._resumers |= dict.fromkeys(names_run_by(driver), resume)

    def resume_if_due(self, recovery: Recovery, lease: LeaderLease) -> None:
        if not self._preconditions.must_wait(_backoff_name(recovery)):
            self._start(recovery, lease)

    async def resume_now(self, cluster_id: str, lease: LeaderLease) -> None:
        """Resume the cluster's interrupted changes immediately, because they block any new change."""
        with suppress(StoreError):  # registering the next change reports the error
            for entry in await self._runner.store.journal.open_recoveries():
                if entry.recovery.analysis_entry.cluster_id == cluster_id:
                    self._start(entry.recovery, lease)

    def _start(self, recovery: Recovery, lease: LeaderLease) -> None:
        with suppress(ClusterLockedError):  # usually the change is still running and holds the lock
            active = self._runner.resume(recovery, self._resumers.get(recovery.type, _unknown_kind), lease)
            active.task.add_done_callback(partial(self._on_done, recovery, lease.term))

    def _on_done(self, recovery: Recovery, term: int, task: asyncio.Task[Recovery]) -> None:
        entry = recovery.analysis_entry
        if task.cancelled():
            return
        if (error := task.exception()) is None:
            self._preconditions.succeeded(_backoff_name(recovery))
            if recovery.term != term or recovery.type != MASTER_RECOVERY:
                self._preconditions.succeeded(entry.cluster_id)  # let a blocked failover start immediately
            return
        self._preconditions.failed(_backoff_name(recovery))
        self._preconditions.failed(entry.cluster_id, str(error))
        _log.warning("could not resume a recovery", cluster=entry.cluster_id, reason=str(error))
        text = f"the recovery of {entry.analyzed_instance_key} cannot continue yet: {error}"
        self._runner.observer.event("blocked", text, entry.analyzed_instance_key, entry.cluster_name)


def _backoff_name(recovery: Recovery) -> str:
    """Return a backoff key distinct from the cluster's, so that refused failovers do not delay resuming."""
    return f"{recovery.analysis_entry.cluster_id} resumption"


async def _unknown_kind(run: ChangeRun, _entries: Sequence[JournalEntry]) -> Conclusion:
    raise ChangeRefusedError(f"this version cannot resume {run.recovery.type}")
