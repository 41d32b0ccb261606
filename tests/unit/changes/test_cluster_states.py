"""The states of a cluster: every sequence that the table allows, interrupted at every point."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from services.changes.cluster_states import TRANSITIONS, ClusterStates, Hold, State, cluster_state_key
from services.model.keys import InstanceKey
from services.model.topology.tree import Cluster

CLUSTER = "c"
ENTRY_STATES = frozenset(TRANSITIONS[State.WATCHED])


def sequences(state: State = State.WATCHED, before: tuple[State, ...] = ()) -> Iterator[tuple[State, ...]]:
    """Yield every path from WATCHED through the table that repeats no state, including each prefix."""
    path = (*before, state)
    yield path
    for following in TRANSITIONS[state]:
        if following not in path:
            yield from sequences(following, path)


def replay(path: tuple[State, ...]) -> tuple[ClusterStates, Hold | None]:
    states, hold = ClusterStates(), None
    for state in path[1:]:
        if state in ENTRY_STATES:
            assert states.may_enter(CLUSTER, state)
            hold = states.enter(CLUSTER, state)
        else:
            assert hold is not None
            hold.move_to(state)
    return states, hold


SEQUENCES = tuple(sequences())


def test_the_table_reaches_every_state() -> None:
    assert set(TRANSITIONS) == set(State) == {path[-1] for path in SEQUENCES}


@pytest.mark.parametrize("path", SEQUENCES, ids=lambda path: "-".join(state.name for state in path))
def test_ending_an_activity_in_any_state_frees_the_cluster(
    path: tuple[State, ...],
) -> None:
    states, hold = replay(path)
    assert states.of(CLUSTER) is path[-1]
    if hold is not None:
        hold.end()
        hold.end()
    assert states.of(CLUSTER) is State.WATCHED
    assert states.recovering() == frozenset()
    for state in ENTRY_STATES:
        assert states.may_enter(CLUSTER, state)


@pytest.mark.parametrize("path", SEQUENCES, ids=lambda path: "-".join(state.name for state in path))
def test_an_unlisted_transition_is_refused_and_changes_nothing(path: tuple[State, ...]) -> None:
    states, hold = replay(path)
    for state in State:
        if state not in TRANSITIONS[path[-1]] or state not in ENTRY_STATES:
            assert not states.may_enter(CLUSTER, state)
            with pytest.raises(AssertionError):
                states.enter(CLUSTER, state)
        if hold is not None and (state not in TRANSITIONS[path[-1]] or state in ENTRY_STATES):
            with pytest.raises(AssertionError):
                hold.move_to(state)
        assert states.of(CLUSTER) is path[-1]


def test_a_recovery_changes_servers_only_after_confirming_and_preparing() -> None:
    for path in SEQUENCES:
        if State.CHANGING in path:
            assert path[path.index(State.CHANGING) - 2 :][:2] == (State.CONFIRMING, State.PREPARING)


def test_only_activities_without_a_journal_can_be_preempted() -> None:
    yielding = {state for state in State if ENTRY_STATES & set(TRANSITIONS[state])}
    assert yielding == {State.WATCHED, State.HELD_DOWN, State.RESTORING_WITNESS, State.UNBLOCKING}


def test_a_preempted_hold_can_no_longer_change_the_clusters_state() -> None:
    states = ClusterStates()
    restoring = states.enter(CLUSTER, State.RESTORING_WITNESS)
    recovery = states.enter(CLUSTER, State.CONFIRMING)
    restoring.end()
    assert states.of(CLUSTER) is State.CONFIRMING
    with pytest.raises(AssertionError):
        restoring.move_to(State.WATCHED)
    recovery.move_to(State.PREPARING)
    assert states.recovering() == {CLUSTER}
    assert states.of("another") is State.WATCHED


def test_a_cluster_without_an_id_is_keyed_by_its_master() -> None:
    master = InstanceKey("db1", 3306)
    cluster = Cluster(id="", name="a", master_key=master, alias="", domain="", instance_keys=(master,))
    assert cluster_state_key(cluster) == "db1:3306"
    assert cluster_state_key(replace(cluster, id="7f")) == "7f"
