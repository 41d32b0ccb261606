"""What happens in a few servers costs as much among many others as among few."""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from services.model.instance import CheckOutcome, Observation
from tests.support.mysql.many_servers import PER_CLUSTER, ManyServers

FEW, MANY = 10, 60
"""Clusters."""


def calls_of(action: Callable[[], object]) -> int:
    """How many functions are called: unlike time, the same in each run."""
    number = 0

    def count(_frame: Any, event: str, _argument: object) -> None:
        nonlocal number
        number += event in ("call", "c_call")

    before = sys.getprofile()
    sys.setprofile(count)
    try:
        action()
    finally:
        sys.setprofile(before)
    return number


def show(world: ManyServers) -> None:
    """As Topology does each second, and sooner after a change."""
    world.now += 1.0
    world.inventory.findings(world.now)
    world.show()


def nothing(world: ManyServers) -> None:
    world.poll(world.keys[:PER_CLUSTER])


def moves(world: ManyServers) -> None:
    world.works(world.keys[:PER_CLUSTER])
    world.poll(world.keys[:PER_CLUSTER])


def a_master_dies(world: ManyServers) -> None:
    dead = Observation(key=world.keys[0], outcome=CheckOutcome.REFUSED, error="refused")
    world.inventory.observe([dead], now=world.now, utc="2026-11-22T20:46:24Z")
    assert world.inventory.findings(world.now).found


def a_replica_becomes_writable(world: ManyServers) -> None:
    key = world.keys[1]
    world.servers[key] = replace(world.servers[key], read_only=not world.servers[key].read_only)
    world.poll([key])


@pytest.mark.parametrize("action", [nothing, moves, a_master_dies, a_replica_becomes_writable])
def test_a_change_costs_the_same_among_many_servers(
    action: Callable[[ManyServers], None],
) -> None:
    def calls(world: ManyServers) -> int:
        show(world)
        return calls_of(lambda: action(world)) + calls_of(lambda: show(world))

    few, many = calls(ManyServers(FEW)), calls(ManyServers(MANY))
    assert many < 1.5 * few, f"{few} calls with {FEW} clusters, {many} with {MANY}"
