"""Health warnings name the servers that refuse the login."""

from __future__ import annotations

from services.config import from_mapping
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.keys import InstanceKey
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy
from services.node.health_warnings import collect_warnings

SETTINGS = from_mapping({"MySQLTopologyUser": "orc", "MySQLTopologyPassword": "s3cret"}).settings


def login_warning(*outcomes: CheckOutcome) -> str:
    inventory = Inventory(InventoryPolicy())
    for number, outcome in enumerate(outcomes):
        key = InstanceKey(f"db{number}", 3306)
        inventory.add(key, 0.0, explicit=True)
        instance = Instance(key=key) if outcome is CheckOutcome.OK else None
        seen = Observation(key=key, outcome=outcome, instance=instance)
        inventory.observe([seen], now=1.0, utc="2026-12-17T19:52:45Z")
    return " ".join(text for text in collect_warnings(inventory, SETTINGS, 1.0) if "refuse the login" in text)


def test_the_warning_says_if_all_reachable_servers_refuse_the_login() -> None:
    warning = login_warning(*[CheckOutcome.DENIED] * 4, CheckOutcome.REFUSED)
    assert warning.startswith(
        "all reachable servers refuse the login as 'orc' (db0:3306, db1:3306, db2:3306, …)"
    )
    assert "EnvironmentFile" in warning
    assert "s3cret" not in warning


def test_the_warning_counts_only_servers_that_deny_access() -> None:
    warning = login_warning(CheckOutcome.OK, CheckOutcome.DENIED)
    assert warning.startswith("1 of the 2 reachable servers refuse the login as 'orc' (db1:3306)")
    assert not login_warning(CheckOutcome.OK, CheckOutcome.REFUSED, CheckOutcome.REJECTED)
