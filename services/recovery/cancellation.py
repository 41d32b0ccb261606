"""Cancels a running operation or recovery at an operator's request."""

from __future__ import annotations

from services.changes.cluster_states import State
from services.host.times import add_seconds, utc_now
from services.model.records.recoveries import OPERATION, AnalysisEntry, AuditEntry
from services.model.records.registrations import RecoveriesDisabled
from services.recovery.recovery_change import RecoveryContext

__all__ = ["cancel"]

_SUSPEND_SECONDS = 600.0


async def cancel(context: RecoveryContext, uid: str, by: str) -> bool:
    """Cancel an operation before its next step, or a recovery during its ``PreFailoverProcesses``.

    Returns False if there is no such change. Raises StoreError, in which case nothing is cancelled.
    """
    run = context.runner.find_cancellable(uid)
    if run is None:
        return False
    if run.lock.holds[0].state is not State.OPERATING and run.recovery.recovery_type != OPERATION:
        await _suspend_recoveries(context, run.recovery.analysis_entry, by)  # or it would restart immediately
    if run.is_cancellable:
        run.lock.cancelled_by = by or "an operator"
    return True


async def _suspend_recoveries(context: RecoveryContext, failure: AnalysisEntry, by: str) -> None:
    if any(switch.cluster_id in ("", failure.cluster_id) for switch in context.preconditions.recoveries_off):
        return
    now, key, registrations = utc_now(), failure.analyzed_instance_key, context.runner.store.registrations
    off = RecoveriesDisabled(
        cluster_id=failure.cluster_id,
        owner=by,
        reason=f"the recovery of {key} was cancelled",
        begins_at=now,
        ends_at=add_seconds(now, _SUSPEND_SECONDS),
    )
    message = f"automatic recoveries of cluster {failure.cluster_name} are disabled{off.details}"
    await registrations.disable_recoveries(
        off, AuditEntry(at=now, type="disable-recoveries", instance=key, message=message)
    )
    context.runner.observer.event("disable-recoveries", message, key, failure.cluster_name)
    await context.preconditions.synchronise(registrations)
