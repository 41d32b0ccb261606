"""Tests configurations that keep a node from starting, although each key is valid by itself."""

from __future__ import annotations

from pathlib import Path

import pytest

from api.cli.preflight import check_settings
from services.config import ConfigurationError, Settings, from_mapping
from services.host.ports import free_port
from tests.unit.leadership.replicated_store.members import single_member


def settings(folder: Path, name: str) -> Settings:
    return from_mapping(
        {
            "BackendDB": "sqlite",
            "SQLite3DataFile": str(folder / "0" / "store.db"),
            "RaftEnabled": True,
            "RaftDataDir": str(folder / "0"),
            "RaftBind": name,
        }
    ).settings


async def test_one_error_names_all_data_files_that_belong_to_another_raft_member(tmp_path: Path) -> None:
    async with single_member(tmp_path) as member:
        former = member.name
    log = tmp_path / "0" / "raft.db"
    log.rename(log.with_name("orchestray-raft.db"))
    check_settings(settings(tmp_path, former))
    now = f"127.0.0.1:{free_port()}"
    with pytest.raises(ConfigurationError) as caught:
        check_settings(settings(tmp_path, now))
    (problem,) = caught.value.problems
    assert f"this node is the raft member {now}" in problem
    assert f"{tmp_path}/0/orchestray-raft.db (RaftDataDir) of {former}" in problem
    assert f"{tmp_path}/0/store.db (SQLite3DataFile) of {former}" in problem


def test_a_new_member_without_data_files_passes_the_check(tmp_path: Path) -> None:
    check_settings(settings(tmp_path, "127.0.0.1:10008"))


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("AuthenticationMethod", "oauth"),
        ("UseMutualTLS", True),
        ("UseSSL", True),
    ],
)
def test_an_unusable_security_setting_is_refused_with_its_key(
    tmp_path: Path, key: str, value: object
) -> None:
    given = from_mapping({"BackendDB": "sqlite", "SQLite3DataFile": str(tmp_path / "store.db"), key: value})
    with pytest.raises(ConfigurationError) as caught:
        check_settings(given.settings)
    (problem,) = caught.value.problems
    assert problem.startswith(f"{key}: ")
