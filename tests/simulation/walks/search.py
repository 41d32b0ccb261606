"""The bounded search: short walks of tiers 1 and 2 on a master with two replicas, each with one fixed timing.

On each of the four recommended setups, it runs every pair of events, every triple of six faults, and a stop
of the leader after every step of each change of semi-sync.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import product

from tests.simulation.walks.frozen import FrozenWalk
from tests.trials.scenario import Fault, Replica, Scenario
from tests.trials.walks.tiers import tier_of_event, with_manual_changes_isolated
from tests.trials.walks.walk import ON_ONE_SERVER, VARIANTS, Kind, Pace, Step, Walk

MAX_STEPS = 60
"""No first event of `_interruptions` makes the leader run this many steps."""
_ORDER = ("a", "b", "m")
_SETUPS = tuple(product(("mysql", "mariadb"), ("lossless.block", "lossless.continue")))
_SAME_AS_ANOTHER = {(Kind.REPLICAS_LOST, "stopped"), (Kind.FAULT, Fault.RESTART.value)}
"""A clean stop is not simulated, and a managed master always restarts read-only."""


def _event(kind: Kind, variant: str | Fault, *, on_master: bool = False) -> Step:
    """Return an event that lasts until the next one has happened, which comes within two seconds."""
    name = variant.value if isinstance(variant, Fault) else variant
    pace = Pace.COPYING if kind is Kind.REBUILD else Pace.SOON
    return Step(kind, name, pace=pace, lasts=1, on_master=on_master, order=_ORDER)


_ALL_EVENTS = [
    _event(kind, variant, on_master=on_master)
    for kind, variants in VARIANTS.items()
    for variant in variants
    for on_master in ((False, True) if variant in ON_ONE_SERVER else (False,))
    if (kind, variant) not in _SAME_AS_ANOTHER
]
_EVENTS = [event for event in _ALL_EVENTS if tier_of_event(event) < 3]
_MASTER_KILLED = _event(Kind.FAULT, Fault.KILL)
_POWER_LOSS = _event(Kind.POWER_LOSS, "servers")
_NODE_KILLED = _event(Kind.NODE_DOWN, "killed")
_SIX_FAULTS = (
    _MASTER_KILLED,
    _event(Kind.FAULT, Fault.ISOLATED),
    _event(Kind.FAULT, Fault.RESTART_READ_ONLY),
    _event(Kind.FAULT, Fault.VICTIM_KILLED),
    _POWER_LOSS,
    _NODE_KILLED,
)
_CHANGING_SEMI_SYNC = (
    _MASTER_KILLED,
    _event(Kind.FAULT, Fault.RESTART_READ_ONLY),
    _event(Kind.FAULT, Fault.VICTIM_KILLED),
    _event(Kind.REPLICAS_LOST, "killed"),
    _event(Kind.ROLLING_RESTART, "no pause"),
    _event(Kind.FORCED_FAILOVER, "live master"),
    _event(Kind.SETTING, "semi-sync off on the master"),
)


def _on_each_setup(steps: Sequence[Step], leader_stops_after: int = 0) -> Iterator[FrozenWalk]:
    steps = with_manual_changes_isolated(steps)
    for flavour, policy in _SETUPS:
        stop = f", leader stops after {leader_stops_after}" * bool(leader_stops_after)
        cluster = Scenario(
            name=f"{flavour} {policy}: {', '.join(map(str, steps))}{stop}",
            flavour=flavour,
            durability="lossless",
            replicas=(Replica("a"), Replica("b")),
            fault=Fault.KILL,
            order=("m", "a", "b"),
            policy=policy,
        )
        yield FrozenWalk(
            walk=Walk(cluster=cluster, steps=steps), timing_seed=0, leader_stops_after=leader_stops_after
        )


def _sequences(events: Sequence[Step], length: int) -> Iterator[list[FrozenWalk]]:
    for steps in product(events, repeat=length):
        yield from ([frozen] for frozen in _on_each_setup(steps))


def _interruptions() -> Iterator[list[FrozenWalk]]:
    """Stop the leader in the first event or its healing. The second one happens before it starts again."""
    for first, second in product(_CHANGING_SEMI_SYNC, (_NODE_KILLED, _MASTER_KILLED, _POWER_LOSS)):
        steps = replace(first, pace=Pace.HEALED, lasts=0), replace(second, lasts=0)
        by_number = (_on_each_setup(steps, number) for number in range(1, MAX_STEPS + 1))
        yield from map(list, zip(*by_number, strict=True))


PARTS = {
    "pairs": lambda: _sequences(_EVENTS, 2),
    "triples": lambda: _sequences(_SIX_FAULTS, 3),
    "interruptions": _interruptions,
}
"""Each part yields series of walks. A series ends early at a walk whose leader has run out of steps."""
