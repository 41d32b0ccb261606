"""The code of earlier releases, from the repository's history."""

import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
RELEASES = ("291b2ca", "77a7177", "baea723", "0fbb477", "fdc398e2", "bec5dec0", "7aaf5d29")


def check_out(commit, folder):
    archive = subprocess.run(
        ["git", "archive", commit], cwd=ROOT, capture_output=True, timeout=60, check=False
    )
    if archive.returncode:
        pytest.skip("this checkout lacks the history of the repository")
    subprocess.run(["tar", "-x"], input=archive.stdout, cwd=folder, timeout=60, check=True)
    if not (folder / "orchestray").exists():  # the first release lacks what the installed command imports
        (folder / "orchestray.py").write_text("from api.cli.main import main\n")
    return folder
