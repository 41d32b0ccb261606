"""The states of a cluster: every sequence that the table allows, interrupted at every point."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from services.changes.cluster_states import TRANSITIONS, ClusterStates, Hold, State, cluster_state_key
from services.model.keys import InstanceKey
from services.model.topology.tree import Cluster

CLUSTER = "c"
BEGINNINGS = frozenset(TRANSITIONS[State.WATCHED])


def sequences(state: State = State.WATCHED, before: tuple[State, ...] = ()) -> Iterator[tuple[State, ...]]:
    """Every way from WATCHED through the table until a state comes again; each prefix is one, too."""
    path = (*before, state)
    yield path
    for following in TRANSITIONS[state]:
        if following not in path:
            yield from sequences(following, path)


def replay(path: tuple[State, ...]) -> tuple[ClusterStates, Hold | None]:
    states, hold = ClusterStates(), None
    for state in path[1:]:
        if state in BEGINNINGS:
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
def test_wherever_an_activity_is_interrupted_the_cluster_is_free_for_every_other(
    path: tuple[State, ...],
) -> None:
    states, hold = replay(path)
    assert states.of(CLUSTER) is path[-1]
    if hold is not None:
        hold.end()
        hold.end()
    assert states.of(CLUSTER) is State.WATCHED
    assert states.recovering() == frozenset()
    for state in BEGINNINGS:
        assert states.may_enter(CLUSTER, state)


@pytest.mark.parametrize("path", SEQUENCES, ids=lambda path: "-".join(state.name for state in path))
def test_what_the_table_does_not_list_is_refused_and_changes_nothing(path: tuple[State, ...]) -> None:
    states, hold = replay(path)
    for state in State:
        if state not in TRANSITIONS[path[-1]] or state not in BEGINNINGS:
            assert not states.may_enter(CLUSTER, state)
            with pytest.raises(AssertionError):
                states.enter(CLUSTER, state)
        if hold is not None and (state not in TRANSITIONS[path[-1]] or state in BEGINNINGS):
            with pytest.raises(AssertionError):
                hold.move_to(state)
        assert states.of(CLUSTER) is path[-1]


def test_a_server_is_changed_by_a_recovery_only_after_its_registration() -> None:
    """Invariant 2."""
    for path in SEQUENCES:
        if State.CHANGING in path:
            assert path[path.index(State.CHANGING) - 2 :][:2] == (State.CONFIRMING, State.PREPARING)


def test_only_a_scheduled_poll_and_the_restoring_of_a_witness_yield() -> None:
    """Invariant 3."""
    yielding = {state for state in State if BEGINNINGS & set(TRANSITIONS[state])}
    assert yielding == {State.WATCHED, State.HELD_DOWN, State.RESTORING_WITNESS}


def test_who_has_yielded_ends_nothing_and_goes_on_with_nothing() -> None:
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


def test_a_cluster_without_an_id_is_known_by_its_master() -> None:
    master = InstanceKey("db1", 3306)
    cluster = Cluster(id="", name="a", master_key=master, alias="", domain="", instance_keys=(master,))
    assert cluster_state_key(cluster) == "db1:3306"
    assert cluster_state_key(replace(cluster, id="7f")) == "7f"
