"""Tests constraints between keys, and values that are derived from other keys."""

from __future__ import annotations

from pathlib import Path

import pytest

from services.config import ConfigurationError, load
from tests.unit.config.helpers import loaded, problem_with, write

_RAFT: dict[str, object] = {"RaftEnabled": True, "RaftDataDir": "/r"}
VIOLATIONS: tuple[tuple[dict[str, object], str], ...] = (
    (
        {"ReplicationLagQuery": "select 1", "SlaveLagQuery": "select 2"},
        "ReplicationLagQuery: differs from its synonym SlaveLagQuery; remove SlaveLagQuery",
    ),
    (
        {
            "FailMasterPromotionIfSQLThreadNotUpToDate": True,
            "DelayMasterPromotionIfSQLThreadNotUpToDate": True,
        },
        "FailMasterPromotionIfSQLThreadNotUpToDate: is true, and so is "
        "DelayMasterPromotionIfSQLThreadNotUpToDate; set one of them to false",
    ),
    (
        {"FailMasterPromotionOnLagMinutes": 3},
        "FailMasterPromotionOnLagMinutes: 3 requires ReplicationLagQuery; set that query, or set this key "
        "to 0",
    ),
    (
        {"PostponeReplicaRecoveryOnLagMinutes": 3, "PostponeSlaveRecoveryOnLagMinutes": 4},
        "PostponeReplicaRecoveryOnLagMinutes: is 3, but its synonym PostponeSlaveRecoveryOnLagMinutes is 4; "
        "remove the synonym",
    ),
    (
        {"BackendDB": "sqlite3"},
        'SQLite3DataFile: is empty, but BackendDB is "sqlite"; set it to a file path',
    ),
    (
        {"MySQLOrchestratorHost": "db", "MySQLOrchestratorUser": "orc"},
        'MySQLOrchestratorDatabase: is empty, but BackendDB is "mysql"; set it to the name of a database '
        "dedicated to orchestray",
    ),
    (
        {"BackendDB": "mysql", "MySQLOrchestratorDatabase": "orc", "MySQLOrchestratorUser": "orc"},
        'MySQLOrchestratorHost: is empty, but BackendDB is "mysql"; set it to the host of the backend server',
    ),
    (
        {"MySQLOrchestratorUseMutualTLS": True, "MySQLOrchestratorSSLCertFile": "/c.pem"},
        "MySQLOrchestratorSSLPrivateKeyFile: is empty, but MySQLOrchestratorSSLCertFile is set; set both "
        "the certificate and its private key",
    ),
    (
        {"RaftEnabled": True},
        "RaftDataDir: is empty, but RaftEnabled is true; set it to the path of a directory",
    ),
    (
        {"RaftEnabled": True, "RaftDataDir": "/r", "RaftBind": ""},
        'RaftBind: is empty, but RaftEnabled is true; set it to this node\'s address, as "host:port"',
    ),
    (
        {"LeaseMilliseconds": 1999},
        "LeaseMilliseconds: 1999 is less than twice LeaseRenewMilliseconds (1000), so one slow renewal "
        "would lose the lease; increase it",
    ),
    (
        {**_RAFT, "RaftNodes": ["127.0.0.1:1", "127.0.0.1:2"]},
        'RaftNodes: does not list this node, "127.0.0.1:10008" (RaftAdvertise, or RaftBind); add it with '
        "the same spelling on every node, or set RaftAdvertise to this node's entry",
    ),
    (
        {**_RAFT, "RaftSecret": "short"},
        "RaftSecret: is too short and could be guessed; use at least 16 characters",
    ),
    (
        {**_RAFT, "RaftSSLCertFile": "/c", "RaftSSLCAFile": "/a"},
        "RaftSSLPrivateKeyFile: is empty, but RaftSSLCertFile is set; TLS between members needs all three "
        "files",
    ),
    (
        {"AuthenticationMethod": "multi"},
        'HTTPAuthUser: is empty, but AuthenticationMethod is "multi"; set a user name',
    ),
)
VALID: tuple[dict[str, object], ...] = (
    {"ReplicationLagQuery": "select 1", "SlaveLagQuery": "select 1"},
    {"FailMasterPromotionIfSQLThreadNotUpToDate": True},
    {"FailMasterPromotionOnLagMinutes": 3, "ReplicationLagQuery": "select 1"},
    {"FailMasterPromotionOnLagMinutes": 3, "SlaveLagQuery": "select 1"},
    {"PostponeReplicaRecoveryOnLagMinutes": 3, "PostponeSlaveRecoveryOnLagMinutes": 3},
    {"BackendDB": "sqlite3", "SQLite3DataFile": "/o.db"},
    {"MySQLOrchestratorHost": "db", "MySQLOrchestratorUser": "orc", "MySQLOrchestratorDatabase": "orc"},
    {"BackendDB": "sqlite", "SQLite3DataFile": "/o.db", "MySQLOrchestratorHost": "left over"},
    {"RaftEnabled": True, "RaftDataDir": "/r"},
    {
        **_RAFT,
        "RaftBind": "0.0.0.0",
        "RaftAdvertise": "a",
        "RaftNodes": ["a", "b", "c:7"],
        "RaftSecret": "s" * 16,
    },
    {"RaftNodes": ["a", "a"]},
    {"InstancePollSeconds": 300},
    {"LeaseMilliseconds": 2000},
    {"AuthenticationMethod": "multi", "HTTPAuthUser": "u"},
)


@pytest.mark.parametrize(("values", "problem"), VIOLATIONS)
def test_a_violated_rule_refuses_the_configuration(values: dict[str, object], problem: str) -> None:
    assert problem_with(values) == problem


@pytest.mark.parametrize("values", VALID)
def test_a_valid_combination_of_keys_loads_without_warnings(values: dict[str, object]) -> None:
    assert loaded(**values).warnings == ()


@pytest.mark.parametrize(
    "url", ["http://h:3000", "https://h.example.com:443", "http://[::1]:3000", "HTTP://10.0.0.1:80", ""]
)
def test_a_valid_advertised_address_is_accepted(url: str) -> None:
    assert loaded(HTTPAdvertise=url).settings.HTTPAdvertise == url


@pytest.mark.parametrize(
    ("url", "problem"),
    [
        ("h:3000", "does not start with http"),
        ("ftp://h:1", "does not start with http"),
        ("http://h", "has no port"),
        ("http://:3000", "has no host"),
        ("http://h:3000/", "has extra text"),
        ("http://h:3000/x", "has extra text"),
        ("http://h:99999", "has a port that is not a number within"),
    ],
)
def test_an_advertised_address_has_scheme_host_and_port_and_nothing_else(url: str, problem: str) -> None:
    assert problem_with({"HTTPAdvertise": url}).startswith(f'HTTPAdvertise: "{url}" {problem}')


def test_a_key_with_an_invalid_value_causes_no_further_rule_violations(tmp_path: Path) -> None:
    assert problem_with({"BackendDB": "sqlite", "SQLite3DataFile": 3}).startswith("SQLite3DataFile: 3 is")


def test_a_violation_names_the_files_that_set_the_keys(tmp_path: Path) -> None:
    first = write(tmp_path / "one", {"LeaseRenewMilliseconds": 50})
    second = write(tmp_path / "two", {"LeaseMilliseconds": 100, "ReadOnly": True})
    third = write(tmp_path / "three", {"LeaseRenewMilliseconds": 51})
    with pytest.raises(ConfigurationError) as caught:
        load([first, second, third])
    assert str(caught.value).startswith(f"{second} and {third}: LeaseMilliseconds: 100 is less than twice")


def test_the_longest_dead_server_poll_interval_is_at_least_the_normal_interval() -> None:
    longer = loaded(InstancePollSeconds=301)
    assert (longer.settings.DeadInstancePollSecondsMax, longer.warnings) == (301, ())
    shorter = loaded(InstancePollSeconds=50, DeadInstancePollSecondsMax=40)
    assert shorter.settings.DeadInstancePollSecondsMax == 50
    assert shorter.warnings == (
        "x: DeadInstancePollSecondsMax: 40 is less than InstancePollSeconds (50), which is used instead; "
        "make it at least as large",
    )


def test_auditing_to_the_backend_is_on_by_default() -> None:
    assert loaded().settings.AuditToBackendDB
    assert not loaded(AuditToBackendDB=False).settings.AuditToBackendDB


@pytest.mark.parametrize(
    ("written", "meant"),
    [("", ""), ("/", ""), ("x", "/x"), ("/x", "/x"), ("/x/", "/x"), ("//x/y//", "/x/y")],
)
def test_the_url_prefix_gets_one_leading_and_no_trailing_slash(written: str, meant: str) -> None:
    assert loaded(URLPrefix=written).settings.URLPrefix == meant


@pytest.mark.parametrize(
    ("written", "meant"), [("mysql/master", "mysql/master/"), ("a//", "a/"), ("/", "/"), ("", "/")]
)
def test_the_key_prefix_gets_exactly_one_trailing_slash(written: str, meant: str) -> None:
    assert loaded(KVClusterMasterPrefix=written).settings.KVClusterMasterPrefix == meant
    assert loaded().settings.KVClusterMasterPrefix == "mysql/master/"


def test_raft_advertise_defaults_to_raft_bind() -> None:
    assert loaded().settings.RaftAdvertise == "127.0.0.1:10008"
    assert loaded(RaftBind="10.0.0.1").settings.RaftAdvertise == "10.0.0.1"
    assert loaded(RaftBind="10.0.0.1", RaftAdvertise="h:1").settings.RaftAdvertise == "h:1"


def test_minutes_of_the_recovery_block_count_only_if_the_seconds_are_0() -> None:
    assert loaded().settings.RecoveryPeriodBlockSeconds == 3600
    both = loaded(RecoveryPeriodBlockSeconds=0, RecoveryPeriodBlockMinutes=5)
    assert both.settings.RecoveryPeriodBlockSeconds == 300
    assert both.warnings == ()
    assert loaded(RecoveryPeriodBlockSeconds=0).settings.RecoveryPeriodBlockSeconds == 3600
    assert (
        loaded(RecoveryPeriodBlockSeconds=7, RecoveryPeriodBlockMinutes=5).settings.RecoveryPeriodBlockSeconds
        == 7
    )
    assert loaded(RecoveryPeriodBlockSeconds=300, RecoveryPeriodBlockMinutes=5).warnings == ()
    alone = loaded(RecoveryPeriodBlockMinutes=5)
    assert alone.settings.RecoveryPeriodBlockSeconds == 3600
    assert alone.warnings == (
        "x: RecoveryPeriodBlockMinutes: has no effect, because RecoveryPeriodBlockSeconds is 3600; "
        "set RecoveryPeriodBlockSeconds instead",
    )


def test_the_locked_master_threshold_defaults_to_the_reasonable_lag() -> None:
    assert loaded().settings.ReasonableLockedSemiSyncMasterSeconds == 10
    assert loaded(ReasonableReplicationLagSeconds=7).settings.ReasonableLockedSemiSyncMasterSeconds == 7
    assert loaded(ReasonableLockedSemiSyncMasterSeconds=3).settings.ReasonableLockedSemiSyncMasterSeconds == 3


@pytest.mark.parametrize(("written", "meant"), [(-3, 5), (4, 5), (5, 5), (64, 64), (65, 64)])
def test_the_consul_batch_is_clamped(written: int, meant: int) -> None:
    result = loaded(ConsulMaxKVsPerTransaction=written)
    assert result.settings.ConsulMaxKVsPerTransaction == meant
    assert bool(result.warnings) == (written != meant)


def test_a_deprecated_synonym_sets_the_key_that_replaced_it() -> None:
    settings = loaded(SlaveLagQuery="select 1", PostponeSlaveRecoveryOnLagMinutes=4).settings
    assert settings.ReplicationLagQuery == "select 1"
    assert settings.PostponeReplicaRecoveryOnLagMinutes == 4
    assert loaded(MasterFailoverDetachSlaveMasterHost=True).settings.MasterFailoverDetachReplicaMasterHost
    assert loaded(MasterFailoverDetachReplicaMasterHost=True).settings.MasterFailoverDetachReplicaMasterHost
    assert not loaded().settings.MasterFailoverDetachReplicaMasterHost


def test_lost_replicas_are_detached_unless_the_synonym_is_false_too() -> None:
    assert loaded().settings.DetachLostReplicasAfterMasterFailover
    assert not loaded(
        DetachLostSlavesAfterMasterFailover=False
    ).settings.DetachLostReplicasAfterMasterFailover
    assert loaded(
        DetachLostSlavesAfterMasterFailover=False, DetachLostReplicasAfterMasterFailover=True
    ).settings.DetachLostReplicasAfterMasterFailover
    one_false = loaded(DetachLostReplicasAfterMasterFailover=False)
    assert one_false.settings.DetachLostReplicasAfterMasterFailover
    assert one_false.warnings == (
        "x: DetachLostReplicasAfterMasterFailover: false has no effect while "
        "DetachLostSlavesAfterMasterFailover is true; set DetachLostSlavesAfterMasterFailover to false",
    )


def test_automatic_pseudo_gtid_overrides_four_keys() -> None:
    result = loaded(AutoPseudoGTID=True, PseudoGTIDPattern="mine", DetectPseudoGTIDQuery="mine")
    assert result.settings.PseudoGTIDPattern == "drop view if exists `_pseudo_gtid_`"
    assert result.settings.PseudoGTIDPatternIsFixedSubstring is True
    assert result.settings.PseudoGTIDMonotonicHint == "asc:"
    assert result.settings.DetectPseudoGTIDQuery == "select 1"
    assert loaded(DetectPseudoGTIDQuery="mine").settings.DetectPseudoGTIDQuery == "mine"


@pytest.mark.parametrize(
    "values",
    [
        {"ServeAgentsHttp": True},
        {"AutoPseudoGTID": True},
        {"PseudoGTIDPattern": "x"},
        {"SkipMaxScaleCheck": False},
        {"GraphiteAddr": "h:2003"},
    ],
)
def test_enabling_an_unsupported_feature_causes_a_warning(values: dict[str, object]) -> None:
    (name,) = values
    assert loaded(**values).warnings[0] == (
        f"x: {name}: has no effect: orchestray does not support this; remove it"
    )


def test_basic_authentication_without_a_user_causes_a_warning() -> None:
    assert loaded(AuthenticationMethod="basic").warnings == (
        'x: AuthenticationMethod: is "basic", but HTTPAuthUser is empty; set a user name',
    )


@pytest.mark.parametrize(
    ("values", "warning"),
    [
        (
            {"PreventCrossDataCenterMasterFailover": True},
            "PreventCrossDataCenterMasterFailover: has no effect, because server locations are unknown; set "
            "DataCenterPattern or DetectDataCenterQuery",
        ),
        (
            {"PreventCrossRegionMasterFailover": True, "DataCenterPattern": "(.)"},
            "PreventCrossRegionMasterFailover: has no effect, because server locations are unknown; set "
            "RegionPattern or DetectRegionQuery",
        ),
        (
            {"MasterFailoverDetachReplicaMasterHost": True},
            "MasterFailoverDetachReplicaMasterHost: has no effect while "
            "ApplyMySQLPromotionAfterMasterFailover is true, because the promoted server's replication "
            "source is reset; remove it",
        ),
        (
            {"MasterFailoverDetachSlaveMasterHost": True},
            "MasterFailoverDetachSlaveMasterHost: has no effect while "
            "ApplyMySQLPromotionAfterMasterFailover is true, because the promoted server's replication "
            "source is reset; remove it",
        ),
    ],
)
def test_an_ineffective_promotion_setting_causes_a_warning(values: dict[str, object], warning: str) -> None:
    assert loaded(**values).warnings == (f"x: {warning}",)


def test_effective_promotion_settings_cause_no_warning() -> None:
    assert not loaded(
        PreventCrossDataCenterMasterFailover=True,
        DetectDataCenterQuery="select 'x'",
        PreventCrossRegionMasterFailover=True,
        RegionPattern="(.)",
        MasterFailoverDetachReplicaMasterHost=True,
        ApplyMySQLPromotionAfterMasterFailover=False,
    ).warnings


def test_an_even_number_of_raft_members_causes_a_warning() -> None:
    nodes = ["127.0.0.1", "127.0.0.1:2"]
    (warning,) = loaded(**_RAFT, RaftNodes=nodes, RaftSecret="s" * 16).warnings
    assert "RaftNodes: lists 2 members, which tolerate no more failures than 1 would" in warning


def test_several_raft_members_without_a_secret_cause_a_warning() -> None:
    nodes = ["127.0.0.1", "127.0.0.1:2", "127.0.0.1:3"]
    files = {"RaftSSLCertFile": "/c", "RaftSSLPrivateKeyFile": "/k", "RaftSSLCAFile": "/a"}
    (warning,) = loaded(**_RAFT, **files, RaftNodes=nodes).warnings
    assert "RaftSecret: is empty, so followers refuse changes" in warning
    assert not loaded(**_RAFT, **files, RaftNodes=nodes[:1]).warnings
