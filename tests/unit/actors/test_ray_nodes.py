"""How probes are distributed among Ray nodes."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from actors.ray_nodes import RayNode, least_loaded_node, probes_to_move
from actors.topology import probe_hosts
from actors.topology.probe_hosts import ProbeHosts

HEAD = RayNode("10.0.0.1", "h", is_head=True)
WORKERS = [RayNode(f"10.0.0.{number}", f"w{number}") for number in range(2, 6)]


def test_a_worker_is_preferred_to_an_equally_loaded_head() -> None:
    assert least_loaded_node([HEAD, WORKERS[0]], {}) == WORKERS[0]
    assert least_loaded_node([HEAD, WORKERS[0]], {"a": "w2"}) == HEAD
    assert least_loaded_node([HEAD, WORKERS[0]], {"a": "gone"}) == WORKERS[0]
    assert least_loaded_node([], {}) is None


def test_a_new_worker_takes_over_some_probes() -> None:
    placed = {f"probe:{number}": "h" for number in range(6)}
    assert len(probes_to_move([HEAD, WORKERS[0]], placed, 99)) == 3
    assert len(probes_to_move([HEAD, WORKERS[0]], placed, 2)) == 2


def test_evenly_spread_probes_are_not_moved() -> None:
    placed = {"a": "h", "b": "w2", "c": "h"}
    assert probes_to_move([HEAD, WORKERS[0]], placed, 99) == ()
    assert probes_to_move([], {}, 99) == ()


def test_probes_on_unknown_nodes_are_not_moved() -> None:
    assert probes_to_move([HEAD, WORKERS[0]], {"a": "gone", "b": "gone", "c": "gone"}, 99) == ()


@given(
    st.lists(st.sampled_from(["h", "w2", "w3", "w4", "w5", "gone"]), max_size=40),
    st.integers(1, 5),
    st.integers(1, 5),
)
def test_repeated_rebalancing_spreads_probes_evenly(places: list[str], nodes: int, at_once: int) -> None:
    """Like `ProbeSet`, the test moves a few probes at a time, each to the least loaded node."""
    alive = [HEAD, *WORKERS][:nodes]
    ids = {node.id for node in alive}
    placed = {f"probe:{number}": place for number, place in enumerate(places) if place in ids}
    rounds = 0
    while moved := probes_to_move(alive, placed, at_once):
        assert len(moved) <= at_once
        for name in moved:
            del placed[name]
            node = least_loaded_node(alive, placed)
            assert node is not None
            placed[name] = node.id
        rounds += 1
        assert rounds <= 60
    load = Counter({node.id: 0 for node in alive})
    load.update(placed.values())
    assert max(load.values()) - min(load.values()) <= 1


def test_a_ray_node_counts_only_after_it_has_been_up_for_a_while(monkeypatch: pytest.MonkeyPatch) -> None:
    """A node that keeps restarting gets no probes. A lost node's capacity still counts for ten minutes."""
    now = 1000.0
    monkeypatch.setattr(probe_hosts.time, "monotonic", lambda: now)
    probes = ProbeHosts(lambda node: True)
    assert not probes.found((HEAD,))
    for life in range(10):
        now += 2.0
        assert not probes.found((HEAD, RayNode("10.0.0.2", f"life {life}")))
    now += 4.0
    assert not probes.found((HEAD, RayNode("10.0.0.2", "life 9")))
    now += 2.0
    assert probes.found((HEAD, RayNode("10.0.0.2", "life 9")))
    now += 570.0
    assert not probes.found((HEAD,))
    now += 31.0
    assert probes.found((HEAD,))
