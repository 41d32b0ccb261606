"""Structure warnings of the analysis."""

from __future__ import annotations

from typing import Any

import pytest

from services.analysis import AnalysisCode, AnalysisPolicy, ReplicationAnalysis, analyze
from services.model.keys import InstanceKey
from services.model.topology.tree import ClusterIdentity, TreePolicy, derive
from tests.support.findings import advice_of
from tests.support.messages import mentions
from tests.unit.analysis.builders import (
    CANNOT_CONNECT,
    LOST,
    NOW,
    SEMI_SYNC,
    finding,
    findings,
    server,
    structure,
)
from tests.unit.planning.builders import LOSSLESS

NOT_LOGGING = {"log_replica_updates_enabled": False}


def two_replica_warnings(
    first: dict[str, Any], second: dict[str, Any], **master: Any
) -> dict[str, list[str]]:
    """Return the structure warnings for a master with two replicas."""
    return structure(server("m", **master), server("a", "m", first), server("b", "m", second))


def test_a_master_without_logging_replicas_gets_a_warning() -> None:
    assert two_replica_warnings(NOT_LOGGING, {"log_bin_enabled": False}) == {
        "m": ["NoLoggingReplicasStructureWarning"]
    }
    assert two_replica_warnings(NOT_LOGGING, {}) == {}
    assert structure(server("m"), server("a", "m", NOT_LOGGING)) == {}


def test_replicas_without_gtid_cause_a_no_failover_support_warning() -> None:
    by_position = {"using_oracle_gtid": False}
    expected = {"m": ["NoFailoverSupportStructureWarning"]}
    assert two_replica_warnings(by_position, by_position) == expected
    assert two_replica_warnings(by_position, {}) == expected  # all valid replicas must use it
    assert two_replica_warnings({**by_position, **LOST}, {}) == {}  # an unreachable replica does not count
    assert two_replica_warnings(by_position, by_position, using_pseudo_gtid=True) == expected
    assert structure(server("m"), server("a", "m", by_position)) == {}


def test_mariadb_gtid_and_binlog_servers_support_failover() -> None:
    mariadb = {"using_oracle_gtid": False, "using_mariadb_gtid": True}
    binlog_server = {"using_oracle_gtid": False, "version": "8.4-maxscale"}
    assert two_replica_warnings(mariadb, mariadb) == {}
    assert two_replica_warnings(binlog_server, binlog_server) == {}
    assert two_replica_warnings(mariadb, binlog_server) == {"m": ["NoFailoverSupportStructureWarning"]}


@pytest.mark.parametrize(
    ("first", "second", "code"),
    [
        ("STATEMENT", "MIXED", "StatementAndMixedLoggingReplicasStructureWarning"),
        ("STATEMENT", "ROW", "StatementAndRowLoggingReplicasStructureWarning"),
        ("MIXED", "ROW", "MixedAndRowLoggingReplicasStructureWarning"),
    ],
)
def test_replicas_with_different_binlog_formats_cause_a_warning(first: str, second: str, code: str) -> None:
    assert two_replica_warnings({"binlog_format": first}, {"binlog_format": second}) == {"m": [code]}
    assert two_replica_warnings({"binlog_format": first, **NOT_LOGGING}, {"binlog_format": second}) == {}


def test_logging_replicas_of_different_major_versions_cause_a_warning() -> None:
    expected = {"m": ["MultipleMajorVersionsLoggingReplicasStructureWarning"]}
    assert two_replica_warnings({"version": "8.0.40"}, {}) == expected
    assert two_replica_warnings({"version": "8.4.9-log"}, {}) == {}
    assert two_replica_warnings({"version": "8.0.40", **NOT_LOGGING}, {}) == {}


def test_different_gtid_modes_cause_a_warning() -> None:
    expected = {"m": ["DifferentGTIDModesStructureWarning"]}
    assert two_replica_warnings({"gtid_mode": "ON_PERMISSIVE"}, {}) == expected
    assert two_replica_warnings({}, {}, gtid_mode="ON_PERMISSIVE") == expected
    assert structure(server("m"), server("i", "m"), server("a", "i", gtid_mode="OFF")) == {
        "i": ["DifferentGTIDModesStructureWarning"]
    }


def test_a_replica_with_errant_transactions_causes_a_warning() -> None:
    own = "00000000-0000-0000-0000-00000000000b"
    errant = {"server_uuid": own, "executed_gtid_set": f"{own}:1"}
    executed = {"executed_gtid_set": "00000000-0000-0000-0000-00000000000a:1"}
    assert two_replica_warnings(errant, {}, **executed) == {"m": ["ErrantGTIDStructureWarning"]}
    assert two_replica_warnings({**errant, "is_downtimed": True}, {}, **executed) == {}
    found = finding("m", server("m", **executed), server("a", "m", errant))
    assert found.max_replica_gtid_errant == f"{own}:1"


def test_a_read_only_master_gets_a_warning() -> None:
    expected = {"m": ["NoWriteableMasterStructureWarning"]}
    assert structure(server("m", read_only=True), server("a", "m")) == expected
    assert structure(server("m"), server("i", "m", read_only=True), server("a", "i")) == {}


@pytest.mark.parametrize(
    ("facts", "is_found"),
    [
        ({"semi_sync_master_status": False, "semi_sync_master_wait_count": 1}, True),
        ({"semi_sync_master_status": True, "semi_sync_master_wait_count": 1}, False),  # reported as locked
        ({"semi_sync_master_status": False, "semi_sync_master_wait_count": 0}, False),
        (
            {
                "semi_sync_master_status": False,
                "semi_sync_master_wait_count": 1,
                "semi_sync_master_enabled": False,
            },
            False,
        ),
        (
            {
                "semi_sync_master_status": False,
                "semi_sync_master_wait_count": 1,
                "semi_sync_master_clients": 1,
            },
            False,
        ),
    ],
)
def test_semi_sync_that_fell_back_for_lack_of_replicas_causes_a_warning(
    facts: dict[str, Any], is_found: bool
) -> None:
    found = structure(server("m", "", SEMI_SYNC, facts), server("a", "m")).get("m", [])
    assert ("NotEnoughValidSemiSyncReplicasStructureWarning" in found) is is_found


def test_intermediate_masters_get_no_logging_version_or_semi_sync_warnings() -> None:
    by_position = {"using_oracle_gtid": False, "log_bin_enabled": False}
    semi_sync = {"semi_sync_master_enabled": True, "semi_sync_master_wait_count": 1}

    def intermediate_warnings(*replicas: dict[str, Any]) -> dict[str, list[str]]:
        lower = [server(f"r{number}", "i", facts) for number, facts in enumerate(replicas)]
        return structure(server("m"), server("i", "m", semi_sync), *lower)

    assert intermediate_warnings(by_position, by_position) == {}
    assert (
        intermediate_warnings(
            {"binlog_format": "STATEMENT"}, {"binlog_format": "MIXED"}, {"version": "8.0.40"}
        )
        == {}
    )


def test_several_warnings_are_listed_in_orchestrators_order() -> None:
    first = {"binlog_format": "MIXED", "version": "8.0.40", "gtid_mode": "OFF", "using_oracle_gtid": False}
    assert two_replica_warnings(first, {"using_oracle_gtid": False}, read_only=True) == {
        "m": [
            "NoFailoverSupportStructureWarning",
            "MixedAndRowLoggingReplicasStructureWarning",
            "MultipleMajorVersionsLoggingReplicasStructureWarning",
            "DifferentGTIDModesStructureWarning",
            "NoWriteableMasterStructureWarning",
        ]
    }


def test_a_structure_warning_does_not_hide_a_problem() -> None:
    (entry,) = findings(server("m", "", LOST, read_only=True))
    assert entry.analysis.value == entry.text == "DeadMasterWithoutReplicas"
    assert [code.value for code in entry.structure_analysis] == ["NoWriteableMasterStructureWarning"]
    (entry,) = findings(server("m", read_only=True), server("a", "m"))
    assert (entry.analysis.value, entry.text) == ("NoProblem", "NoWriteableMasterStructureWarning")


def test_a_missing_privilege_is_reported_only_if_automatic_recovery_is_enabled() -> None:
    lacking = "RELOAD: GRANT RELOAD ON *.* TO `o`@`%`"
    servers = server("m"), server("a", "m", lacking_privileges=lacking)
    assert structure(*servers) == {}
    policy = AnalysisPolicy(recovers_master=lambda name, _alias: name == "m:3306")
    (entry,) = findings(*servers, policy=policy)  # even for a replica that has no replicas
    assert entry.analyzed_instance_key == servers[1].key
    assert [code.value for code in entry.structure_analysis] == ["MissingPrivilegesStructureWarning"]
    assert entry.text == "MissingPrivilegesStructureWarning"
    assert mentions(entry.description, "a:3306", lacking)
    assert entry.description in entry.reasons
    assert not entry.actionable


def test_a_writable_replica_is_reported_only_if_automatic_recovery_is_enabled() -> None:
    """A former master may restart writable although it is now a replica."""
    writable_replica = server("a", "m", read_only=False)
    assert structure(server("m"), writable_replica) == {}
    policy = AnalysisPolicy(recovers_master=lambda *_: True)
    (entry,) = findings(server("m"), writable_replica, policy=policy)
    assert entry.text == "WritableReplicaStructureWarning"
    assert "set-read-only -i a:3306" in entry.description
    for replica in (server("a", "m", read_only=True), server("a", "m", read_only=False, is_downtimed=True)):
        assert findings(server("m"), replica, policy=policy) == ()


def test_a_missing_privilege_does_not_hide_a_problem() -> None:
    lacking = {"lacking_privileges": "RELOAD: GRANT RELOAD ON *.* TO `o`@`%`"}
    policy = AnalysisPolicy(recovers_master=lambda *_: True)
    found = finding("m", server("m", "", LOST, lacking), server("a", "m", CANNOT_CONNECT), policy=policy)
    assert found.analysis.value == "DeadMaster"
    assert "RELOAD" not in found.description
    assert any("RELOAD" in reason for reason in found.reasons)


def test_a_reachable_deposed_master_is_reported_if_the_policy_asks_for_it() -> None:
    """It is reported although it has no replicas. The advice depends on the transactions of its successor."""
    gtid = "00000001-0000-0000-0000-000000000000"
    old_key, new_key = InstanceKey("m", 3306), InstanceKey("a", 3306)
    identity = ClusterIdentity(id="c", master_key=new_key, deposed=frozenset({old_key}))
    policy = AnalysisPolicy(reports_deposed=lambda name, _alias: name == "a:3306")

    def found(had: str, policy: AnalysisPolicy = policy) -> tuple[ReplicationAnalysis, ...]:
        old = server("m", read_only=True, gtid_mode="ON", executed_gtid_set=f"{gtid}:{had}")
        new = server("a", gtid_mode="ON", executed_gtid_set=f"{gtid}:1-5")
        follower = server("b", "a", gtid_mode="ON")  # without one, the old master is always reported
        entries = analyze(derive([old, new, follower], [identity], TreePolicy(), NOW), policy)
        return tuple(entry for entry in entries if entry.analyzed_instance_key == old_key)

    (entry,) = found("1-5")
    assert entry.analyzed_instance_key == old_key
    assert entry.text == "DeposedMasterStructureWarning"
    advice = advice_of(entry)[AnalysisCode.DEPOSED_MASTER]
    assert mentions(advice, "`orchestray -c rejoin -i m:3306`", "a:3306") and advice in entry.reasons
    assert not entry.actionable
    (entry,) = found("1-6")
    assert any(mentions(reason, "m:3306", "1 transaction", "a:3306", f"{gtid}:6") for reason in entry.reasons)
    assert found("1-5", AnalysisPolicy()) == ()


def test_a_replica_lost_in_a_failover_is_a_finding_until_it_replicates() -> None:
    lost = {"is_downtimed": True, "downtime_reason": "lost-in-recovery"}
    found = finding("a", server("m"), server("a", "m", CANNOT_CONNECT, lost))
    assert "LostReplicaStructureWarning" in found.structure_analysis
    assert not findings(server("m"), server("a", "m", lost))


def test_a_detached_replica_is_not_advised_to_become_writable() -> None:
    detached = server("a", "//m", CANNOT_CONNECT, read_only=True)
    assert "set-writeable" not in str(findings(detached, server("b", "a")))


def test_a_lossless_master_without_replicas_is_a_finding_with_a_command() -> None:
    found = finding("m", server("m", "", LOSSLESS))
    assert "SemiSyncCommitsBlockedStructureWarning" in found.structure_analysis
    assert "`orchestray -c disable-semi-sync-master -i m:3306`" in found.reasons[-1]
    assert not findings(server("m", "", LOSSLESS, semi_sync_master_clients=1))
