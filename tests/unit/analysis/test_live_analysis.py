"""The findings in a changing topology are those of a whole analysis, whatever changes."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace

import pytest

from services.analysis import AnalysisPolicy, ReplicationAnalysis, analyze
from services.analysis.live_analysis import LiveAnalysis
from services.model.coordinates import NO_COORDINATES
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from tests.unit.model.test_live_topology import KEYS, World

POLICIES = (
    AnalysisPolicy(),
    AnalysisPolicy(recovers_master=lambda _name, _alias: True, reasonable_replication_lag_seconds=30),
)


def without_places(found: Iterable[ReplicationAnalysis]) -> list[ReplicationAnalysis]:
    return [replace(one, analyzed_instance_binlog_coordinates=NO_COORDINATES) for one in found]


class AnalysedWorld(World):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.judged = set(KEYS[:9])
        self.findings = LiveAnalysis(self.live, POLICIES[0], self.judged.__contains__)
        self.witnesses: frozenset[InstanceKey] = frozenset()
        self.disputed: dict[InstanceKey, tuple[str, ...]] = {}

    def happenings(self) -> tuple[Callable[[], None], ...]:
        mishaps = self.lose_connection, self.set_semi_sync, self.stand_still, self.lack_privileges
        return (
            *super().happenings(),
            *mishaps,
            self.witness,
            self.dispute,
            self.judge,
            self.configure_analysis,
        )

    def lose_connection(self) -> None:
        if one := self.any():
            state = self.chance.choice((ThreadState.RUNNING, ThreadState.OTHER))
            self.put(
                replace(one, receiver_state=state, last_io_errno=2003 if state is ThreadState.OTHER else 0)
            )

    def set_semi_sync(self) -> None:
        if one := self.any():
            count = self.chance.randint(0, 2)
            self.put(
                replace(
                    one, semi_sync_master_enabled=count > 0, semi_sync_master_status=count > 0,
                    semi_sync_master_wait_count=count, semi_sync_master_clients=self.chance.randint(0, 2),
                )
            )  # fmt: skip

    def stand_still(self) -> None:
        if one := self.any():
            self.put(replace(one, binlog_coordinates_stale_seconds=self.chance.choice((0.0, 5.0, 60.0))))

    def lack_privileges(self) -> None:
        if one := self.any():
            self.put(replace(one, lacking_privileges=self.chance.choice(("", "SUPER"))))

    def witness(self) -> None:
        self.witnesses = frozenset(self.chance.sample(KEYS, self.chance.randint(0, 2)))

    def dispute(self) -> None:
        self.disputed = dict.fromkeys(self.chance.sample(KEYS, self.chance.randint(0, 2)), ("seen alive",))

    def judge(self) -> None:
        key = self.chance.choice(KEYS)
        if key not in self.judged:
            self.judged.add(key)
            self.findings.again(key)

    def configure_analysis(self) -> None:
        self.findings.policy = self.chance.choice(POLICIES)

    def check(self) -> None:
        """What is found is what a whole analysis finds."""
        topology, findings = self.live.at(self.now), self.findings
        findings.update(topology, self.witnesses, self.disputed)
        wanted = analyze(topology, findings.policy, failed_witnesses=self.witnesses, disputed=self.disputed)
        judged = (one for one in wanted if one.analyzed_instance_key in self.judged)
        assert without_places(findings.all) == without_places(judged)


@pytest.mark.parametrize("seed", range(60))
def test_it_is_what_a_whole_analysis_finds(seed: int) -> None:
    world = AnalysedWorld(seed)
    shown: dict[str, object] = {}
    number = -1
    for _ in range(60):
        for _ in range(world.chance.choice((1, 1, 3))):
            world.step()
        world.check()
        names = world.findings.clusters.since(number)
        shown |= {name: world.findings.of(name) for name in names or ()}
        assert {name: found for name, found in shown.items() if found} == world.findings.found
        number = world.findings.clusters.number


@pytest.mark.parametrize("outcome", [CheckOutcome.REFUSED, CheckOutcome.OK])
def test_a_replica_that_is_polled_again_can_be_evidence_without_any_change(outcome: CheckOutcome) -> None:
    """It could not connect to its source already when that last answered."""
    world = AnalysedWorld(0)
    is_alive = outcome is CheckOutcome.OK
    source = Instance(
        key=KEYS[0], version="9", last_check_outcome=CheckOutcome.OK, checked_at=99.0, seen_at=99.0,
        gtid_mode="ON", master_key=KEYS[3] if is_alive else NO_KEY, receiver_state=ThreadState.RUNNING,
        applier_state=ThreadState.RUNNING,
    )  # fmt: skip
    replica = replace(
        source, key=KEYS[1], master_key=KEYS[0], gtid_mode="", receiver_state=ThreadState.OTHER,
        last_io_errno=2003, checked_at=98.0, seen_at=98.0,
    )  # fmt: skip
    healthy = replace(replica, key=KEYS[2], receiver_state=ThreadState.RUNNING, last_io_errno=0)
    above = replace(source, key=KEYS[3], master_key=NO_KEY)
    for one in (
        replace(source, last_check_outcome=outcome),
        replica,
        *((healthy, above) if is_alive else ()),
    ):
        world.put(one)
    world.check()
    before = world.findings.all
    world.put(replace(replica, checked_at=100.0, seen_at=100.0))
    world.check()
    assert before != world.findings.all
