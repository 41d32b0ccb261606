"""Polls a cluster again after ``PreFailoverProcesses``, and checks that the failover is still needed.

These hooks can take an hour. They may apply transactions that were only in the dead master's binary logs, or
register the candidate to promote. All inputs to the choice of candidate are therefore read afterwards.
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

_READ_SECONDS = 5.0
_PAUSE_SECONDS = 0.2


async def view_after_hooks(
    context: RecoveryContext, view: ClusterView, finding: ReplicationAnalysis, *, automatic: bool
) -> ClusterView:
    """Return the refreshed cluster view. Raises ChangeRefusedError if the failover must not continue."""
    after = await _poll_cluster(context.runner.observer, view, finding.analyzed_instance_key)
    if why := _why_abort(context.preconditions, view, after, finding, automatic=automatic):
        raise ChangeRefusedError(f"after PreFailoverProcesses: {why}")
    return replace(view, instances=after.instances, strays=after.strays, findings=after.findings)


async def _poll_cluster(views: FreshViews, view: ClusterView, failed: InstanceKey) -> ClusterView:
    """Return a view with new polls of the reachable replicas. Polling a hung server would cost a second."""
    reachable = tuple(replica.key for replica in view.replicas_of(failed) if replica.is_last_check_valid)
    deadline, keys = time.monotonic() + _READ_SECONDS, cycle((*reachable, failed))
    while True:
        try:
            return await views.fresh_view_of(next(keys), reachable)
        except NodeError as error:
            if time.monotonic() > deadline:
                text = f"the cluster could not be read again after PreFailoverProcesses: {error}"
                raise ChangeRefusedError(text) from None
        await asyncio.sleep(_PAUSE_SECONDS)


def _why_abort(
    preconditions: Preconditions,
    before: ClusterView,
    after: ClusterView,
    finding: ReplicationAnalysis,
    *,
    automatic: bool,
) -> str:
    if after.cluster.master_key != before.cluster.master_key:
        return f"{after.cluster.master_key} is now the master of the cluster"
    key = finding.analyzed_instance_key
    reconnected = _reconnected_replicas(before.replicas_of(key), after.replicas_of(key))
    master = after.instance(key)
    if reconnected and not (master is not None and master.is_last_check_valid and master.read_only):
        return f"{key} is reachable again, and these replicas reconnected: {', '.join(map(str, reconnected))}"
    if not automatic:
        return ""
    current = next((entry for entry in after.findings if entry.analyzed_instance_key == key), finding)
    return str(preconditions.excluded(replace(after, cluster=before.cluster), current) or "")


def _reconnected_replicas(before: Iterable[Instance], after: Iterable[Instance]) -> tuple[InstanceKey, ...]:
    """Return the replicas whose IO thread has reconnected. The others may not have noticed a hung master."""
    lost = {peer.key for peer in before if peer.receiver_state is not ThreadState.RUNNING}
    return tuple(
        peer.key for peer in after if peer.key in lost and peer.receiver_state is ThreadState.RUNNING
    )
