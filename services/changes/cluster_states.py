"""Tracks the current activity of each cluster in a state machine. A cluster has one activity at a time.

An activity starts by calling ``enter``, which returns a ``Hold``. It uses the hold to advance through its
states and to end, which returns the cluster to WATCHED. ``TRANSITIONS`` lists every allowed transition with
its cause. Any other transition fails an assertion and has no effect. These invariants therefore survive any
interruption:

1. A cluster has at most one hold, and only that hold can advance its state.
2. A recovery is registered in the store before it changes a server: only PREPARING leads to CHANGING.
3. An activity can be preempted only where the table allows it (HELD_DOWN, RESTORING_WITNESS, UNBLOCKING).
   Preemption ends its hold, so ending the hold again has no effect.
4. Every state has a direct transition to WATCHED. A recovery that is interrupted in CHANGING stays open in
   the store's journal, which outlives this process, and is later continued in RESUMING.

Conditions that only delay a recovery (a downtime, a block, the backoff after a failed attempt, disagreement
among raft members) are not states. ``preconditions`` and ``member_views`` evaluate them for each new view.

A cluster is identified by its id, or by its master's address until it has an id.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from enum import Enum

from services.model.topology.tree import Cluster


class State(Enum):
    WATCHED = "watched"
    HELD_DOWN = "held down"
    IDENTIFYING = "identifying"
    CHECKING_BY_WITNESS = "checking by witness"
    RESTORING_WITNESS = "restoring witness"
    UNBLOCKING = "unblocking"
    OPERATING = "operating"
    REPAIRING = "repairing"
    CONFIRMING = "confirming"
    PREPARING = "preparing"
    CHANGING = "changing"
    RESUMING = "resuming"


_RECOVERING = frozenset({State.CONFIRMING, State.PREPARING, State.CHANGING, State.RESUMING})

_RECOVERIES = {
    State.CONFIRMING: "the master is dead, or a recovery was requested: raft members and store must agree",
    State.RESUMING: "the store has an unfinished recovery, which must be completed or rolled back",
}
_INITIAL_STATES = {
    State.IDENTIFYING: "the master was down at the first poll, so the store assigns the cluster an id",
    State.CHECKING_BY_WITNESS: "the master is unreachable, so a replica's IO thread is restarted to test it",
    State.RESTORING_WITNESS: "an interrupted test left a replica's IO thread modified, so it is restored",
    State.UNBLOCKING: "commits wait, so replicas are reconnected; or the limits raised for that are restored",
    State.OPERATING: "an operator requested a topology change, which a failover can preempt",
    State.REPAIRING: "a failure needs a repair without a promotion, which a failover can preempt",
    **_RECOVERIES,
}

TRANSITIONS: Mapping[State, Mapping[State, str]] = {
    State.WATCHED: {
        State.HELD_DOWN: "a failure must persist or be confirmed, so another poll is scheduled",
        **_INITIAL_STATES,
    },
    State.HELD_DOWN: {State.WATCHED: "the scheduled poll is due", **_INITIAL_STATES},
    State.IDENTIFYING: {State.WATCHED: "the cluster was assigned an id, or the assignment failed"},
    State.CHECKING_BY_WITNESS: {State.WATCHED: "the witness test has finished"},
    State.RESTORING_WITNESS: {
        State.WATCHED: "the IO thread was restored, or the replica is unreachable",
        # These activities need not wait: their session on the replica kills the restoring session.
        State.CHECKING_BY_WITNESS: _INITIAL_STATES[State.CHECKING_BY_WITNESS],
        **_RECOVERIES,
    },
    State.UNBLOCKING: {
        State.WATCHED: "the attempt has finished",
        State.CHECKING_BY_WITNESS: _INITIAL_STATES[State.CHECKING_BY_WITNESS],
        **_RECOVERIES,
    },
    State.OPERATING: {State.WATCHED: "the operation has finished, and any pending recovery is evaluated"},
    State.REPAIRING: {State.WATCHED: "the repair has finished, and any pending failover is evaluated"},
    State.CONFIRMING: {
        State.PREPARING: "the store has registered the recovery",
        State.WATCHED: "the raft members or the store refused the recovery, and no server was changed",
    },
    State.PREPARING: {
        State.CHANGING: "the first intent is written to the journal",
        State.WATCHED: "the recovery was vetoed or interrupted before it changed a server",
    },
    State.CHANGING: {State.WATCHED: "the recovery completed, was rolled back, or was left unfinished"},
    State.RESUMING: {State.WATCHED: "the recovery completed, was rolled back, or was interrupted again"},
}
"""Maps each state to its next states and their causes. The states that follow WATCHED start an activity."""


def cluster_state_key(cluster: Cluster) -> str:
    """Return the key under which a cluster's state is tracked: its id, or else its master's address."""
    return cluster.id or str(cluster.master_key)


class Hold:
    """The handle of one activity on a cluster, valid from ``ClusterStates.enter`` until ``end``."""

    def __init__(self, states: ClusterStates, cluster: str, state: State) -> None:
        self._states = states
        self.cluster = cluster
        self.state = state
        self.on_preempted: Callable[[], object] = lambda: None

    def move_to(self, state: State) -> None:
        assert self._states.hold_of(self.cluster) is self, f"{self.cluster}: {self.state.value} has ended"
        assert state not in TRANSITIONS[State.WATCHED], f"{state.value} can only start a new activity"
        _check_transition(self.cluster, self.state, state)
        self.state = state

    def end(self) -> None:
        """Return the cluster to WATCHED, unless this activity has already ended."""
        self._states.end(self)


class ClusterStates:
    def __init__(self) -> None:
        self._holds: dict[str, Hold] = {}

    def hold_of(self, cluster: str) -> Hold | None:
        return self._holds.get(cluster)

    def of(self, cluster: str) -> State:
        hold = self._holds.get(cluster)
        return State.WATCHED if hold is None else hold.state

    def recovering(self) -> frozenset[str]:
        return frozenset(cluster for cluster, hold in self._holds.items() if hold.state in _RECOVERING)

    def may_enter(self, cluster: str, state: State) -> bool:
        """Return whether an activity can start in ``state`` on the cluster."""
        return state in TRANSITIONS[State.WATCHED] and state in TRANSITIONS[self.of(cluster)]

    def enter(self, cluster: str, state: State) -> Hold:
        """Start an activity. This ends the hold of any activity that it preempts."""
        assert state in TRANSITIONS[State.WATCHED], f"an activity cannot start in state {state.value}"
        _check_transition(cluster, self.of(cluster), state)
        if (preempted := self._holds.get(cluster)) is not None:
            preempted.on_preempted()
        hold = self._holds[cluster] = Hold(self, cluster, state)
        return hold

    def end(self, hold: Hold) -> None:
        if self._holds.get(hold.cluster) is hold:
            _check_transition(hold.cluster, hold.state, State.WATCHED)
            del self._holds[hold.cluster]


def _check_transition(cluster: str, state: State, target: State) -> None:
    assert target in TRANSITIONS[state], f"{cluster}: invalid transition from {state.value} to {target.value}"
