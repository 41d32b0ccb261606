"""The incremental analysis of a changing topology always gives the same findings as a full analysis."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace

import pytest

from services.analysis import AnalysisPolicy, ReplicationAnalysis, analyze
from services.analysis.live_analysis import LiveAnalysis
from services.model.coordinates import NO_COORDINATES
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from tests.unit.model.random_fleet import KEYS, RandomFleet

POLICIES = (
    AnalysisPolicy(),
    AnalysisPolicy(recovers_master=lambda _name, _alias: True, reasonable_replication_lag_seconds=30),
)


def without_coordinates(found: Iterable[ReplicationAnalysis]) -> list[ReplicationAnalysis]:
    return [replace(finding, analyzed_instance_binlog_coordinates=NO_COORDINATES) for finding in found]


class AnalyzedFleet(RandomFleet):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.analyzed = set(KEYS[:9])
        self.findings = LiveAnalysis(self.live, POLICIES[0], self.analyzed.__contains__)
        self.witnesses: frozenset[InstanceKey] = frozenset()
        self.disputed: dict[InstanceKey, tuple[str, ...]] = {}

    def possible_events(self) -> tuple[Callable[[], None], ...]:
        faults = self.lose_connection, self.set_semi_sync, self.stall_binary_log, self.change_privileges
        return (
            *super().possible_events(),
            *faults,
            self.change_failed_witnesses,
            self.change_disputes,
            self.add_analyzed_server,
            self.configure_analysis,
        )

    def lose_connection(self) -> None:
        if server := self.random_server():
            state = self.rng.choice((ThreadState.RUNNING, ThreadState.OTHER))
            self.put(
                replace(server, receiver_state=state, last_io_errno=2003 if state is ThreadState.OTHER else 0)
            )

    def set_semi_sync(self) -> None:
        if server := self.random_server():
            count = self.rng.randint(0, 2)
            self.put(
                replace(
                    server, semi_sync_master_enabled=count > 0, semi_sync_master_status=count > 0,
                    semi_sync_master_wait_count=count, semi_sync_master_clients=self.rng.randint(0, 2),
                )
            )  # fmt: skip

    def stall_binary_log(self) -> None:
        if server := self.random_server():
            self.put(replace(server, binlog_coordinates_stale_seconds=self.rng.choice((0.0, 5.0, 60.0))))

    def change_privileges(self) -> None:
        if server := self.random_server():
            self.put(replace(server, lacking_privileges=self.rng.choice(("", "SUPER"))))

    def change_failed_witnesses(self) -> None:
        self.witnesses = frozenset(self.rng.sample(KEYS, self.rng.randint(0, 2)))

    def change_disputes(self) -> None:
        self.disputed = dict.fromkeys(self.rng.sample(KEYS, self.rng.randint(0, 2)), ("seen alive",))

    def add_analyzed_server(self) -> None:
        key = self.rng.choice(KEYS)
        if key not in self.analyzed:
            self.analyzed.add(key)
            self.findings.again(key)

    def configure_analysis(self) -> None:
        self.findings.policy = self.rng.choice(POLICIES)

    def check(self) -> None:
        """Assert that the incremental findings equal those of a full analysis."""
        topology, findings = self.live.at(self.now), self.findings
        findings.update(topology, self.witnesses, self.disputed)
        wanted = analyze(topology, findings.policy, failed_witnesses=self.witnesses, disputed=self.disputed)
        analyzed = (finding for finding in wanted if finding.analyzed_instance_key in self.analyzed)
        assert without_coordinates(findings.all) == without_coordinates(analyzed)


@pytest.mark.parametrize("seed", range(60))
def test_the_incremental_analysis_equals_a_full_analysis(seed: int) -> None:
    fleet = AnalyzedFleet(seed)
    shown: dict[str, object] = {}
    number = -1
    for _ in range(60):
        for _ in range(fleet.rng.choice((1, 1, 3))):
            fleet.step()
        fleet.check()
        names = fleet.findings.clusters.since(number)
        shown |= {name: fleet.findings.of(name) for name in names or ()}
        assert {name: found for name, found in shown.items() if found} == fleet.findings.found
        number = fleet.findings.clusters.number


@pytest.mark.parametrize("outcome", [CheckOutcome.REFUSED, CheckOutcome.OK])
def test_a_newer_poll_of_an_unchanged_replica_can_change_the_findings(outcome: CheckOutcome) -> None:
    """The replica was already failing to connect when its source was last reachable."""
    fleet = AnalyzedFleet(0)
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
    for server in (
        replace(source, last_check_outcome=outcome),
        replica,
        *((healthy, above) if is_alive else ()),
    ):
        fleet.put(server)
    fleet.check()
    before = fleet.findings.all
    fleet.put(replace(replica, checked_at=100.0, seen_at=100.0))
    fleet.check()
    assert before != fleet.findings.all


def test_a_replica_that_has_only_received_more_causes_no_analysis() -> None:
    fleet = AnalyzedFleet(0)
    replica = Instance(
        key=KEYS[1], version="9", last_check_outcome=CheckOutcome.OK, checked_at=99.0, seen_at=99.0,
        master_key=KEYS[0], receiver_state=ThreadState.RUNNING, applier_state=ThreadState.RUNNING,
    )  # fmt: skip
    fleet.put(replica)
    fleet.check()
    before = fleet.findings.clusters.number
    fleet.put(replace(replica, checked_at=100.0, seen_at=100.0, received_at=100.0))
    fleet.check()
    assert fleet.findings.clusters.number == before
