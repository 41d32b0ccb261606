"""Thirty replicas are moved to another source within seconds."""

from __future__ import annotations

import time

import pytest

from services.planning.plan import Plan
from services.sandbox import topology as sandbox
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.changes.replica_moves import Moves, running_topology
from tests.support.hosts.promises import check_speed

_REPLICAS = 30


@pytest.mark.long
async def test_thirty_replicas_of_mariadb_are_relocated_within_three_seconds(
    mariadbd: Mysqld, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sandbox, "_MAX_SERVERS", _REPLICAS + 2)
    with running_topology(mariadbd, TopologySpec(replicas=_REPLICAS + 1)) as topology:
        moves = Moves(topology)
        moves.harness.create_table()
        for command in ("take-siblings a", "relocate-replicas a m"):
            plan = await moves.plan(command)
            assert isinstance(plan, Plan), plan
            assert len(plan.steps) == _REPLICAS
            before, began = moves.tree(), time.monotonic()
            outcome = await moves.run(plan)
            took = time.monotonic() - began
            assert (outcome.error, outcome.failures) == ("", {})
            moves.assert_sound(moves.planned(before, plan))
            print(f"{command}: {took:.2f} s")
            check_speed(took, 3.0)
