"""The checks that decide whether one server can replicate from another, and the reasons that they give."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.planning.compatibility import (
    ReplicationPolicy,
    why_cannot_auto_position,
    why_settings_incompatible,
)
from tests.unit.api.memory_node import R1, M, master, replica

POLICY = ReplicationPolicy()
SOURCE = master(M, server_id=1)
REPLICA = replica(R1, M, server_id=2)


def incompatibility(
    policy: ReplicationPolicy = POLICY, source: dict[str, object] | None = None, **facts: object
) -> str:
    return why_settings_incompatible(
        replace(REPLICA, **facts),  # type: ignore[arg-type]
        replace(SOURCE, **(source or {})),  # type: ignore[arg-type]
        policy,
    )


def test_compatible_settings_give_no_objection() -> None:
    assert incompatibility() == ""
    assert incompatibility(version="9.1.0") == ""
    assert incompatibility(log_replica_updates_enabled=False, binlog_format="STATEMENT") == ""
    assert incompatibility(source={"binlog_format": "STATEMENT"}) == ""
    assert incompatibility(source={"sql_delay_seconds": 20}) == ""


@pytest.mark.parametrize(
    ("source", "facts", "expected"),
    [
        ({}, {"key": M}, "cannot replicate from itself"),
        ({"log_bin_enabled": False}, {}, "does not have binary logs enabled"),
        ({"version": "9.0.1"}, {}, "has version 8.4.6, which is lower than 9.0.1"),
        ({"version": "10.11.6"}, {"version": "10.9.1"}, "has version 10.9.1, which is lower than 10.11.6"),
        ({}, {"binlog_format": "MIXED"}, "cannot replicate from ROW binlog format"),
        ({}, {"server_id": 1}, "identical server id"),
        ({}, {"server_uuid": SOURCE.server_uuid}, "identical server UUID"),
        ({"sql_delay_seconds": 21}, {"sql_delay_seconds": 20}, "has higher SQL_Delay"),
    ],
)
def test_each_incompatible_setting_is_reported(
    source: dict[str, object], facts: dict[str, object], expected: str
) -> None:
    assert expected in incompatibility(source=source, **facts)


def test_a_source_that_replicates_must_log_what_it_applies() -> None:
    middle = replace(replica(M, InstanceKey("top.example.com", 3306)), log_replica_updates_enabled=False)
    assert "log_slave_updates" in why_settings_incompatible(REPLICA, middle, POLICY)
    assert incompatibility(source={"log_replica_updates_enabled": False}) == ""


def test_the_filter_and_version_checks_depend_on_the_policy() -> None:
    filtered = {"has_replication_filters": True}
    assert incompatibility(source=filtered) == ""
    strict = ReplicationPolicy(verify_filters=True)
    assert "has replication filters" in incompatibility(strict, filtered)
    assert incompatibility(strict, filtered, has_replication_filters=True) == ""
    assert incompatibility(ReplicationPolicy(lower_version_allowed=True), {"version": "9.0.1"}) == ""


A, B = "3e11fa47-71ca-11e1-9e33-c80aa9429562", "4e11fa47-71ca-11e1-9e33-c80aa9429562"


@pytest.mark.parametrize(
    ("replicas", "sources", "expected"),
    [
        ({"executed_gtid_set": f"{A}:1-9"}, {"gtid_purged": f"{A}:1-5"}, ""),
        ({"executed_gtid_set": f"{A}:1-3"}, {"gtid_purged": f"{A}:1-5"}, f"not found on {R1}: {A}:4-5"),
        ({"executed_gtid_set": f"{A}:1-3"}, {"gtid_purged": f"{B}:1"}, f"{B}:1"),
        ({"using_oracle_gtid": False}, {}, "not GTID compatible"),
        ({}, {"gtid_mode": "OFF"}, "not GTID compatible"),
        ({"using_oracle_gtid": False, "using_mariadb_gtid": True}, {"version": "10.11.6-MariaDB"}, ""),
        ({"using_oracle_gtid": False, "using_mariadb_gtid": True}, {}, "not GTID compatible"),
        ({"executed_gtid_set": "nonsense"}, {"gtid_purged": f"{A}:1"}, "cannot be compared"),
    ],
)
def test_auto_position_needs_compatible_gtid_settings_and_no_purged_gaps(
    replicas: dict[str, object], sources: dict[str, object], expected: str
) -> None:
    def with_facts(instance: Instance, facts: dict[str, object]) -> Instance:
        return replace(instance, **facts)  # type: ignore[arg-type]

    found = why_cannot_auto_position(with_facts(REPLICA, replicas), with_facts(SOURCE, sources))
    assert expected in found
    assert bool(found) == bool(expected)
