"""Delays the failover of an unresponsive master until it has shown no sign of life for long enough."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import replace

from services.changes.cluster_states import State
from services.changes.cluster_view import ClusterView
from services.config import settings_for
from services.host.tasks import TaskSet
from services.model.advice import Advice
from services.model.advice_kinds import AdviceKind
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.mysql.protocol.last_addresses import remember_server
from services.recovery.silent_master.silence import SilenceContext, SilentMasterWatch

_WAS_ALIVE = Advice(
    "it was reachable a moment ago, so its replicas will test it again first",
    is_news=False,
    kind=AdviceKind.SILENT,
)


class SilentMasters:
    """Watches the unresponsive master of each cluster. Runs on the leader's event loop."""

    def __init__(self, context: SilenceContext) -> None:
        self._context = context
        self._silences: dict[str, SilentMasterWatch] = {}  # by cluster id
        self._tasks = TaskSet()

    def watch_if_silent(self, view: ClusterView, *, may_test: bool) -> None:
        """Start or stop watching the cluster's master in the background."""
        cluster, master = view.cluster, view.instance(view.cluster.master_key)
        if master is None or cluster.is_fragment:
            return
        remember_server(master)
        silence = self._silences.get(cluster.id)
        if silence is not None:
            is_same = master.key == silence.master.key
            if is_same and master.checked_at < silence.master.checked_at:  # views can arrive out of order
                return
            silence.update(view, may_test=may_test)
            has_answered = master.last_check_outcome.has_replied or master.seen_at > silence.master.seen_at
            if is_same and not has_answered and not silence.is_over:
                return
            self._silences.pop(cluster.id).is_over = True
        if may_test and _needs_proof(view, master):
            silence = self._silences[cluster.id] = SilentMasterWatch(self._context, view, master)
            self._tasks.start(silence.run())

    def replaced(self, cluster_id: str) -> None:
        """Stop watching a master that has been replaced, because Topology may never report it again."""
        if cluster_id in self._silences:
            self._silences.pop(cluster_id).is_over = True

    def why_not(self, view: ClusterView, key: InstanceKey) -> Advice | None:
        master, silence = view.instance(key), self._silences.get(view.cluster.id)
        if (
            master is None
            or not _needs_proof(view, master)
            or (silence is not None and silence.is_past_deadline)
        ):
            return None
        settings = settings_for(self._context.settings(), view.cluster.name, view.cluster.alias)
        text = f"UnresponsiveMasterSeconds ({settings.UnresponsiveMasterSeconds} s) has not elapsed yet"
        return Advice(text, is_news=False, kind=AdviceKind.SILENT)

    def why_test_first(self, view: ClusterView, key: InstanceKey) -> Advice | None:
        """Return why a witness test must precede the failover. It cannot start while an operation runs."""
        master, silence = view.instance(key), self._silences.get(view.cluster.id)
        is_due = silence is not None and silence.awaits_witness_test
        return _WAS_ALIVE if is_due and master is not None and _needs_proof(view, master) else None

    def is_connect_unanswered(self, key: InstanceKey) -> bool:
        return any(
            watch.master.key == key and watch.is_connect_unanswered for watch in self._silences.values()
        )

    def is_testing(self, cluster_id: str) -> bool:
        return self._context.states.of(cluster_id) is State.CHECKING_BY_WITNESS

    async def wait_for_witness_test(self, cluster_id: str) -> None:
        """Wait until no witness in the cluster is being restarted. Statement timeouts bound the wait."""
        while self.is_testing(cluster_id):  # noqa: ASYNC110
            await asyncio.sleep(0.02)

    def without_witness_restarts(self, replicas: Iterable[Instance]) -> tuple[Instance, ...]:
        """Return the replicas, correcting IO threads that appear stopped only due to our own restart."""
        restarted = {key for silence in self._silences.values() for key in silence.restarted}
        return tuple(
            replace(replica, receiver_state=ThreadState.OTHER)
            if (replica.key in restarted or replica.key in self._context.witnesses.restarts)
            and replica.receiver_state is ThreadState.STOPPED
            else replica
            for replica in replicas
        )

    async def stop(self) -> None:
        self._tasks.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=2.0)


def _needs_proof(view: ClusterView, master: Instance) -> bool:
    """Return whether the master timed out, or refused connections while a replica is still connected to it.
    Neither proves a failure, because a firewall can refuse connections too."""
    outcome = master.last_check_outcome
    connected = (replica.is_receiving for replica in view.replicas_of(master.key))
    return outcome.is_timeout or (outcome.is_connection_failure and any(connected))
