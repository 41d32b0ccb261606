"""What comes before the first change of a master's recovery: ``PreFailoverProcesses``, and a new look.

Such a hook may take an hour. It may apply transactions that only the binary logs of the dead master had, and
register the server that is to be promoted. So everything that the choice depends on is read after it.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable
from dataclasses import replace
from itertools import cycle

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.execution.environment import Environment
from services.lifecycle.cluster_view import ClusterView, FreshViews
from services.lifecycle.hook_stops import Cancellations
from services.lifecycle.hooks import HooksOfRecovery
from services.recovery.preconditions import Preconditions
from services.requests.errors import NodeError
from services.topology.instance import Instance, ThreadState
from services.topology.keys import InstanceKey
from services.topology.records import Recovery

__all__ = ["PreFailover", "VetoedError"]

_READ_SECONDS = 5.0
_PAUSE_SECONDS = 0.2


class VetoedError(Exception):
    """The recovery ends here, before it changed anything; the text says why."""


class PreFailover:
    """Belongs to the leader's event loop."""

    def __init__(self, views: FreshViews, preconditions: Preconditions, cancellations: Cancellations) -> None:
        self._views = views
        self._preconditions = preconditions
        self._cancellations = cancellations

    async def run(
        self,
        recovery: Recovery,
        view: ClusterView,
        finding: ReplicationAnalysis,
        hooks: HooksOfRecovery,
        env: Environment,
        *,
        automatic: bool,
    ) -> ClusterView:
        """Returns the cluster as it is after the hooks, or ``view`` if there are none. Raises VetoedError."""
        if not hooks.runs_before_failover:
            return view
        key, is_alive = finding.analyzed_instance_key, finding.recovery is RecoveryKind.LIVING_MASTER
        ends = f"`orchestray -c cancel-operation --uid {recovery.uid}` ends them and the recovery"
        with (
            env.waits.for_(f"PreFailoverProcesses; {ends}"),
            self._cancellations.allowed(recovery) as cancelled,
        ):
            vetoed = await hooks.before_failover(key, is_dead=not is_alive, stop_reason=cancelled)
        if vetoed:
            raise VetoedError(vetoed)
        after = await self._read_again(view, key)
        why = self._why_not_any_more(view, after, finding, automatic=automatic)
        if why:
            raise VetoedError(f"after PreFailoverProcesses: {why}")
        return replace(view, instances=after.instances, findings=after.findings)

    async def _read_again(self, view: ClusterView, failed: InstanceKey) -> ClusterView:
        """With new polls of the replicas that answer; one of a server that hangs would cost a second."""
        answering = tuple(one.key for one in view.replicas_of(failed) if one.is_last_check_valid)
        deadline, keys = time.monotonic() + _READ_SECONDS, cycle((*answering, failed))
        while True:
            try:
                return await self._views.fresh_view_of(next(keys), answering)
            except NodeError as error:
                if time.monotonic() > deadline:
                    text = f"the cluster could not be read again after PreFailoverProcesses: {error}"
                    raise VetoedError(text) from None
            await asyncio.sleep(_PAUSE_SECONDS)

    def _why_not_any_more(
        self, before: ClusterView, after: ClusterView, finding: ReplicationAnalysis, *, automatic: bool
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
        return str(self._preconditions.excluded(replace(after, cluster=before.cluster), now) or "")


def _connected_again(before: Iterable[Instance], after: Iterable[Instance]) -> tuple[InstanceKey, ...]:
    """Receivers that had lost their connection. (Others may still believe in a master that hangs.)"""
    lost = {one.key for one in before if one.receiver_state is not ThreadState.RUNNING}
    return tuple(one.key for one in after if one.key in lost and one.receiver_state is ThreadState.RUNNING)
