"""Tests the validation of single values, and the resulting errors and warnings."""

from __future__ import annotations

from pathlib import Path

import pytest

from services.config import hostname_matches
from tests.unit.config.helpers import loaded, problem_with, warning_for


@pytest.mark.parametrize(
    ("name", "value", "problem"),
    [
        ("ReadOnly", 1, "ReadOnly: 1 is a number; use true or false"),
        ("ReadOnly", "1", 'ReadOnly: "1" is a string; use true or false'),
        (
            "InstancePollSeconds",
            "5s",
            'InstancePollSeconds: "5s" is a string; use a whole number from 1 to 2147483647',
        ),
        (
            "InstancePollSeconds",
            True,
            "InstancePollSeconds: true is true or false; use a whole number from 1 to 2147483647",
        ),
        (
            "InstancePollSeconds",
            5.5,
            "InstancePollSeconds: 5.5 is not a whole number; use a whole number from 1 to 2147483647",
        ),
        (
            "InstancePollSeconds",
            -1,
            "InstancePollSeconds: -1 is out of range; use a whole number from 1 to 2147483647",
        ),
        (
            "DeadInstancePollSecondsMultiplyFactor",
            0.5,
            "DeadInstancePollSecondsMultiplyFactor: 0.5 is out of range; use a number from 1 to 1000",
        ),
        ("PowerAuthUsers", "joe", 'PowerAuthUsers: "joe" is a string; use a list of strings, such as ["…"]'),
        (
            "PowerAuthUsers",
            ["joe", 3],
            "PowerAuthUsers: entry 2: 3 is a number; use a string in double quotes",
        ),
        (
            "ClusterNameToAlias",
            ["a"],
            'ClusterNameToAlias: ["a"] is a list; use an object, such as {"…": …}',
        ),
        (
            "ClusterNameToAlias",
            {"a": 3},
            'ClusterNameToAlias: entry "a": 3 is a number; use a string in double quotes',
        ),
        (
            "AuthenticationMethod",
            "ldap",
            'AuthenticationMethod: "ldap" is not a valid option; use one of "", "none", "basic", "multi", '
            '"proxy", '
            '"token", "oauth"',
        ),
        ("BackendDB", "postgres", 'BackendDB: "postgres" is not a valid option; use "sqlite" or "mysql"'),
        ("SQLite3DataFile", "a\0b", 'SQLite3DataFile: "a\\u0000b" contains a NUL character; remove it'),
        (
            "WebMessage",
            "\ud800",
            'WebMessage: "\\ud800" contains an unpaired Unicode surrogate; remove it',
        ),
        (
            "StatusEndpoint",
            "api/status",
            'StatusEndpoint: "api/status" is not an absolute URL path; write it as "/path"',
        ),
        ("URLPrefix", "a b", 'URLPrefix: "a b" is not a valid URL path; write it as "/prefix"'),
        (
            "RaftBind",
            "a b:1",
            'RaftBind: "a b:1" is not a server address; write "host:port", with a port within 1..65535',
        ),
        (
            "SetupName",
            "my setup",
            'SetupName: "my setup" is not valid in a lock name; use 1 to 32 of the characters A-Z a-z 0-9 _ '
            "-",
        ),
        (
            "LeaseRenewMilliseconds",
            9,
            "LeaseRenewMilliseconds: 9 is out of range; use a whole number from 10 to 2147483647",
        ),
    ],
)
def test_the_error_for_an_invalid_value_names_key_value_and_fix(
    name: str, value: object, problem: str
) -> None:
    assert problem_with({name: value}) == problem


IGNORED = "ignored for now"
TOLERATED: tuple[tuple[str, object, object, str], ...] = (
    (
        "InstancePollSeconds",
        0,
        5,
        "0 is out of range; use a whole number from 1 to 2147483647; using 5 for now",
    ),
    (
        "MySQLConnectTimeoutSeconds",
        -1,
        2,
        "-1 is out of range; use a whole number from 1 to 2147483647; using 2 for now",
    ),
    (
        "DefaultInstancePort",
        65536,
        3306,
        "65536 is out of range; use a whole number from 1 to 65535; using 3306 for now",
    ),
    (
        "RecoveryPeriodBlockSeconds",
        10**10,
        2**31 - 1,
        "10000000000 is out of range; use a whole number from 0 to 2147483647; using 2147483647 for now",
    ),
    ("ReadOnly", None, False, "is null, which is treated as not given; remove it or give a value"),
    ("PowerAuthUsers", ["joe", None], ("joe",), f"entry 2: is null; remove it; {IGNORED}"),
    (
        "MySQLHostnameResolveMethod",
        "SELECT @@report_host",
        "none",
        '"SELECT @@report_host" is not a valid option; use one of "", "none", "default", "hostname", '
        '"@@hostname", "report_host", "@@report_host"; using "none" for now',
    ),
    (
        "StatusEndpoint",
        "",
        "/api/status",
        '"" is not an absolute URL path; write it as "/path"; using "/api/status" for now',
    ),
    (
        "ConsulKVStoreProvider",
        "",
        "consul",
        '"" is not a valid option; use one of "consul", "consul-txn"; using "consul" for now',
    ),
    (
        "DiscoverySeeds",
        ["db1:3306", "db1:0"],
        ("db1:3306",),
        'entry 2: "db1:0" is not a server address; write "host:port", with a port within 1..65535; '
        + IGNORED,
    ),
)


@pytest.mark.parametrize(("name", "value", "taken", "warning"), TOLERATED)
def test_a_bad_value_that_orchestrator_tolerates_is_replaced_with_a_warning(
    name: str, value: object, taken: object, warning: str
) -> None:
    assert warning_for({name: value}) == f"{name}: {warning}"
    assert getattr(loaded(**{name: value}).settings, name) == taken


def test_orchestrays_own_keys_are_read_strictly() -> None:
    assert "is out of range" in problem_with({"HookTimeoutSeconds": 0})


def test_empty_lists_and_maps_may_be_null_as_dump_config_prints_them() -> None:
    result = loaded(OAuthScopes=None, PowerAuthUsers=None, ClusterNameToAlias=None)
    assert result.warnings == ()
    assert (result.settings.PowerAuthUsers, dict(result.settings.ClusterNameToAlias)) == ((), {})


def test_an_in_memory_sqlite_store_is_replaced_by_a_file(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", "/state")
    memory = {"BackendDB": "sqlite", "SQLite3DataFile": ":memory:"}
    assert warning_for(memory) == (
        'SQLite3DataFile: ":memory:" is lost when the process exits; use the path of a file; using '
        '"/state/orchestray/in-memory.db" for now'
    )
    assert loaded(**memory).settings.SQLite3DataFile == "/state/orchestray/in-memory.db"


@pytest.mark.parametrize("name", ["", "x" * 33, "a'b", "ä", "a\n"])
def test_the_setup_name_must_be_valid_in_a_lock_name(name: str) -> None:
    assert "is not valid in a lock name" in problem_with({"SetupName": name})
    assert loaded(SetupName="x" * 32).settings.SetupName == "x" * 32


@pytest.mark.parametrize(
    "name",
    [
        "DiscoveryIgnoreHostnameFilters",
        "DiscoveryIgnoreReplicaHostnameFilters",
        "DiscoveryIgnoreMasterHostnameFilters",
        "DiscoveryIgnoreReplicationUsernameFilters",
        "ProblemIgnoreHostnameFilters",
        "OSCIgnoreHostnameFilters",
        "RecoveryIgnoreHostnameFilters",
        "PromotionIgnoreHostnameFilters",
        "RecoverMasterClusterFilters",
        "RecoverIntermediateMasterClusterFilters",
    ],
)
def test_an_invalid_pattern_in_a_filter_list_is_ignored(name: str) -> None:
    warning = warning_for({name: ["(open", "fine"]})
    assert warning.startswith(f'{name}: entry 1: "(open" is not a valid regular expression (')
    assert warning.endswith(f"correct it; {IGNORED}")
    assert getattr(loaded(**{name: ["(open", "fine"]}).settings, name) == ("fine",)


@pytest.mark.parametrize("name", ["DataCenterPattern", "RegionPattern", "PhysicalEnvironmentPattern"])
def test_a_location_pattern_is_ignored_if_invalid_or_without_a_capture_group(name: str) -> None:
    assert "is not a valid regular expression" in warning_for({name: "(open"})
    assert "has no capture group" in warning_for({name: "dc[0-9]"})
    assert getattr(loaded(**{name: "dc[0-9]"}).settings, name) == ""
    assert getattr(loaded(**{name: "(dc[0-9])"}).settings, name) == "(dc[0-9])"
    assert getattr(loaded(**{name: ""}).settings, name) == ""


def test_other_invalid_patterns_are_ignored_except_in_orchestrays_own_keys() -> None:
    assert "is not a valid regular expression" in warning_for({"RejectHostnameResolvePattern": "(open"})
    aliases = {"(open": "x", "fine": "y"}
    assert "is not a valid regular expression" in warning_for({"ClusterNameToAlias": aliases})
    assert dict(loaded(ClusterNameToAlias=aliases).settings.ClusterNameToAlias) == {"fine": "y"}
    assert '"(open" is not a valid' in problem_with({"FailureHoldDownMillisecondsByCluster": {"(open": 1}})


@pytest.mark.parametrize(
    ("pattern", "matches", "does_not"),
    [
        ("^[[:alpha:]]+$", "db", "db1"),
        ("^[^[:digit:][:punct:]]$", "a", "-"),
        (r"^db\z", "db", "db1"),
        (r"^[\\z]+$", r"\z", "db"),
        ("(?i)^DB", "db", "x"),
    ],
)
def test_patterns_in_go_syntax_keep_their_meaning(pattern: str, matches: str, does_not: str) -> None:
    read = loaded(PromotionIgnoreHostnameFilters=[pattern])
    assert read.warnings == ()
    assert hostname_matches(read.settings.PromotionIgnoreHostnameFilters, matches)
    assert not hostname_matches(read.settings.PromotionIgnoreHostnameFilters, does_not)


def test_an_empty_entry_of_a_filter_list_causes_a_warning() -> None:
    assert "would match every host" in warning_for({"DiscoveryIgnoreHostnameFilters": [""]})
    for entry in ("", "alias=", "alias~="):
        assert "matches no cluster" in warning_for({"RecoverMasterClusterFilters": [entry]})


def test_option_values_are_case_insensitive_and_normalized() -> None:
    settings = loaded(
        AuthenticationMethod="BASIC",
        HTTPAuthUser="u",
        PrependMessagesWithOrcIdentity="fqdn",
        HostnameResolveMethod="CName",
        MySQLHostnameResolveMethod="",
        ConsulScheme="HTTPS",
    ).settings
    assert settings.AuthenticationMethod == "basic"
    assert settings.PrependMessagesWithOrcIdentity == "FQDN"
    assert settings.HostnameResolveMethod == "cname"
    assert settings.MySQLHostnameResolveMethod == ""
    assert settings.ConsulScheme == "https"


@pytest.mark.parametrize(
    ("written", "meant"),
    [("", "mysql"), ("mysql", "mysql"), ("MySQL", "mysql"), ("sqlite3", "sqlite"), ("SQLite", "sqlite")],
)
def test_the_backend_name_is_normalized(written: str, meant: str) -> None:
    settings = loaded(BackendDB=written, SQLite3DataFile="/tmp/x.db").settings
    assert settings.BackendDB == meant
    assert settings.uses_sqlite == (meant == "sqlite")


def test_integers_are_converted_to_floats_and_lists_to_tuples() -> None:
    settings = loaded(DeadInstancePollSecondsMultiplyFactor=2, PowerAuthUsers=["a", "b"]).settings
    assert settings.DeadInstancePollSecondsMultiplyFactor == 2.0
    assert isinstance(settings.DeadInstancePollSecondsMultiplyFactor, float)
    assert settings.PowerAuthUsers == ("a", "b")


def test_signed_keys_accept_negative_numbers_within_their_range() -> None:
    settings = loaded(
        GraphitePollSeconds=-1, MySQLTopologyMaxAllowedPacket=-1, SeedAcceptableBytesDiff=-(2**63)
    ).settings
    assert settings.GraphitePollSeconds == -1
    assert settings.SeedAcceptableBytesDiff == -(2**63)
    assert "from -1 to" in warning_for({"MySQLTopologyMaxAllowedPacket": -2})


def test_relative_paths_become_absolute(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    settings = loaded(SQLite3DataFile="data/o.db", RaftDataDir="/var/raft", SSLCertFile="").settings
    assert settings.SQLite3DataFile == str(tmp_path / "data" / "o.db")
    assert settings.RaftDataDir == "/var/raft"
    assert settings.SSLCertFile == ""


def test_a_long_value_is_truncated_in_the_error() -> None:
    problem = problem_with({"ReadOnly": "x" * 100_000})
    assert len(problem) < 200
    assert "…" in problem


def test_the_node_directory_defaults_to_the_sqlite_path_or_the_state_home(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    file = {"BackendDB": "sqlite", "SQLite3DataFile": "/data/o.db", "ListenAddress": "h:3100"}
    assert loaded(**file).settings.node_directory() == Path("/data/o.db.node-3100")
    assert loaded(**file, NodeDirectory="/n").settings.node_directory() == Path("/n")
    monkeypatch.setenv("XDG_STATE_HOME", "/state")
    mysql = loaded(BackendDB="mysql", SQLite3DataFile="/data/o.db", SetupName="west").settings
    assert mysql.node_directory() == Path("/state/orchestray/west.node-3000")
    monkeypatch.delenv("XDG_STATE_HOME")
    monkeypatch.setenv("HOME", "/home/o")
    assert mysql.node_directory() == Path("/home/o/.local/state/orchestray/west.node-3000")


@pytest.mark.parametrize(
    ("name", "written", "meant"),
    [
        *(("InstancePollSeconds", written, 7) for written in ("7", 7.0, "7.0")),
        *(("ReadOnly", written, True) for written in ("true", "True")),
        ("TestReplicationLogins", "false", False),
    ],
)
def test_values_are_read_as_configuration_tools_write_them(name, written, meant):
    value = getattr(loaded(**{name: written}).settings, name)
    assert (value, type(value)) == (meant, type(meant))
