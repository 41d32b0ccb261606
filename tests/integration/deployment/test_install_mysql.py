"""``scripts/install-mysql``: its errors, the files that it leaves, and (with --long) a real download."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.paths import ROOT

_SCRIPT = ROOT / "scripts" / "install-mysql"
_FIX_HINT = "install a mysqld and put it on PATH"
_needs_apt = pytest.mark.skipif(shutil.which("apt-get") is None, reason="needs apt")
_BASIC_TOOLS = ("bash", "uname", "env", "timeout")


def _start(target: Path, **environment: str) -> subprocess.Popen[str]:
    pipe = subprocess.PIPE
    return subprocess.Popen(
        [_SCRIPT, target], stdout=pipe, stderr=pipe, text=True, env={**os.environ, **environment}
    )


def _finish(process: subprocess.Popen[str], timeout_seconds: float = 60) -> tuple[int, str, str]:
    with process:
        try:
            stdout, stderr = process.communicate(timeout=timeout_seconds)
        except subprocess.TimeoutExpired:
            process.kill()
            raise
    return process.returncode, stdout, stderr


def test_an_installed_server_is_not_downloaded_again(tmp_path: Path) -> None:
    server = tmp_path / "mysql" / "mysqld"
    server.parent.mkdir()
    server.write_text("#!/bin/sh\n")
    server.chmod(0o755)
    assert _finish(_start(server.parent)) == (0, f"{server}\n", "")


def test_without_apt_the_error_explains_the_fix(tmp_path: Path) -> None:
    tools = tmp_path / "bin"
    tools.mkdir()
    for tool in _BASIC_TOOLS:
        (tools / tool).symlink_to(shutil.which(tool) or "")
    code, stdout, stderr = _finish(_start(tmp_path / "mysql", PATH=str(tools)))
    assert (code, stdout) == (1, "")
    assert "apt-get is missing" in stderr
    assert _FIX_HINT in stderr
    assert list(tmp_path.iterdir()) == [tools]


@_needs_apt
def test_a_target_folder_with_other_files_is_left_alone(tmp_path: Path) -> None:
    (tmp_path / "letters").touch()
    code, _, stderr = _finish(_start(tmp_path))
    assert code == 1
    assert "holds something else" in stderr
    assert [file.name for file in tmp_path.iterdir()] == ["letters"]


@_needs_apt
def test_an_unreachable_mirror_leaves_no_partial_installation(tmp_path: Path) -> None:
    """The script takes the mirror from this machine's apt configuration."""
    (tmp_path / "none").mkdir()
    sources, configuration = tmp_path / "sources.list", tmp_path / "apt.conf"
    sources.write_text("deb http://127.0.0.1:9/debian stable main\n")
    configuration.write_text(
        f'Dir::Etc::sourcelist "{sources}"; Dir::Etc::sourceparts "{tmp_path}/none"; Acquire::Retries "0";'
    )
    target = tmp_path / "cache" / "mysql"
    code, stdout, stderr = _finish(_start(target, APT_CONFIG=str(configuration)))
    assert (code, stdout) == (1, "")
    assert "127.0.0.1:9" in stderr
    assert _FIX_HINT in stderr
    assert [file.name for file in target.parent.iterdir()] == [".install-mysql.lock"]


@pytest.mark.long
@_needs_apt
def test_two_concurrent_runs_download_one_working_server(tmp_path: Path) -> None:
    """The package lists are empty, as on a machine that never ran ``apt-get update``."""
    (tmp_path / "lists" / "partial").mkdir(parents=True)
    configuration = tmp_path / "apt.conf"
    configuration.write_text(f'Dir::State::lists "{tmp_path}/lists";')
    target = tmp_path / "cache" / "mysql"
    both = [_start(target, APT_CONFIG=str(configuration)) for _ in range(2)]
    results = [_finish(process, 800) for process in both]
    assert [(code, stdout) for code, stdout, _ in results] == [(0, f"{target / 'mysqld'}\n")] * 2
    assert sum("fetching" in stderr for _, _, stderr in results) == 1
    command = [target / "mysqld", "--no-defaults", "--version"]
    version = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
    assert "MariaDB" not in version.stdout
    assert sorted(file.name for file in target.parent.iterdir()) == [".install-mysql.lock", "mysql"]
