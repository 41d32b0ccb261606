"""The faults that a seed produces: rounds of faults that begin together or shortly after one another.

At most one node has a fault at a time; servers and the backend may have one at the same time. A fault names
the role of its target (the leader, the master …), which is resolved when the round begins. Other rounds are
routine operations on the service.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import dataclass

WAYS = ("both", "out", "in")
_NODE_ROLES = ("acting", "acting", "other")


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault, starting ``after`` seconds into the round. ``way``: a cut's direction, or an actor's kind."""

    kind: str
    role: str
    after: float
    hold: float
    way: str = ""


@dataclass(frozen=True, slots=True)
class Round:
    """Either faults, or an ``operation`` during which the master is killed, ``after`` seconds into it."""

    faults: tuple[Fault, ...] = ()
    operation: str = ""
    after: float = 0.0


@dataclass(frozen=True, slots=True)
class Kind:
    """A kind of fault. A round has at most one fault of each ``group``; the seed chooses one of ``ways``."""

    name: str
    group: str
    roles: tuple[str, ...]
    ways: tuple[str, ...] = ("",)
    longest: float = 12.0
    weight: int = 2
    setup: str = ""  # only with "raft", or only with any "shared" store
    cuts: bool = False


_ACTORS = ("leader", "leader", "topology", "gateway", "probe")

KINDS = (
    Kind("node-kill", "node", _NODE_ROLES, weight=3),
    Kind("node-stop", "node", _NODE_ROLES, weight=3),
    Kind("actor-kill", "node", _NODE_ROLES, _ACTORS, weight=4),
    Kind("actor-stop", "node", _NODE_ROLES, _ACTORS, weight=4),
    Kind("cut-node-from-nodes", "node", _NODE_ROLES, WAYS, setup="raft", cuts=True),
    Kind("cut-node-from-servers", "node", _NODE_ROLES, WAYS, cuts=True),
    Kind("cut-node-from-master", "node", _NODE_ROLES, WAYS, cuts=True),
    Kind("cut-node-from-all", "node", _NODE_ROLES, WAYS, cuts=True),
    Kind("store-held", "node", _NODE_ROLES, setup="raft", weight=1),
    Kind("cut-node-from-backend", "node", _NODE_ROLES, WAYS, setup="shared", cuts=True, weight=3),
    Kind("backend-kill", "backend", ("backend",), setup="shared"),
    Kind("backend-pause", "backend", ("backend",), setup="shared"),
    Kind("master-kill", "master", ("master",), weight=6, longest=20.0),
    Kind("master-stop", "master", ("master",)),
    Kind("master-pause", "master", ("master",), weight=3),
    Kind("cut-master-from-all", "master", ("master",), WAYS, cuts=True, weight=3),
    Kind("cut-master-from-replicas", "master", ("master",), WAYS, cuts=True),
    Kind("cut-master-from-nodes", "master", ("master",), WAYS, cuts=True),
    Kind("replica-kill", "replica", ("replica",), longest=8.0),
    Kind("replica-pause", "replica", ("replica",), longest=6.0),
    Kind("cut-replica-from-all", "replica", ("replica",), WAYS, cuts=True, longest=6.0),
)

OPERATIONS = {
    "raft": {
        "add-and-remove": 15, "replace": 15, "replace-dead": 12, "yield": 1, "rotate-secret": 0.5,
        "rotate-certificates": 0.5, "back-up": 2, "restore": 15, "recover": 10,
    },
    "shared": {"back-up": 2, "restore": 20},
}  # fmt: skip
"""The operations for each kind of setup, with their approximate duration in seconds."""
STAGES = ("detection", "1", "2", "3", "4", "5")
"""The leader is paused when it begins a recovery, or after this many steps on the servers."""
_UPGRADE_SECONDS = 10
_SHORTEST = 1.0
_GROUPS: tuple[tuple[tuple[str, ...], int], ...] = (
    (("node",), 3),
    (("master",), 3),
    (("node", "master"), 6),
    (("replica", "node"), 1),
    (("replica", "master"), 1),
    (("backend",), 2),
    (("backend", "master"), 2),
    (("node", "backend", "master"), 1),
    (("node", "replica", "master"), 1),
)
"""The groups that have faults in the same round, and the weight of each combination."""


def rounds(seed: int, setup: str, *, can_cut: bool, upgrades: bool = False) -> Iterator[Round]:
    """Yield rounds endlessly, the same for the same arguments. With ``upgrades``, begin with upgrade rounds.

    Random faults alternate with operations and paused leaders. Each operation and each stage of a pause
    occurs before any is repeated.
    """
    rng = random.Random(f"{seed} {setup} {can_cut}")
    family = "raft" if setup == "raft" else "shared"
    # A round must end healthy, and raft members of 0.6.0 cannot connect to later ones.
    for name in (
        ("upgrade" if family == "raft" else "upgrade-two", "roll-back", "upgrade") if upgrades else ()
    ):
        yield Round(operation=name, after=round(rng.uniform(0, _UPGRADE_SECONDS), 2))
    faults = _random_faults(rng, family, can_cut=can_cut)
    while True:
        planned = [
            Round(operation=name, after=round(rng.uniform(0, seconds), 2))
            for name, seconds in OPERATIONS[family].items()
        ]
        kill = Fault("master-kill", "master", 0.5, _SHORTEST)
        planned += [Round((Fault("leader-pause", "acting", 0, _SHORTEST, stage), kill)) for stage in STAGES]
        for planned_round in rng.sample(planned, len(planned)):
            yield planned_round
            yield next(faults)


def _random_faults(rng: random.Random, family: str, *, can_cut: bool) -> Iterator[Round]:
    kinds = [kind for kind in KINDS if kind.setup in ("", family) and (can_cut or not kind.cuts)]
    groups = {kind.group for kind in kinds}
    together = [(combination, weight) for combination, weight in _GROUPS if groups.issuperset(combination)]
    while True:
        (chosen,) = rng.choices(
            [combination for combination, _ in together], [weight for _, weight in together]
        )
        yield Round(tuple(_fault(rng, [kind for kind in kinds if kind.group == group]) for group in chosen))


def _fault(rng: random.Random, kinds: list[Kind]) -> Fault:
    (kind,) = rng.choices(kinds, [kind.weight for kind in kinds])
    return Fault(
        kind=kind.name,
        role=rng.choice(kind.roles),
        after=round(rng.choice([0.0, rng.uniform(0, 0.6), rng.uniform(0, 3)]), 3),
        hold=round(rng.uniform(_SHORTEST, kind.longest), 2),
        way=rng.choice(kind.ways),
    )
