"""The actors of a node share one active configuration, whatever happens to the files on disk."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from actors.spec import Configuration, NodeSpec
from services.config import ConfigurationError


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return write_config(tmp_path / "conf.json", InstancePollSeconds=7)


def write_config(path: Path, **settings: object) -> Path:
    content = {"BackendDB": "sqlite", "SQLite3DataFile": "orc.db", "ListenAddress": ":3000", **settings}
    path.write_text(json.dumps(content))
    return path


def start_node(file: Path) -> tuple[NodeSpec, Configuration]:
    spec = NodeSpec.make(file.parent / "node", strict=False)
    spec.folder.mkdir()
    return spec, Configuration.begin(spec, (file,))


def test_a_restarted_actor_ignores_changes_to_the_file_that_were_not_reloaded(file: Path) -> None:
    spec, _ = start_node(file)
    write_config(file, InstancePollSeconds=9)
    assert Configuration(spec).settings.InstancePollSeconds == 7
    file.write_text("{ spoilt")
    assert Configuration(spec).settings.InstancePollSeconds == 7
    file.unlink()
    assert Configuration(spec).settings.InstancePollSeconds == 7


def test_a_reload_applies_to_all_actors(file: Path) -> None:
    spec, first = start_node(file)
    other = Configuration(spec)
    write_config(file, InstancePollSeconds=9)
    assert first.reload() == ()
    assert first.settings.InstancePollSeconds == 9
    other.adopt()
    assert other.settings.InstancePollSeconds == 9
    assert Configuration(spec).settings.InstancePollSeconds == 9


def test_a_config_file_added_by_a_reload_still_applies_after_actor_restarts_and_reloads(file: Path) -> None:
    spec, configuration = start_node(file)
    extra = file.parent / "extra.json"
    extra.write_text(json.dumps({"InstancePollSeconds": 11}))
    configuration.reload("extra.json")
    restarted = Configuration(spec)
    assert restarted.settings.InstancePollSeconds == 11
    assert restarted.loaded.sources == (file, extra)
    restarted.reload()
    assert restarted.settings.InstancePollSeconds == 11


def test_a_failed_reload_changes_no_setting(file: Path) -> None:
    spec, configuration = start_node(file)
    write_config(file, InstancePollSeconds="often", ReasonableReplicationLagSeconds=3)
    with pytest.raises(ConfigurationError, match=f"^{file}: InstancePollSeconds: "):
        configuration.reload()
    for actor_config in (configuration, Configuration(spec)):
        assert actor_config.settings.InstancePollSeconds == 7
        assert actor_config.settings.ReasonableReplicationLagSeconds == 10
    with pytest.raises(ConfigurationError, match=r"nowhere\.json"):
        configuration.reload("nowhere.json")
    write_config(file, InstancePollSeconds=8)
    configuration.reload()
    assert Configuration(spec).settings.InstancePollSeconds == 8


def test_a_setting_that_needs_a_node_restart_keeps_its_value_on_reload(file: Path) -> None:
    """Ray restarting an actor does not count as a restart of the node."""
    spec, configuration = start_node(file)
    write_config(file, ListenAddress=":4000", InstancePollSeconds=9)
    assert configuration.reload() == ("ListenAddress",)
    for actor_config in (configuration, Configuration(spec)):
        assert actor_config.settings.ListenAddress == ":3000"
        assert actor_config.settings.InstancePollSeconds == 9
    assert configuration.reload() == ("ListenAddress",), "the restart is still pending"
    _, started_again = restart_node(spec, file)
    assert started_again.settings.ListenAddress == ":4000"


def restart_node(spec: NodeSpec, file: Path) -> tuple[NodeSpec, Configuration]:
    return spec, Configuration.begin(spec, (file,))


def test_warnings_and_errors_name_the_files_not_the_copies(
    file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ORC_SECRET", "x")
    write_config(file, MyOwnKey=1, MySQLTopologyPassword="${ORC_SECRET}")
    spec, configuration = start_node(file)
    assert [warning.startswith(f"{file}: MyOwnKey") for warning in configuration.loaded.warnings] == [True]
    monkeypatch.delenv("ORC_SECRET")  # as if the actor ran with a different environment
    with pytest.raises(ConfigurationError, match=f"^{file}: .*ORC_SECRET"):
        Configuration(spec)


def test_copies_of_the_files_are_private_and_only_three_versions_are_kept(file: Path) -> None:
    spec, configuration = start_node(file)
    for seconds in range(1, 6):
        write_config(file, InstancePollSeconds=seconds)
        configuration.reload()
    kept = sorted(path for path in spec.folder.rglob("*") if path.is_file())
    assert len({path.parent for path in kept}) == 3, "the first, the previous and the active version"
    assert all(path.stat().st_mode & 0o077 == 0 for path in kept)


def test_the_raft_secret_derived_at_startup_survives_a_password_change(
    file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other members derived their secret from the password that they were started with."""
    monkeypatch.setenv("ORC_SECRET", "one")
    raft = {"RaftEnabled": True, "RaftDataDir": "raft", "RaftBind": "10.0.0.1"}
    write_config(file, MySQLTopologyPassword="${ORC_SECRET}", **raft)
    spec, configuration = start_node(file)
    secret = configuration.settings.RaftSecret
    assert secret
    monkeypatch.setenv("ORC_SECRET", "two")
    restarted = Configuration(spec)
    assert restarted.settings.MySQLTopologyPassword.reveal() == "two"
    assert restarted.settings.RaftSecret == secret


def test_the_raft_secret_derived_at_startup_survives_the_removal_of_the_password(file: Path) -> None:
    raft = {"RaftEnabled": True, "RaftDataDir": "raft", "RaftBind": "10.0.0.1"}
    _, configuration = start_node(write_config(file, MySQLTopologyPassword="one", **raft))
    secret = configuration.settings.RaftSecret
    write_config(file, **raft)
    configuration.reload()
    assert secret and configuration.settings.RaftSecret == secret


def test_a_reload_reports_environment_variables_that_it_cannot_reread(
    file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ORC_SECRET", "one")
    write_config(file, MySQLTopologyPassword="${ORC_SECRET}")
    _, configuration = start_node(file)
    assert configuration.reload() == (
        "MySQLTopologyPassword (${ORC_SECRET} is read from the environment at start only; name its file in "
        "EnvironmentFile)",
    )
    (file.parent / "secrets.env").write_text("ORC_SECRET=two")
    write_config(file, MySQLTopologyPassword="${ORC_SECRET}", EnvironmentFile="secrets.env")
    assert configuration.reload() == ()
    assert configuration.settings.MySQLTopologyPassword.reveal() == "two"


def test_relative_paths_are_resolved_from_the_startup_directory(
    file: Path, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    spec, _ = start_node(file)
    monkeypatch.chdir(tmp_path_factory.mktemp("elsewhere"))
    settings = Configuration(spec).settings
    assert Path(settings.SQLite3DataFile).absolute() == file.parent / "orc.db"
