"""A server without reports from its probe is not analysed; a warning names it."""

from __future__ import annotations

from services.config import Settings
from services.model.instance import CheckOutcome, Instance, Observation, ThreadState
from services.model.keys import InstanceKey
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy
from services.node.health_warnings import unpolled_servers

UTC = "2026-11-22T20:46:24Z"
MASTER, REPLICA = InstanceKey("db1", 3306), InstanceKey("db2", 3306)
STOPPED = Instance(key=REPLICA, master_key=MASTER, receiver_state=ThreadState.STOPPED)
POLL = 5.0
SETTINGS = Settings(InstancePollSeconds=5)


def ok(instance: Instance) -> Observation:
    return Observation(key=instance.key, outcome=CheckOutcome.OK, instance=instance)


def failed(key: InstanceKey, outcome: CheckOutcome = CheckOutcome.REFUSED) -> Observation:
    return Observation(key=key, outcome=outcome, error="why")


def inventory_of(*keys: InstanceKey) -> Inventory:
    inventory = Inventory(InventoryPolicy(poll_seconds=POLL))
    for key in keys:
        inventory.add(key, 0.0, explicit=True)
    return inventory


def analysis_codes(inventory: Inventory, now: float) -> dict[InstanceKey, str]:
    return {finding.analyzed_instance_key: finding.analysis.value for finding in inventory.analysis(now)}


def unpolled_warning(inventory: Inventory, now: float) -> str:
    return " ".join(unpolled_servers(inventory, SETTINGS, now))


def test_a_discovered_server_is_not_analysed_before_its_probe_reports() -> None:
    inventory = inventory_of(MASTER, REPLICA)
    inventory.observe_on_request([ok(Instance(key=MASTER)), ok(STOPPED)], now=1.0, utc=UTC)
    assert inventory.instances[MASTER].last_check_outcome is CheckOutcome.OK
    assert not analysis_codes(inventory, 600.0), "however late its probe begins"
    inventory.observe([ok(Instance(key=MASTER))], now=601.0, utc=UTC)
    assert analysis_codes(inventory, 601.0) == {MASTER: "MasterSingleReplicaNotReplicating"}


def test_missing_polls_are_not_a_problem_of_the_server() -> None:
    inventory = inventory_of(MASTER, REPLICA)
    running = Instance(
        key=REPLICA,
        master_key=MASTER,
        receiver_state=ThreadState.RUNNING,
        applier_state=ThreadState.RUNNING,
        last_io_errno=0,
    )
    inventory.observe([ok(Instance(key=MASTER)), ok(running)], now=1.0, utc=UTC)
    assert not analysis_codes(inventory, 3600.0)


def test_a_server_unpolled_for_three_intervals_causes_a_warning_until_polled() -> None:
    inventory = inventory_of(MASTER, REPLICA)
    assert not unpolled_warning(inventory, 3 * POLL)
    assert "db1:3306, db2:3306" in unpolled_warning(inventory, 3 * POLL + 2), "never polled since it is known"
    inventory.observe([ok(Instance(key=MASTER)), ok(STOPPED)], now=20.0, utc=UTC)
    assert not unpolled_warning(inventory, 20.0 + 3 * POLL)
    inventory.observe([ok(STOPPED)], now=30.0, utc=UTC)
    assert "db1:3306" in unpolled_warning(inventory, 37.0)
    assert "db2:3306" not in unpolled_warning(inventory, 37.0)
    inventory.observe([ok(Instance(key=MASTER))], now=38.0, utc=UTC)
    assert not unpolled_warning(inventory, 38.0)


def test_a_dead_server_is_polled_less_often_without_a_warning() -> None:
    inventory = inventory_of(MASTER)
    inventory.observe([failed(MASTER)], now=1.0, utc=UTC)
    assert not unpolled_warning(inventory, 60.0)
    assert "db1:3306" in unpolled_warning(inventory, 120.0)


def test_a_warning_names_only_the_first_of_many_servers() -> None:
    inventory = inventory_of(*(InstanceKey(f"db{number:04}", 3306) for number in range(2000)))
    assert "db0004:3306 and 1995 more" in unpolled_warning(inventory, 60.0)
    assert len(unpolled_warning(inventory, 60.0)) < 300


def test_a_failing_query_is_reported_once_and_not_for_each_server() -> None:
    inventory = inventory_of(MASTER, REPLICA)
    complaint = "DetectDataCenterQuery fails: (1146) no such table"

    def query_messages(*keys: InstanceKey, error: str) -> list[str]:
        seen = [
            Observation(key=key, outcome=CheckOutcome.OK, error=error, instance=Instance(key=key))
            for key in keys
        ]
        return [note for _, note in inventory.observe(seen, now=1.0, utc=UTC).messages if "Query" in note]

    assert query_messages(MASTER, REPLICA, error=complaint) == [f"{MASTER}: {complaint}"]
    assert query_messages(MASTER, REPLICA, error=complaint) == []
    assert query_messages(MASTER, error="") == query_messages(MASTER, error=complaint) == [], (
        "still fails on the replica"
    )
    assert query_messages(MASTER, REPLICA, error="") == []
    assert query_messages(REPLICA, error=complaint) == [f"{REPLICA}: {complaint}"]
