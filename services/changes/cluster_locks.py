"""Provides the lock that a change holds on its cluster for as long as it runs."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from services.changes.cluster_states import TRANSITIONS, ClusterStates, Hold, State
from services.changes.errors import ClusterLockedError
from services.host.times import utc_now
from services.model.advice import Advice
from services.model.advice_kinds import AdviceKind
from services.model.keys import NO_KEY, InstanceKey


@dataclass(slots=True, eq=False)
class ClusterLock:
    """A lock on one or more clusters. ``what`` describes the holder in messages for operators."""

    holds: Sequence[Hold]
    what: str
    since: str
    failed_master: InstanceKey = NO_KEY
    """The failed master, if a failover is waiting for this lock."""
    cancelled_by: str = ""

    @property
    def yields_to_failover(self) -> bool:
        return self.holds[0].state in (State.OPERATING, State.REPAIRING)

    def stop_reason(self) -> str:
        """Return why the holder must stop before its next step, or "" if it may continue."""
        if self.cancelled_by:
            return f"cancelled by {self.cancelled_by}"
        return "a recovery of the cluster is pending" if self.failed_master != NO_KEY else ""

    def advance(self, state: State) -> None:
        """Move to ``state`` if the transition is allowed. Only a failover has more than one state."""
        if state in TRANSITIONS[self.holds[0].state]:
            self.holds[0].move_to(state)

    def __str__(self) -> str:
        return f"held by {self.what} since {self.since}"


class ClusterLocks:
    """Manages the locks of all clusters. Use it only from the leader's event loop."""

    def __init__(self, states: ClusterStates, poll_again: Callable[[InstanceKey], None]) -> None:
        self._states = states
        self._poll_again = poll_again
        self._locks: dict[str, ClusterLock] = {}

    def acquire(self, cluster_ids: Sequence[str], what: str, state: State) -> ClusterLock:
        """Lock all the clusters, or raise ClusterLockedError without locking any."""
        assert all(cluster_ids), "cannot lock a cluster that has no id"
        for cluster_id in cluster_ids:
            if not self.is_free(cluster_id, state):
                raise ClusterLockedError(self._why_locked(cluster_id))
        lock = ClusterLock([self._states.enter(id_, state) for id_ in cluster_ids], what, utc_now())
        self._locks.update(dict.fromkeys(cluster_ids, lock))
        return lock

    def release(self, lock: ClusterLock) -> None:
        """Release the lock. If a failover is waiting for it, poll the failed master again immediately."""
        for hold in lock.holds:
            if self._locks.get(hold.cluster) is lock:  # or a failover has preempted it
                del self._locks[hold.cluster]
            hold.end()
        if lock.failed_master != NO_KEY:
            self._poll_again(lock.failed_master)

    @contextmanager
    def hold(self, cluster_id: str, what: str) -> Iterator[ClusterLock]:
        """Lock a cluster for a short action that needs no journal. Raises ClusterLockedError."""
        lock = self.acquire([cluster_id], what, State.OPERATING)
        try:
            yield lock
        finally:
            self.release(lock)

    def is_free(self, cluster_id: str, state: State) -> bool:
        """Return whether a change that starts in ``state`` can lock the cluster."""
        return self._states.may_enter(cluster_id, state)

    def preemptible_lock(self, cluster_id: str) -> ClusterLock | None:
        """Return the cluster's lock if an operation or a repair holds it, otherwise None."""
        lock = self._locks.get(cluster_id)
        return lock if lock is not None and lock.yields_to_failover else None

    def preempt(self, cluster_id: str, failed: InstanceKey) -> Advice | None:
        """Ask the lock holder to stop for a failover. Return why the failover must wait, or None."""
        lock = self.preemptible_lock(cluster_id)
        if lock is None:
            return None
        lock.failed_master = failed
        return Advice(str(lock), kind=AdviceKind.HELD)

    def _why_locked(self, cluster_id: str) -> str:
        if lock := self.preemptible_lock(cluster_id):
            return f"the cluster is {lock}"
        if cluster_id in self._states.recovering():
            return "a recovery of the cluster is running"
        if self._states.of(cluster_id) is State.UNBLOCKING:
            return "DurabilityPolicy is reconnecting the cluster's replicas: try again in a few seconds"
        return "a witness is testing the cluster's master: try again in a few seconds"
