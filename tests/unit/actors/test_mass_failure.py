"""After a mass failure, clusters are analysed in batches, but a dead master is analysed at once."""

import time
from types import SimpleNamespace

from services.model.cluster import ClusterIdentity
from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.keys import InstanceKey
from services.monitoring.poll_priorities import poll_priorities
from services.node import leader_handover
from tests.unit.actors.findings_harness import UTC, FindingsHarness, inventory_with

CLUSTERS = range(100)


def master(number):
    key = InstanceKey(f"master{number}", 3306)
    return Observation(key=key, outcome=CheckOutcome.OK, instance=Instance(key=key, version="9"))


def replica(number, **facts):
    key = InstanceKey(f"replica{number}", 3306)
    facts = {"receiver_state": ThreadState.RUNNING, "applier_state": ThreadState.RUNNING, **facts}
    instance = Instance(key=key, version="9", master_key=master(number).key, **facts)
    return Observation(key=key, outcome=CheckOutcome.OK, instance=instance)


def dead(server):
    return Observation(key=server.key, outcome=CheckOutcome.REFUSED)


def fleet():
    inventory = inventory_with(*map(master, CLUSTERS), *map(replica, CLUSTERS))
    inventory.findings(time.monotonic())
    return inventory


def observe(inventory, *observations):
    return inventory.observe(observations, now=time.monotonic(), utc=UTC)


def master_dies(inventory, number):
    cut_off = replica(number, receiver_state=ThreadState.OTHER, last_io_errno=2003)
    return observe(inventory, dead(master(number)), cut_off)


def analysis_codes(inventory):
    return {
        finding.analyzed_instance_key.hostname: finding.analysis for finding in inventory.last_findings.all
    }


def test_a_dead_master_is_analysed_ahead_of_the_backlog_and_the_rest_follows():
    inventory = fleet()
    assert not observe(inventory, *(dead(replica(number)) for number in CLUSTERS[1:])).urgent
    inventory.findings(time.monotonic(), ())
    waiting = len(inventory.last_findings.backlog)
    assert waiting > 50

    inventory.findings(time.monotonic(), master_dies(inventory, 0).urgent)
    assert analysis_codes(inventory)["master0"] == "DeadMaster"
    assert len(inventory.last_findings.backlog) == waiting

    for _ in range(30):
        inventory.findings(time.monotonic(), ())
    assert not inventory.has_backlog
    assert list(analysis_codes(inventory).values()).count("MasterSingleReplicaDead") == 99


def test_clusters_in_trouble_keep_their_poll_rate_up_to_a_limit_and_those_with_a_master_first():
    numbers = range(150)
    inventory = inventory_with(*map(master, numbers), *map(replica, numbers))
    observe(inventory, *(dead(server(number)) for number in range(148) for server in (master, replica)))
    observe(inventory, dead(replica(148)))
    found = inventory.findings(time.monotonic()).found
    preferred, exempt = poll_priorities(inventory.last_topology, found)
    assert len(preferred) == 2 * 149 and len(exempt) == 200
    assert {master(148).key, replica(148).key} <= exempt
    assert master(149).key not in preferred | exempt


def test_a_cluster_is_analysed_only_after_its_record_was_updated():
    inventory = fleet()
    inventory.set_identities(
        ClusterIdentity(id=f"id{number}", master_key=master(number).key) for number in CLUSTERS
    )
    inventory.findings(time.monotonic())
    observe(inventory, *(dead(replica(number)) for number in CLUSTERS))
    inventory.findings(time.monotonic(), ())
    analysed = {name.replace("master", "id") for name in analysis_codes(inventory)}
    assert analysed
    assert inventory.cluster_records.backlog.keys() == {f"id{number}" for number in CLUSTERS} - analysed


async def test_outdated_findings_never_reach_the_leader():
    harness, inventory, views = FindingsHarness(), fleet(), []

    async def receive_findings(view):
        views.append(view)
        return ()

    harness.receive_findings = receive_findings
    for number in CLUSTERS:
        master_dies(inventory, number)
    inventory.findings(time.monotonic())
    await harness.run_report(inventory)
    assert len(views) == 100  # clusters that can be recovered are never postponed

    observe(inventory, *map(master, CLUSTERS), *map(replica, CLUSTERS))
    views.clear()
    harness.handover.forget_reported()
    await harness.run_report(inventory)
    assert inventory.has_backlog
    assert not [finding for view in views for finding in view.findings if finding.actionable]


async def test_in_a_mass_failure_a_finding_is_resent_within_two_seconds_and_then_rarely(monkeypatch):
    harness, inventory, clock, times = FindingsHarness(), fleet(), [time.monotonic()], []
    monkeypatch.setattr(leader_handover, "time", SimpleNamespace(monotonic=lambda: clock[0]))

    async def receive_findings(view):
        if view.cluster.master_key == master(50).key:
            times.append(second)
        return ()

    harness.receive_findings = receive_findings
    observe(inventory, *(dead(server(number)) for number in CLUSTERS for server in (master, replica)))
    for second in range(15):  # noqa: B007 - `receive_findings` reads it
        for _ in range(25):
            await harness.run_report(inventory)
        clock[0] += 1
    assert 1 <= times[1] <= 2
    assert len(times) <= 3
