"""What is being done about each cluster: one activity at a time, and the one record of it.

Theory of operation. An activity begins when it ``enter``s a state, and gets a ``Hold``. With that it moves on
to its next states, and ends: then the cluster is WATCHED again. ``TRANSITIONS`` lists every move that is
allowed, with its cause. Any other move fails an assertion and changes nothing. So these hold, whatever is
interrupted where:

1. A cluster has at most one hold, and only that hold moves it on.
2. The first change of a recovery comes after its registration in the store: CHANGING is reached through
   PREPARING only.
3. An activity yields to another one only where the table says so (HELD_DOWN, RESTORING_WITNESS). That has
   ended its hold, so ending it again changes nothing.
4. Every state leads back to WATCHED in one move. A recovery that was interrupted while CHANGING is open in
   the store's journal, which outlives this process; it is taken up from there as RESUMING.

What only delays a recovery (a downtime, a block, the pause after a failed attempt, a dispute among the raft
members) is not a state: ``preconditions`` and ``member_views`` evaluate it for each new view of the cluster.

Clusters are identified by their id, or by their master while they have none (``name_of``).
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum

from services.model.topology.tree import Cluster

__all__ = ["TRANSITIONS", "ClusterStates", "Hold", "State", "name_of"]


class State(Enum):
    WATCHED = "watched"
    HELD_DOWN = "held down"
    IDENTIFYING = "identifying"
    CHECKING_BY_WITNESS = "checking by witness"
    RESTORING_WITNESS = "restoring witness"
    OPERATING = "operating"
    REPAIRING = "repairing"
    CONFIRMING = "confirming"
    PREPARING = "preparing"
    CHANGING = "changing"
    RESUMING = "resuming"


_RECOVERING = frozenset({State.CONFIRMING, State.PREPARING, State.CHANGING, State.RESUMING})

_RECOVERIES = {
    State.CONFIRMING: "its master is dead, or an operator requests it: raft members and store have to agree",
    State.RESUMING: "the store has an open recovery: it is completed or rolled back",
}
_BEGINNINGS = {
    State.IDENTIFYING: "its master was down at the first poll: the store gives the cluster an id",
    State.CHECKING_BY_WITNESS: "its master is unreachable: a replica's receiver is restarted to test it",
    State.RESTORING_WITNESS: "an interrupted check left a replica's receiver changed: it is put back",
    State.OPERATING: "an operator requests a change of the topology: a failover ends it early",
    State.REPAIRING: "a failure calls for a change without a promotion: a failover ends it early",
    **_RECOVERIES,
}

TRANSITIONS: Mapping[State, Mapping[State, str]] = {
    State.WATCHED: {
        State.HELD_DOWN: "a failure has to last, or to be confirmed by another poll, which is scheduled",
        **_BEGINNINGS,
    },
    State.HELD_DOWN: {State.WATCHED: "the scheduled poll is due", **_BEGINNINGS},
    State.IDENTIFYING: {State.WATCHED: "the cluster has an id, or cannot get one"},
    State.CHECKING_BY_WITNESS: {State.WATCHED: "the witness has reported"},
    State.RESTORING_WITNESS: {
        State.WATCHED: "the receiver is as it was, or the replica cannot be reached",
        # These do not wait: their session on the replica ends the one that puts it back.
        State.CHECKING_BY_WITNESS: _BEGINNINGS[State.CHECKING_BY_WITNESS],
        **_RECOVERIES,
    },
    State.OPERATING: {State.WATCHED: "the operation has ended; a recovery that became due is considered now"},
    State.REPAIRING: {State.WATCHED: "the repair has ended; a failover that became due is considered now"},
    State.CONFIRMING: {
        State.PREPARING: "the store has registered the recovery",
        State.WATCHED: "refused by the raft members or the store: nothing was done",
    },
    State.PREPARING: {
        State.CHANGING: "the first intent goes to the journal",
        State.WATCHED: "vetoed or interrupted: no server was changed",
    },
    State.CHANGING: {State.WATCHED: "promoted, rolled back, or interrupted with its journal open"},
    State.RESUMING: {State.WATCHED: "completed, rolled back, or interrupted again"},
}
"""From each state the possible next ones, with the cause. Those that can follow WATCHED begin an activity."""


def name_of(cluster: Cluster) -> str:
    """The name under which the states of a cluster are kept."""
    return cluster.id or str(cluster.master_key)


class Hold:
    """One activity on a cluster, from ``ClusterStates.enter`` to ``end``."""

    def __init__(self, states: ClusterStates, cluster: str, state: State) -> None:
        self._states = states
        self.cluster = cluster
        self.state = state

    def move_to(self, state: State) -> None:
        """Go on to the next state of this activity."""
        assert self._states.hold_of(self.cluster) is self, f"{self.cluster}: {self.state.value} has ended"
        assert state not in TRANSITIONS[State.WATCHED], f"{state.value} begins an activity"
        _check(self.cluster, self.state, state)
        self.state = state

    def end(self) -> None:
        """The cluster is WATCHED again, unless this activity has ended before."""
        self._states.end(self)


class ClusterStates:
    """The state of every cluster."""

    def __init__(self) -> None:
        self._holds: dict[str, Hold] = {}

    def hold_of(self, cluster: str) -> Hold | None:
        return self._holds.get(cluster)

    def of(self, cluster: str) -> State:
        hold = self._holds.get(cluster)
        return State.WATCHED if hold is None else hold.state

    def recovering(self) -> frozenset[str]:
        """The clusters of which a recovery is running."""
        return frozenset(cluster for cluster, hold in self._holds.items() if hold.state in _RECOVERING)

    def may_enter(self, cluster: str, state: State) -> bool:
        """Whether the activity that begins with ``state`` may begin now."""
        return state in TRANSITIONS[State.WATCHED] and state in TRANSITIONS[self.of(cluster)]

    def enter(self, cluster: str, state: State) -> Hold:
        """Begin an activity. The one that yields to it, if any, has ended."""
        assert state in TRANSITIONS[State.WATCHED], f"{state.value} does not begin an activity"
        _check(cluster, self.of(cluster), state)
        hold = self._holds[cluster] = Hold(self, cluster, state)
        return hold

    def end(self, hold: Hold) -> None:
        if self._holds.get(hold.cluster) is hold:
            _check(hold.cluster, hold.state, State.WATCHED)
            del self._holds[hold.cluster]


def _check(cluster: str, state: State, following: State) -> None:
    assert following in TRANSITIONS[state], f"{cluster}: {state.value} is never followed by {following.value}"
