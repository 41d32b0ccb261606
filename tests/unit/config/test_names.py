"""Tests key names that differ in case or are repeated, misspelt, obsolete or unknown."""

from __future__ import annotations

from pathlib import Path

import pytest

from services.config import KEYS, ConfigurationError, from_mapping, load
from services.config.key_names import IGNORED_KEYS, nearest_key
from tests.unit.config.helpers import problem_with, problems_of, warning_for, write

OBSOLETE = [
    "DatabaselessMode__experimental",
    "BufferBinlogEvents",
    "BinlogFileHistoryDays",
    "MaintenanceOwner",
    "ReadLongRunningQueries",
    "DiscoveryPollSeconds",
    "ActiveNodeExpireSeconds",
    "AuditPageSize",
    "SlaveStartPostWaitMilliseconds",
    "MySQLTopologyMaxPoolConnections",
    "MaintenancePurgeDays",
    "MaintenanceExpireMinutes",
    "HttpTimeoutSeconds",
    "AgentAutoDiscover",
    "PseudoGTIDCoordinatesHistoryHeuristicMinutes",
    "PseudoGTIDPreferIndependentMultiMatch",
    "MaxOutdatedKeysToShow",
    "StatusSimpleHealth",
]


@pytest.mark.parametrize("written", ["instancepollseconds", "INSTANCEPOLLSECONDS", "instancePollSeconds"])
def test_names_match_in_any_case(written: str) -> None:
    assert from_mapping({written: 7}).settings.InstancePollSeconds == 7


def test_the_last_value_of_a_duplicate_key_wins(tmp_path: Path) -> None:
    path = write(tmp_path / "f", '{"Debug": true, "Debug": false, "ReadOnly": false, "readonly": true}')
    loaded = load([path])
    assert (loaded.settings.Debug, loaded.settings.ReadOnly) == (False, True)
    assert loaded.warnings == (
        f"{path}: Debug: is set twice, so the last value is used; keep only one",
        f"{path}: ReadOnly: is the same key as readonly, so the last value is used; keep only one",
    )
    assert len(problems_of('{"Debug": true, "Debug": true, "Debug": true}', tmp_path, strict=True)) == 1


def test_a_repeated_unknown_key_causes_only_one_warning(tmp_path: Path) -> None:
    path = write(
        tmp_path / "f", '{"#": "one", "Debug": true, "#": "two", "AuditPageSize": 1, "AuditPageSize": 2}'
    )
    loaded = load([path])
    assert loaded.settings.Debug
    assert [warning.split(": ")[1] for warning in loaded.warnings] == ['"#"', "AuditPageSize"]


def test_the_last_value_of_a_duplicate_map_entry_wins(tmp_path: Path) -> None:
    path = write(tmp_path / "f", '{"ClusterNameToAlias": {"a": "b", "a": "c"}}')
    loaded = load([path])
    assert dict(loaded.settings.ClusterNameToAlias) == {"a": "c"}
    assert loaded.warnings == (
        f'{path}: ClusterNameToAlias: has "a" twice, so the last value is used; keep only one',
    )


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("InstancePollSecond", "InstancePollSeconds"),
        ("InstancePolSecond", "InstancePollSeconds"),
        ("InstnacePollSeconds", "InstancePollSeconds"),
        ("xInstancePollSecondsx", "InstancePollSeconds"),
        ("recovermasterclusterfilter", "RecoverMasterClusterFilters"),
        ("ExpectFailureAnalysisConsensus", "ExpectFailureAnalysisConcensus"),
        ("FailureHoldDownMiliseconds", "FailureHoldDownMilliseconds"),
        ("MySQLTopologyUsers", "MySQLTopologyUser"),
    ],
)
def test_a_misspelt_key_causes_a_warning_with_a_suggestion(written: str, meant: str) -> None:
    assert warning_for({written: 1}) == f"{written}: is not a known key and is ignored; did you mean {meant}?"


def test_a_key_that_is_already_set_is_not_suggested() -> None:
    assert warning_for({"MySQLTopologyUseIP": False, "MySQLTopologyUser": "orc"}) == (
        "MySQLTopologyUseIP: is not a known key and is ignored; remove it or correct its name"
    )


def test_a_misspelt_required_key_is_an_error_with_a_suggestion() -> None:
    assert problem_with({"BackendDB": "sqlite", "SQLite3DataFil": "/o.db"}) == (
        "SQLite3DataFil: is not a known key; did you mean SQLite3DataFile?"
    )


def test_an_unknown_key_without_a_close_match_is_a_warning() -> None:
    loaded = from_mapping({"RecoveryPollSeconds": 10, "_comment": "mine"}, "f")
    assert loaded.warnings == (
        "f: RecoveryPollSeconds: is not a known key and is ignored; remove it or correct its name",
        "f: _comment: is not a known key and is ignored; remove it or correct its name",
    )


def test_no_key_is_suggested_at_an_edit_distance_of_three() -> None:
    assert nearest_key("InstancePollSec") is None
    assert nearest_key("xyzDebug") is None
    assert nearest_key("") is None


@pytest.mark.parametrize("name", OBSOLETE)
def test_an_obsolete_key_is_known_and_ignored(name: str) -> None:
    loaded = from_mapping({name.upper(): object()}, "f")
    assert loaded.warnings == (
        f"f: {name.upper()}: is a key of other versions of orchestrator and has no effect; it can be removed",
    )


def test_the_ignored_keys_are_orchestrators_obsolete_keys() -> None:
    assert sorted(IGNORED_KEYS) == sorted(OBSOLETE)
    assert not set(IGNORED_KEYS) & set(KEYS)


@pytest.mark.parametrize("name", ["RecoveryPollSeconds", "AuditPageSize"])
def test_strict_mode_rejects_unknown_and_obsolete_keys(name: str, tmp_path: Path) -> None:
    (problem,) = problems_of({name: 1, "Debug": True}, tmp_path, strict=True)
    assert problem.startswith(f"{name}: ")
    with pytest.raises(ConfigurationError):
        from_mapping({name: 1}, strict=True)


def test_a_long_key_name_with_a_newline_is_escaped_and_truncated() -> None:
    (warning,) = from_mapping({"a\nb" + "x" * 500: 1}, "f").warnings
    assert "\n" not in warning
    assert len(warning) < 200


def test_a_file_of_thousands_of_keys_is_refused_at_once(tmp_path: Path) -> None:
    path = write(tmp_path / "f", {f"MySQLTopologyUse{number}": 1 for number in range(5000)})
    with pytest.raises(ConfigurationError, match=r"f: has 5000 keys; is it a configuration file\?$"):
        load([path])


def test_suggestions_agree_with_a_naive_edit_distance() -> None:
    def edit_distance(left: str, right: str) -> int:
        row = list(range(len(right) + 1))
        for i, a in enumerate(left, 1):
            above, row = row, [i]
            for j, b in enumerate(right, 1):
                row.append(min(above[j] + 1, row[-1] + 1, above[j - 1] + (a != b)))
        return row[-1]

    for name in (
        "ReadOly",
        "UseSSH",
        "UseTLS",
        "RaftBid",
        "Debugger",
        "PowerAuthUser",
        "ZkAdres",
        "SSLCertFiles",
    ):
        distance, meant = min((edit_distance(name.lower(), known.lower()), known) for known in KEYS)
        found = nearest_key(name)
        assert (found is None) == (distance > 2), name
        if found is not None:
            assert edit_distance(name.lower(), found.lower()) == distance, (name, meant)
