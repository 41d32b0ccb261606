"""A site trial as data, and its generator. The same seed always gives the same scenario."""

from __future__ import annotations

import random
from dataclasses import dataclass
from enum import StrEnum

from tests.trials.scenario import Durability, Fault, Flavour, Replica, Scenario, Surroundings


class Mishap(StrEnum):
    MASTER_CRASHES = "the master crashes and stays down"
    MASTER_REBOOTS = "the master crashes and boots again"
    POWER_LOSS = "the master loses power with commits unsent, and boots again"
    MASTER_HANGS = "the master hangs and wakes"
    MASTER_ISOLATED = "the master is cut off and returns"
    REPLICA_CRASHES = "a replica crashes and stays down"
    REPLICA_REBOOTS = "a replica crashes and boots again"
    REPLICA_STOPPED = "a replica is stopped"
    CONFLICT = "a row written on a replica stops its SQL thread"
    LOGS_PURGED = "the master purges logs that a stopped replica needs"
    DUMP_LOADED = "a dump is loaded on the master"
    TAKEOVER = "the DBA asks for a takeover"


@dataclass(frozen=True, slots=True, kw_only=True)
class SiteScenario:
    name: str
    flavour: Flavour
    mishap: Mishap
    durability: Durability = "async"
    replicas: tuple[str, ...] = ("a",)
    seconds: int = 10
    """How long a mishap lasts that ends by itself."""
    ignores_system_schema: bool = False
    tls: bool = False

    @property
    def cluster(self) -> Scenario:
        """The servers, in the form that ``Cluster`` builds. Its fault is not used."""
        return Scenario(
            name=self.name,
            flavour=self.flavour,
            durability=self.durability,
            replicas=tuple(Replica(name) for name in self.replicas),
            fault=Fault.KILL,
            performance_schema=self.flavour == "mysql",
            surroundings=Surroundings(stock_reconnect=True),
            tls=self.tls,
        )

    def __str__(self) -> str:
        servers = f"{self.flavour}, {len(self.replicas) + 1} servers, {self.durability}" + ", TLS" * self.tls
        filters = ", replicate_ignore_db = mysql" * self.ignores_system_schema
        return f"{servers}{filters}; {self.mishap.value} ({self.seconds} s)"


def site_scenario_of(seed: int) -> SiteScenario:
    draw, is_mysql = random.Random(f"site {seed}"), bool(seed % 2)
    mishaps = [mishap for mishap in Mishap if is_mysql or mishap is not Mishap.DUMP_LOADED]
    return SiteScenario(
        name=str(seed),
        flavour="mysql" if is_mysql else "mariadb",
        mishap=draw.choice(mishaps),
        durability=draw.choice(("async", "timeout")),
        replicas=draw.choice((("a",), ("a", "b"))),
        seconds=draw.choice((1, 6, 12)),
        ignores_system_schema=draw.random() < 0.15,
    )
