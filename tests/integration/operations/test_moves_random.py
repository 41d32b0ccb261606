"""After any random sequence of moves, all servers have the same data and the topology is as planned."""

from __future__ import annotations

import random
from collections.abc import Iterator

import pytest

from services.planning.plan import Plan
from services.planning.relocation.moves import MOVES
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.changes.replica_moves import Moves, running_topology, without_gtid
from tests.support.mysql.writing_client import writing
from tests.support.waiting import wait_until

_WITHOUT_DESTINATION = frozenset(
    {
        "make-local-master", "move-up", "move-up-replicas", "regroup-replicas", "regroup-replicas-gtid",
        "repoint-replicas", "take-master", "take-siblings",
    }
)  # fmt: skip
_NAMES = sorted(MOVES.keys() - {"make-co-master"})  # it would have to be undone by another operation


@pytest.fixture(scope="module", params=["mysql", "mariadb", "position"])
def topology(request: pytest.FixtureRequest) -> Iterator[MySQLTopology]:
    program = request.getfixturevalue("mariadbd" if request.param == "mariadb" else "mysqld")
    if request.param == "position":
        program = without_gtid(program)
    with running_topology(program, TopologySpec(replicas=4)) as topology:
        yield topology


async def _run_random_moves(topology: MySQLTopology, seed: int, count: int) -> None:
    """Run ``count`` operations that change something, while a client writes."""
    moves, rng, done = Moves.fresh(topology), random.Random(seed), list[str]()
    with writing(topology.servers, topology.accounts.application) as client:
        while len(done) < count:
            command = rng.choice(_NAMES)
            servers = rng.sample(sorted(moves.servers), 1 if command in _WITHOUT_DESTINATION else 2)
            command = " ".join([command, *servers])
            plan = await moves.plan(command)
            if not isinstance(plan, Plan) or not plan.steps:
                continue
            done.append(command)
            context = f"seed {seed}: {', '.join(done)}"
            before = moves.tree()
            outcome = await moves.run(plan)
            assert (outcome.error, outcome.failures) == ("", {}), context
            assert moves.tree() == moves.planned(before, plan), context
            moves.assert_sound()
    for server in topology.servers:
        wait_until(lambda server=server: not client.missing_on(server), 20, f"rows on {server}; {context}")


@pytest.mark.long
@pytest.mark.parametrize("seed", [0])
async def test_random_moves_produce_the_planned_topology_and_lose_no_writes(
    topology: MySQLTopology, seed: int
) -> None:
    await _run_random_moves(topology, seed, count=25)
