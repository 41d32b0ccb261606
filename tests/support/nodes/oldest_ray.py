"""The oldest Ray that pyproject.toml accepts. ``scripts/install-test-packages --long`` installs it."""

import os
import re
from pathlib import Path

import pytest

from tests.support.paths import ROOT

VERSION = re.search(r'"ray\[default\]>=([\d.]+),', (ROOT / "pyproject.toml").read_text())[1] + ".0"


def environment():
    """Return the environment in which Python imports that Ray, or skip the test."""
    folder = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "orchestray", f"ray-{VERSION}")
    if not (folder / "ray").is_dir():
        pytest.skip(f"Ray {VERSION} is not installed: run scripts/install-test-packages --long")
    return {**os.environ, "PYTHONPATH": str(folder)}
