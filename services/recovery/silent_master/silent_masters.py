"""Holds back the failover of a silent master until `Silence` has found no sign of life for long enough."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import replace

from services.changes.cluster_states import State
from services.changes.cluster_view import ClusterView
from services.changes.reasons import NoRecoveryReason
from services.config import settings_for
from services.host.tasks import TaskSet
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.recovery.silent_master.silence import Silence, SilenceContext

__all__ = ["SilentMasters"]


class SilentMasters:
    """Belongs to the leader's event loop."""

    def __init__(self, context: SilenceContext) -> None:
        self._context = context
        self._silences: dict[str, Silence] = {}  # by cluster id
        self._tasks = TaskSet()

    def consider(self, view: ClusterView, *, may_test: bool) -> None:
        """Start or stop watching the cluster's master. Returns at once."""
        cluster, master = view.cluster, view.instance(view.cluster.master_key)
        if master is None or cluster.is_fragment:
            return
        silence = self._silences.get(cluster.id)
        if silence is not None:
            is_same = master.key == silence.master.key
            if is_same and master.checked_at < silence.master.checked_at:  # views can arrive out of order
                return
            silence.update(view, may_test=may_test)
            has_answered = master.last_check_outcome.is_answer or master.seen_at > silence.master.seen_at
            if is_same and not has_answered and not silence.is_over:
                return
            self._silences.pop(cluster.id).is_over = True
        if may_test and _is_in_doubt(view, master):
            silence = self._silences[cluster.id] = Silence(self._context, view, master)
            self._tasks.start(silence.run())

    def replaced(self, cluster_id: str) -> None:
        """The cluster has a new master. Topology may never report the old one again."""
        if cluster_id in self._silences:
            self._silences.pop(cluster_id).is_over = True

    def why_not(self, view: ClusterView, key: InstanceKey) -> NoRecoveryReason | None:
        """Why this master may not be fenced or replaced yet."""
        master, silence = view.instance(key), self._silences.get(view.cluster.id)
        if master is None or not _is_in_doubt(view, master) or (silence is not None and silence.has_lasted):
            return None
        settings = settings_for(self._context.settings(), view.cluster.name, view.cluster.alias)
        text = (
            f"it has not been silent for {settings.UnresponsiveMasterSeconds} s (UnresponsiveMasterSeconds)"
        )
        return NoRecoveryReason("silent", text, is_news=False)

    def is_connect_unanswered(self, key: InstanceKey) -> bool:
        return any(one.master.key == key and one.is_connect_unanswered for one in self._silences.values())

    async def check_ended(self, cluster_id: str) -> None:
        """Wait until no witness of the cluster is being restarted. The statements' timeouts bound this."""
        while self._context.states.of(cluster_id) is State.CHECKING_BY_WITNESS:  # noqa: ASYNC110
            await asyncio.sleep(0.02)

    def as_they_were(self, replicas: Iterable[Instance]) -> tuple[Instance, ...]:
        """An IO thread that a poll caught in the middle of our restart was not stopped by an operator."""
        restarted = {key for silence in self._silences.values() for key in silence.restarted}
        return tuple(
            replace(one, receiver_state=ThreadState.OTHER)
            if one.key in restarted and one.receiver_state is ThreadState.STOPPED
            else one
            for one in replicas
        )

    async def stop(self) -> None:
        self._tasks.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=2.0)


def _is_in_doubt(view: ClusterView, master: Instance) -> bool:
    """A refused connection is conclusive, unless a replica is still connected: a firewall can refuse too."""
    outcome = master.last_check_outcome
    connected = (
        one.is_last_check_valid and one.receiver_state is ThreadState.RUNNING
        for one in view.replicas_of(master.key)
    )
    return outcome.is_unanswered or (outcome.is_silence and any(connected))
