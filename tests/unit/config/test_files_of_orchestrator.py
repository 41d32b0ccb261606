"""Configuration files that work with orchestrator are accepted, with a warning for each dubious key."""

from __future__ import annotations

from pathlib import Path

import pytest

from services.config import (
    ConfigurationError,
    LoadedConfiguration,
    from_mapping,
    load,
    load_values,
    raft_defaults,
)
from services.config.raft_rules import own_raft_address, raft_members
from services.leadership.raft.from_settings import raft_config
from tests.support.paths import ROOT

FILES = ROOT / "tests" / "data" / "orchestrator"


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


_RAFT = {"RaftEnabled": True, "RaftDataDir": "/r", "RaftSecret": "s" * 16}


def load_sample(name: str) -> LoadedConfiguration:
    return load([FILES / f"{name}.conf.json"], env={})


@pytest.mark.parametrize(
    ("name", "warnings"),
    [
        (
            "same-key-twice-same-value",
            ["VerifyReplicationFilters: is set twice, so the last value is used; keep only one"],
        ),
        ("null-lists-of-dump-config", []),
        (
            "unknown-key-near-one-that-is-there",
            ["MySQLTopologyUseIP: is not a known key and is ignored; remove it or correct its name"],
        ),
        (
            "unknown-resolve-method",
            [
                'MySQLHostnameResolveMethod: "SELECT @@report_host" is not a valid option; use one of "", '
                '"none", "default", "hostname", "@@hostname", "report_host", "@@report_host"; using "none" '
                "for now"
            ],
        ),
        (
            "misspelt-agent-key",
            ["AgentsSSLSkipVerify: is not a known key and is ignored; did you mean AgentSSLSkipVerify?"],
        ),
        (
            "obsolete-key-warned-under-another-name",
            [
                "MasterFailoverDetachSlaveMasterHost: has no effect while "
                "ApplyMySQLPromotionAfterMasterFailover is true, because the promoted server's replication "
                "source is reset; remove it"
            ],
        ),
        ("empty-backend", []),
        (
            "raft-number-and-name",
            [
                'RaftBind: refers to the same host as "localhost:10008" in RaftNodes; '
                "set RaftAdvertise to that entry"
            ],
        ),
    ],
)
def test_a_sample_file_is_accepted_with_the_expected_warnings(name: str, warnings: list[str]) -> None:
    file = FILES / f"{name}.conf.json"
    assert list(load_sample(name).warnings) == [f"{file}: {warning}" for warning in warnings]


def test_an_empty_backend_is_mysql() -> None:
    assert not load_sample("empty-backend").settings.uses_sqlite


def test_an_invalid_data_center_pattern_is_ignored_with_a_warning() -> None:
    loaded = load_sample("invalid-datacenter-pattern")
    assert loaded.settings.DataCenterPattern == ""
    (warning,) = loaded.warnings
    assert ': DataCenterPattern: "dc\\\\d[.]([^.]+" is not a valid regular expression (' in warning


def test_a_missing_credentials_file_causes_a_single_error() -> None:
    with pytest.raises(ConfigurationError) as caught:
        load_sample("missing-credentials-file")
    (problem,) = caught.value.problems
    assert "MySQLOrchestratorCredentialsConfigFile: " in problem
    assert "none-such.cnf: cannot be read" in problem


@pytest.mark.parametrize(
    ("name", "password"), [("escape-in-double-quotes", "pa\tss"), ("backslash-unquoted", "pa\\ss")]
)
def test_a_credentials_file_is_read_as_mysql_reads_it(name: str, password: str) -> None:
    settings = from_mapping({"MySQLTopologyCredentialsConfigFile": str(FILES / f"{name}.cnf")}).settings
    assert settings.MySQLTopologyPassword.reveal() == password


def test_loading_for_offline_analysis_does_not_need_the_credentials_file() -> None:
    file = FILES / "analyze-away-from-the-server.conf.json"
    assert load_values(file).warnings == ()
    with pytest.raises(ConfigurationError, match=r"orchestrator-topology\.cnf: cannot be read"):
        load([file])


class TestRaftWithoutASecret:
    def test_the_secret_is_derived_from_the_topology_account(self) -> None:
        raft = {"RaftEnabled": True, "RaftDataDir": "/r", "RaftBind": "10.0.0.1"}
        derived, same, other = (
            from_mapping({**raft, "MySQLTopologyUser": "orc", "MySQLTopologyPassword": password}, "x")
            for password in ("s3cret", "s3cret", "another")
        )
        assert len(derived.settings.RaftSecret.reveal()) == 64
        assert derived.settings.RaftSecret == same.settings.RaftSecret != other.settings.RaftSecret
        assert "derived from MySQLTopologyUser and MySQLTopologyPassword" in derived.warnings[0]
        assert "s3cret" not in repr(derived)
        assert derived.settings.RaftSecret.reveal() not in repr(derived)

    def test_no_secret_is_derived_for_a_lone_member_on_loopback_or_if_one_is_configured(self) -> None:
        raft = {"RaftEnabled": True, "RaftDataDir": "/r", "MySQLTopologyPassword": "s3cret"}
        assert not from_mapping(raft).settings.RaftSecret
        nodes = [f"127.0.0.1:{port}" for port in (10008, 10009, 10010)]
        assert from_mapping({**raft, "RaftNodes": nodes}).settings.RaftSecret
        own = {**raft, "RaftBind": "10.0.0.1", "RaftSecret": "s" * 16}
        assert from_mapping(own).settings.RaftSecret.reveal() == "s" * 16


def test_the_node_finds_its_raft_entry_by_resolved_address() -> None:
    settings = load_sample("raft-number-and-name").settings
    assert own_raft_address(settings) in raft_members(settings)
    assert str(own_raft_address(settings)) == "localhost:10008"


@pytest.mark.parametrize(
    ("own", "entry"),
    [
        ({"RaftAdvertise": "orc-0.ns"}, "orc-0.ns.svc:10008"),
        ({"RaftAdvertise": "orc-0.ns.svc.cluster.local"}, "orc-0.ns.svc:10008"),
        ({"RaftBind": "0.0.0.0"}, "orc-1.ns.svc:10008"),
        ({"RaftBind": "0.0.0.0", "RaftAdvertise": "orc-2.ns.svc"}, "orc-2.ns.svc:10008"),
    ],
)
def test_the_node_finds_its_raft_entry_by_host_name(
    monkeypatch: pytest.MonkeyPatch, own: dict[str, str], entry: str
) -> None:
    monkeypatch.setattr(raft_defaults, "_own_name", lambda: "orc-1")
    nodes = [f"orc-{number}.ns.svc:10008" for number in range(3)]
    settings = from_mapping({**_RAFT, "RaftNodes": nodes, **own}).settings
    assert str(own_raft_address(settings)) == entry


@pytest.mark.parametrize("operator", ["percona", "bitpoke"])
def test_files_from_kubernetes_operators_are_accepted(operator: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The files were reconstructed from the sources of Percona's and bitpoke's operators."""
    monkeypatch.chdir(FILES)  # the credentials file has a relative path
    settings = load_sample(f"{operator}-operator").settings
    assert own_raft_address(settings) in raft_members(settings)
    assert raft_config(settings).secret
    assert settings.MySQLTopologyUser == "orchestrator"


def test_an_ambiguous_raft_advertise_name_is_refused() -> None:
    nodes = ["orc.fra.example.invalid", "orc.ams.example.invalid"]
    with pytest.raises(ConfigurationError, match="does not list this node"):
        from_mapping({**_RAFT, "RaftNodes": nodes, "RaftAdvertise": "orc"})


def test_a_loopback_listen_address_in_a_raft_cluster_causes_a_warning() -> None:
    raft = {"RaftEnabled": True, "RaftDataDir": "/r", "RaftBind": "10.0.0.1", "RaftSecret": "s" * 16}
    alone = {**raft, "ListenAddress": "127.0.0.1:3000", "RaftNodes": ["10.0.0.1", "10.0.0.2", "10.0.0.3"]}
    (warning,) = from_mapping(alone, "x").warnings
    assert warning == (
        'x: ListenAddress: "127.0.0.1:3000" is reachable only from this host, but the other RaftNodes need '
        'access; set ListenAddress to ":3000", or HTTPAdvertise to the URL of a proxy for this node'
    )
    assert not from_mapping({**alone, "ListenAddress": ":3000"}).warnings
    assert not from_mapping({**alone, "HTTPAdvertise": "http://proxy:80"}).warnings
