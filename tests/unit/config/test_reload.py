"""Tests reloading, the demo settings, and which changed keys need a restart."""

from __future__ import annotations

import dataclasses
import os
from pathlib import Path

import pytest

from services.config import (
    KEYS,
    ConfigurationError,
    LoadedConfiguration,
    Settings,
    changed_keys,
    from_mapping,
    load,
    needs_restart,
    reload,
    settings_for_demo,
)
from tests.unit.config.helpers import write


def test_a_key_removed_from_the_file_returns_to_its_default(tmp_path: Path) -> None:
    """In orchestrator, such a key keeps its old value."""
    path = write(tmp_path / "f", {"InstancePollSeconds": 2, "Debug": True, "ClusterNameToAlias": {"a": "b"}})
    before = load([path])
    write(path, {"Debug": True, "ReadOnly": True})
    after = reload(before)
    assert after.settings.InstancePollSeconds == 5
    assert dict(after.settings.ClusterNameToAlias) == {}
    assert after.settings.ReadOnly
    assert changed_keys(before.settings, after.settings) == (
        "ReadOnly",
        "InstancePollSeconds",
        "ClusterNameToAlias",
    )


def test_a_reload_is_all_or_nothing(tmp_path: Path) -> None:
    first = write(tmp_path / "one", {"Debug": False})
    second = write(tmp_path / "two", {"InstancePollSeconds": 2})
    before = load([first, second])
    kept = dataclasses.replace(before.settings)
    write(first, {"Debug": True})
    write(second, {"InstancePollSeconds": -2})
    with pytest.raises(ConfigurationError, match="InstancePollSeconds: -2 is out of range"):
        reload(before)
    assert before.settings == kept
    second.unlink()
    with pytest.raises(ConfigurationError, match="cannot be read"):
        reload(before)
    write(second, {})
    assert reload(before).settings.Debug


def test_an_extra_file_overrides_values_and_is_kept_for_later_reloads(tmp_path: Path) -> None:
    main = write(tmp_path / "main", {"InstancePollSeconds": 2, "Debug": True})
    extra = write(tmp_path / "extra", {"InstancePollSeconds": 3})
    once = reload(load([main]), extra)
    assert (once.settings.InstancePollSeconds, once.settings.Debug) == (3, True)
    assert once.sources == (main, extra)
    assert reload(once).settings.InstancePollSeconds == 3
    assert reload(once, extra).sources == (main, extra)


def test_a_missing_extra_file_is_an_error(tmp_path: Path) -> None:
    before = load([write(tmp_path / "main", {})])
    with pytest.raises(ConfigurationError, match="none: cannot be read"):
        reload(before, tmp_path / "none")


def test_a_reload_reads_the_same_files_after_a_change_of_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    write(tmp_path / "f", {"Debug": True})
    before = load([Path("f")])
    assert before.sources == (tmp_path / "f",)
    monkeypatch.chdir(os.sep)
    assert reload(before).settings.Debug


def test_strict_mode_also_applies_to_a_reload(tmp_path: Path) -> None:
    path = write(tmp_path / "f", {})
    before = load([path], strict=True)
    write(path, {"AuditPageSize": 3})
    with pytest.raises(ConfigurationError, match="AuditPageSize"):
        reload(before)


def test_a_reload_clears_warnings_that_no_longer_apply(tmp_path: Path) -> None:
    path = write(tmp_path / "f", {"AuditPageSize": 3})
    before = load([path])
    assert len(before.warnings) == 1
    write(path, {})
    assert reload(before).warnings == ()


def test_demo_settings_need_no_file_and_survive_a_reload(tmp_path: Path) -> None:
    demo = settings_for_demo(tmp_path / "o.db", "127.0.0.1:3100", {"InstancePollSeconds": 1})
    assert demo.settings.BackendDB == "sqlite"
    assert demo.settings.SQLite3DataFile == str(tmp_path / "o.db")
    assert demo.settings.ListenAddress == "127.0.0.1:3100"
    assert demo.settings.RecoverMasterClusterFilters == ("*",)
    assert demo.settings.InstancePollSeconds == 1
    assert (demo.sources, demo.warnings) == ((), ())
    assert demo.settings.node_directory() == tmp_path / "o.db.node-3100"
    assert reload(demo).settings == demo.settings
    extra = write(tmp_path / "extra", {"InstancePollSeconds": 9})
    assert reload(demo, extra).settings == dataclasses.replace(demo.settings, InstancePollSeconds=9)


def test_the_demo_listens_on_loopback(tmp_path: Path) -> None:
    assert settings_for_demo(tmp_path / "o.db").settings.listen_endpoint == ("127.0.0.1", 3000)


def test_demo_overrides_are_validated_like_files(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError, match=r"^overrides: InstancePollSeconds: -1 is out of range"):
        settings_for_demo(tmp_path / "o.db", "127.0.0.1:3000", {"InstancePollSeconds": -1})
    with pytest.raises(ConfigurationError, match=r"^demo: ListenAddress: "):
        settings_for_demo(tmp_path / "o.db", "3000")


def test_equal_settings_have_no_changed_keys() -> None:
    first, second = from_mapping({"Debug": True}).settings, from_mapping({"debug": True}).settings
    assert changed_keys(first, second) == ()


def test_a_changed_secret_is_a_change() -> None:
    old = from_mapping({"MySQLTopologyPassword": "a"}).settings
    new = from_mapping({"MySQLTopologyPassword": "b"}).settings
    assert changed_keys(old, new) == ("MySQLTopologyPassword",)


@pytest.mark.parametrize(
    "name",
    [
        "ListenAddress",
        "ListenSocket",
        "HTTPAdvertise",
        "URLPrefix",
        "PrependMessagesWithOrcIdentity",
        "CustomOrcIdentity",
        "UseSSL",
        "SSLCertFile",
        "BackendDB",
        "SQLite3DataFile",
        "MySQLOrchestratorHost",
        "MySQLOrchestratorPassword",
        "RaftEnabled",
        "RaftBind",
        "RaftAdvertise",
        "RaftDataDir",
        "RaftNodes",
        "DefaultRaftPort",
        "NodeDirectory",
        "SetupName",
        "LeaseMilliseconds",
        "LeaseRenewMilliseconds",
        "ProbeActorsMax",
    ],
)
def test_changing_a_startup_key_needs_a_restart(name: str) -> None:
    assert needs_restart(["Debug", name]) == (name,)


def test_changing_a_reloadable_key_needs_no_restart() -> None:
    keys = (
        "InstancePollSeconds",
        "RecoverMasterClusterFilters",
        "MySQLTopologyPassword",
        "AuthenticationMethod",
    )
    assert needs_restart(keys) == ()
    assert needs_restart(["NoSuchKey"]) == ()
    assert all(name in KEYS for name in keys)


def test_a_configuration_has_no_secrets_in_its_repr(tmp_path: Path) -> None:
    demo = settings_for_demo(tmp_path / "o.db", "127.0.0.1:3000", {"HTTPAuthPassword": "tops3cret"})
    assert "tops3cret" not in repr(demo)
    assert LoadedConfiguration(Settings()).settings == Settings()
