"""The code of the last release, from the repository's history."""

import subprocess

import pytest

from tests.support.paths import ROOT

LAST_RELEASE = "3bf5d16f"


def check_out_last_release(folder):
    archive = subprocess.run(
        ["git", "archive", LAST_RELEASE], cwd=ROOT, capture_output=True, timeout=60, check=False
    )
    if archive.returncode:
        pytest.skip("this checkout lacks the history of the repository")
    subprocess.run(["tar", "-x"], input=archive.stdout, cwd=folder, timeout=60, check=True)
    return folder
