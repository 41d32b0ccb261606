"""Reads a cluster again after ``PreFailoverProcesses``, and checks that its failover is still due.

Such a hook may take an hour. It may apply transactions that only the binary logs of the dead master had, and
register the server that is to be promoted. So everything that the choice depends on is read after it.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable
from dataclasses import replace
from itertools import cycle

from services.analysis import ReplicationAnalysis
from services.changes.cluster_view import ClusterView, FreshViews
from services.changes.errors import ChangeRefusedError
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.request_errors import NodeError
from services.recovery.preconditions import Preconditions
from services.recovery.recovery_change import RecoveryContext

__all__ = ["view_after_hooks"]

_READ_SECONDS = 5.0
_PAUSE_SECONDS = 0.2


async def view_after_hooks(
    context: RecoveryContext, view: ClusterView, finding: ReplicationAnalysis, *, automatic: bool
) -> ClusterView:
    """Raises ChangeRefusedError if the failover must not go on."""
    after = await _read_again(context.runner.observer, view, finding.analyzed_instance_key)
    if why := _why_not_any_more(context.preconditions, view, after, finding, automatic=automatic):
        raise ChangeRefusedError(f"after PreFailoverProcesses: {why}")
    return replace(view, instances=after.instances, strays=after.strays, findings=after.findings)


async def _read_again(views: FreshViews, view: ClusterView, failed: InstanceKey) -> ClusterView:
    """With new polls of the replicas that answer; one of a server that hangs would cost a second."""
    answering = tuple(one.key for one in view.replicas_of(failed) if one.is_last_check_valid)
    deadline, keys = time.monotonic() + _READ_SECONDS, cycle((*answering, failed))
    while True:
        try:
            return await views.fresh_view_of(next(keys), answering)
        except NodeError as error:
            if time.monotonic() > deadline:
                text = f"the cluster could not be read again after PreFailoverProcesses: {error}"
                raise ChangeRefusedError(text) from None
        await asyncio.sleep(_PAUSE_SECONDS)


def _why_not_any_more(
    preconditions: Preconditions,
    before: ClusterView,
    after: ClusterView,
    finding: ReplicationAnalysis,
    *,
    automatic: bool,
) -> str:
    if after.cluster.master_key != before.cluster.master_key:
        return f"{after.cluster.master_key} is the master of the cluster now"
    key = finding.analyzed_instance_key
    again = _connected_again(before.replicas_of(key), after.replicas_of(key))
    master = after.instance(key)
    if again and not (master is not None and master.is_last_check_valid and master.read_only):
        return f"{key} is back: {', '.join(map(str, again))} replicate from it again"
    if not automatic:
        return ""
    now = next((one for one in after.findings if one.analyzed_instance_key == key), finding)
    return str(preconditions.excluded(replace(after, cluster=before.cluster), now) or "")


def _connected_again(before: Iterable[Instance], after: Iterable[Instance]) -> tuple[InstanceKey, ...]:
    """Receivers that had lost their connection. (Others may still believe in a master that hangs.)"""
    lost = {one.key for one in before if one.receiver_state is not ThreadState.RUNNING}
    return tuple(one.key for one in after if one.key in lost and one.receiver_state is ThreadState.RUNNING)
