"""A brief trial as data, and its generator. The same seed always gives the same scenario."""

from __future__ import annotations

import random
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Literal

from tests.trials.scenario import MASTER, NODE, Fault, Flavour, Replica, Scenario, Surroundings

_LONGEST_SECONDS = 40
_FAILOVER_SECONDS = 5  # by then, a failover has tried to attach the replicas to the successor


class Kind(StrEnum):
    RESET = "resets"
    DROP = "dropped packets"
    NAME = "unresolvable name"
    FREEZE = "freeze"
    CRASH = "crash"
    RESTART = "restart"


LINK_KINDS = (Kind.RESET, Kind.DROP, Kind.NAME)
PROCESS_KINDS = (Kind.FREEZE, Kind.CRASH, Kind.RESTART)


@dataclass(frozen=True, slots=True)
class BriefFault:
    """A fault of the processes of ``targets``, or of their links to ``peers``. The node is a target too."""

    kind: Kind
    targets: tuple[str, ...]
    seconds: float | None
    """None keeps a server away until the writes have been judged, so that only a failover can help."""
    peers: tuple[str, ...] = ()
    at: float = 0
    """The delay after the first fault. Faults with the same delay begin in the order of the scenario."""

    @property
    def links(self) -> list[tuple[str, str]]:
        return [(target, peer) for target in self.targets for peer in self.peers if target != peer]

    def stops(self, name: str) -> bool:
        return self.kind in PROCESS_KINDS and name in self.targets

    def __str__(self) -> str:
        where = "+".join(self.targets)
        if self.peers:
            where = f"among {where}" if self.peers == self.targets else f"{where} to {'+'.join(self.peers)}"
        length = "until judged" if self.seconds is None else f"for {self.seconds:g} s"
        return f"{self.kind.value} {'' if self.peers else 'of '}{where} {length}" + (
            f" after {self.at:g} s" if self.at else ""
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class BriefScenario:
    name: str
    flavour: Flavour
    faults: tuple[BriefFault, ...]
    replicas: tuple[str, ...] = ("a", "b")
    last_replica: Literal["block", "continue"] = "block"
    """The value of ``OnLastReplicaLost``."""
    rate: int = 10
    """The crowd's new clients per second."""
    route: Literal["haproxy", "every server"] = "every server"
    tls: bool = False

    @property
    def restarts_node(self) -> bool:
        return any(fault.stops(NODE) for fault in self.faults)

    @property
    def cluster(self) -> Scenario:
        """The servers, in the form that ``Cluster`` builds. Its fault is not used."""
        return Scenario(
            name=self.name,
            flavour=self.flavour,
            durability="lossless",
            replicas=tuple(map(Replica, self.replicas)),
            fault=Fault.KILL,
            policy=f"lossless.{self.last_replica}",
            surroundings=Surroundings(stock_reconnect=True, report_host=False),
            tls=self.tls,
        )

    def __str__(self) -> str:
        servers = (
            f"{self.flavour}, {len(self.replicas) + 1} servers, {self.last_replica}" + ", TLS" * self.tls
        )
        return "; ".join([servers, f"{self.rate}/s to {self.route}", *map(str, self.faults)])


def brief_scenario_of(seed: int) -> BriefScenario:
    draw = random.Random(f"brief {seed}")
    replicas, last_replica = draw.choice(
        [(("a",), "block"), (("a",), "continue"), (("a", "b"), "block"), (("a", "b"), "block")]
    )
    faults = _draw_faults(draw, replicas)
    if draw.random() < 0.15:
        longest = max(fault.seconds or 0 for fault in faults)
        at = round(draw.uniform(0, longest), 1)
        faults.append(BriefFault(draw.choice((Kind.CRASH, Kind.RESTART)), (NODE,), 1, at=at))
    return BriefScenario(
        name=str(seed),
        flavour="mysql" if seed % 2 else "mariadb",
        faults=tuple(faults),
        replicas=replicas,
        last_replica=last_replica,
        rate=draw.choice((10, 200)),
        route=draw.choice(("haproxy", "every server")),
    )


def _draw_faults(draw: random.Random, replicas: tuple[str, ...]) -> list[BriefFault]:
    affected = replicas if draw.random() < 0.8 else (draw.choice(replicas),)
    of_links = BriefFault(draw.choice(LINK_KINDS), affected, _draw_seconds(draw), (MASTER,))
    of_replicas = BriefFault(draw.choice(PROCESS_KINDS), affected, _draw_seconds(draw))
    of_master = BriefFault(draw.choice(PROCESS_KINDS), (MASTER,), _draw_seconds(draw))
    soon = round(draw.uniform(0, min(of_master.seconds, _FAILOVER_SECONDS)), 1)
    choices = [
        (8, [of_links]),
        (3, [of_replicas]),
        (4, [of_master]),
        (1, [of_links, replace(of_master, at=round(draw.uniform(0, of_links.seconds), 1))]),
        (1, [of_master, replace(of_replicas, targets=(draw.choice(replicas),), at=soon)]),
    ]
    if len(replicas) > 1:
        among = replace(of_links, targets=replicas, peers=replicas)
        outlasting = replace(among, seconds=max(among.seconds, _FAILOVER_SECONDS))
        choices += [(2, [among, of_master]), (3, [outlasting, BriefFault(Kind.CRASH, (MASTER,), None)])]
    weights, faults = zip(*choices, strict=True)
    return draw.choices(faults, weights)[0]


def _draw_seconds(draw: random.Random) -> float:
    """Draw a length log-uniformly, because short faults are cheap and meet the most races."""
    return round(_LONGEST_SECONDS ** draw.random(), 1)
