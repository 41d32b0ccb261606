"""Tests the errors of `scripts/venv` on a machine that cannot run orchestray."""

import os
import shutil
import subprocess

import pytest

from tests.support.paths import ROOT


@pytest.mark.parametrize(
    ("program", "body", "message"),
    [
        ("uname", "echo Darwin", "on macOS use a Linux container"),
        (
            "python3",
            '[ "$1" = --version ] && echo Python 3.99 || echo 3.99',
            "needs Python 3.14, the newest that Ray supports, and python3 is Python 3.99",
        ),
    ],
)
def test_an_unsupported_os_or_python_fails_early_and_names_the_fix(tmp_path, program, body, message):
    (tmp_path / "scripts").mkdir()
    script = shutil.copy(ROOT / "scripts" / "venv", tmp_path / "scripts")
    shutil.copy(ROOT / ".python-version", tmp_path)
    for tool in {"uname", "dirname"} - {program}:
        (tmp_path / tool).symlink_to(shutil.which(tool))
    (tmp_path / program).write_text(f"#!/bin/sh\n{body}\n")
    (tmp_path / program).chmod(0o755)
    environment = {**os.environ, "PATH": str(tmp_path), "PYTHON": ""}
    done = subprocess.run([script], env=environment, capture_output=True, text=True, timeout=30, check=False)
    assert done.returncode == 1 and message in done.stderr
    assert not (tmp_path / ".venv").exists()
