"""Builds the deb and the rpm of this checkout, and boots a Debian system without Python to install them."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.integration.deployment.containers import docker, import_system, prepared, run
from tests.integration.deployment.machines import Machine
from tests.support.paths import ROOT

BARE_IMAGE = "debian-without-python"


def build_package(kind: str, output: Path, checkout: Path = ROOT) -> Path:
    """Return the path of a new deb or rpm. Python and the dependencies come from the prepared cache."""
    prepared("package/runtime/digest")
    if kind == "rpm" and shutil.which("rpmbuild") is None:
        pytest.skip("rpmbuild is missing: run scripts/install-test-hosts")
    done = run(checkout / "scripts/package", "--quick", "--format", kind, "--output", output, seconds=400)
    return Path(done.stdout.strip())


def bare_machine(*options: str) -> Machine:
    """Boot a system without Python, with these options of `docker run`. Call it inside `docker_host`."""
    if docker("image", "inspect", BARE_IMAGE, check=False).returncode != 0:
        import_system(prepared("bare.tar"), BARE_IMAGE)
    return Machine(BARE_IMAGE, *options)
