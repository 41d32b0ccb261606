"""Health warnings name the grants that the enabled features will need."""

from dataclasses import replace

import pytest

from services.mysql.privileges import missing_feature_privileges
from services.node.health_warnings import collect_warnings
from tests.unit.api.memory_node import settings
from tests.unit.monitoring.observations import inventory_with, master, replica

REBUILD = {"RejoinPolicy": "rebuild"}
HOOK = {**REBUILD, "RebuildProcesses": ["copy"]}
EVENTS = {"MoveScheduledEvents": True}


def suggested_grants(version, granted, *, has_account=True, **keys):
    missing = missing_feature_privileges(version, [{"Grants": f"GRANT {granted} ON *.* TO `orc`@`%`"}])
    facts = {
        "version": version,
        "missing_feature_privileges": missing,
        "replication_credentials_available": has_account,
    }
    source, follower = master(**facts), replica(**facts)
    position = {"read_coordinates": replace(follower.instance.read_coordinates, log_file="binlog.000001")}
    inventory = inventory_with(source, replace(follower, instance=replace(follower.instance, **position)))
    inventory.topology(1.0)
    texts = collect_warnings(inventory, settings(**keys), 1.0)
    return [text.split("GRANT ")[1].split(" TO ")[0] for text in texts if "GRANT " in text]


@pytest.mark.parametrize(
    ("version", "granted", "keys", "expected"),
    [
        ("8.4.0", "PROCESS", {}, []),
        ("8.4.0", "PROCESS", {**REBUILD, "ObserveOnly": True}, []),
        ("8.4.0", "PROCESS", REBUILD, ["SHOW VIEW, CLONE_ADMIN, BACKUP_ADMIN ON *.*"]),
        ("8.4.0", "CLONE_ADMIN, BACKUP_ADMIN", REBUILD, ["SHOW VIEW ON *.*"]),
        ("8.4.0", "SELECT", HOOK, []),
        ("8.4.0", "PROCESS", EVENTS, ["EVENT, SET_ANY_DEFINER ON *.*"]),
        ("8.0.40", "EVENT", EVENTS, ["SET_USER_ID ON *.*"]),
        ("5.7.44", "SUPER, EVENT, SHOW VIEW", {**HOOK, **EVENTS}, []),
        ("10.11.9-MariaDB", "PROCESS", HOOK, ["SHOW VIEW, REPLICATION SLAVE ON *.*"]),
        ("11.8.2-MariaDB", "EVENT", EVENTS, ["SUPER, SET USER ON *.*"]),
        ("11.8.2-MariaDB", "ALL PRIVILEGES", {**HOOK, **EVENTS}, []),
        ("8.4.0", "PROCESS", {"ClusterSettings": {"other": HOOK}}, []),
        ("8.4.0", "PROCESS", {"ClusterSettings": {"db1": HOOK}}, ["SHOW VIEW ON *.*"]),
    ],
)
def test_only_the_grants_of_enabled_features_are_named(version, granted, keys, expected):
    assert suggested_grants(version, granted, **keys) == expected


def test_automatic_rejoin_needs_a_grant_to_read_the_replication_account():
    expected = ["SELECT ON mysql.slave_master_info"]
    assert suggested_grants("8.4.0", "PROCESS", has_account=False, RejoinPolicy="auto") == expected
    assert suggested_grants("8.4.0", "PROCESS", has_account=False, RejoinPolicy="report") == []


def test_a_grant_that_the_account_already_has_is_not_suggested():
    assert suggested_grants("8.4.0", "SELECT", has_account=False, RejoinPolicy="auto") == []
