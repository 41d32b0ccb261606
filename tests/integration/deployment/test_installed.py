"""The wheel, alone or next to another program whose packages have the same names as orchestray's."""

from __future__ import annotations

import shutil
import signal
import subprocess
import sys
import sysconfig
import venv
from collections.abc import Iterator
from pathlib import Path

import pytest

from api.cli.template import TEMPLATES
from tests.integration.conftest import MakeNode
from tests.support.folders import short_directory
from tests.support.nodes.node import http_get
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

NAMES = ("actors", "api", "services")


@pytest.fixture(scope="module")
def installed() -> Iterator[Path]:
    """Yield a virtual environment with the wheel installed. It borrows only the dependencies from the tests'
    own.
    """
    folder = short_directory()
    try:
        home = folder / "venv"
        venv.create(home, symlinks=True)
        site = next(home.glob("lib/python*/site-packages"))
        (site / "dependencies.pth").write_text(f"{sysconfig.get_paths()['purelib']}\n")
        _pip("wheel", "--no-build-isolation", "--wheel-dir", folder, ROOT)
        (wheel,) = folder.glob("orchestray-*.whl")
        _pip("--python", home, "install", "--ignore-installed", wheel)
        yield home
    finally:
        shutil.rmtree(folder)


def _pip(*words: object) -> None:
    command = [sys.executable, "-m", "pip", "--disable-pip-version-check", *map(str, words), "--no-deps"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.fixture
def with_other_program(installed: Path) -> Iterator[Path]:
    """Yield the same environment, with the other program's packages added."""
    site = next(installed.glob("lib/python*/site-packages"))
    for name in NAMES:
        assert not (site / name).exists()
        (site / name).mkdir()
        (site / name / "__init__.py").write_text("OWNER = 'another program'\n")
    yield installed
    for name in NAMES:
        shutil.rmtree(site / name)


def _python(home: Path, *words: str) -> str:
    command = [home / "bin" / "python", *words]
    done = subprocess.run(
        command, cwd=home, capture_output=True, text=True, timeout=60, check=False, env={"PATH": "/usr/bin"}
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_a_node_runs_beside_another_program(with_other_program: Path, make_node: MakeNode) -> None:
    node = make_node(program=(str(with_other_program / "bin" / "orchestray"),)).start()
    wait_until(lambda: node.leads, 20)
    assert node.api("health")["Hostname"]
    assert http_get(f"{node.url}/web/main.js")[0] == 200

    # An actor that Ray restarts also imports orchestray's packages.
    topology = node.actor("topology")
    assert topology.signal(signal.SIGKILL)
    wait_until(lambda: [actor for actor in node.actors("topology") if actor.pid != topology.pid], 30)
    wait_until(lambda: node.try_api("clusters") == [] and node.leads, 30, lambda: node.log_text)
    assert node.stop() == 0


def test_the_other_program_still_imports_its_own_packages(with_other_program: Path) -> None:
    program = "import actors, api, services; print(actors.OWNER, api.OWNER, services.OWNER, sep=', ')"
    assert _python(with_other_program, "-c", program) == ", ".join(["another program"] * 3) + "\n"


def test_the_wheel_includes_the_install_mysql_script(installed: Path, tmp_path: Path) -> None:
    """The script's complaint about the missing apt-get proves that it ran."""
    for tool in ("bash", "uname", "env", "timeout"):
        (tmp_path / tool).symlink_to(shutil.which(tool) or "")
    program = f"""
import os, sys
sys.modules["rattler"] = None  # or it would download a server from conda-forge
os.environ.update(PATH={str(tmp_path)!r}, XDG_CACHE_HOME={str(tmp_path)!r})
from services.sandbox import binaries
binaries._SYSTEM_FOLDERS = ()
try:
    binaries.find_mysqld()
except binaries.BinaryNotFoundError as error:
    print(error)
"""
    assert "install-mysql: apt-get is missing" in _python(installed, "-c", program)


@pytest.mark.parametrize("source", ["checkout", "sdist", "the image's files"])
def test_the_wheel_prints_every_template_before_its_dependencies_are_installed(
    source: str, tmp_path: Path
) -> None:
    project = ROOT
    if source == "sdist":
        build = [sys.executable, "-m", "hatchling", "build", "--target", "sdist", "--directory", tmp_path]
        subprocess.run(build, cwd=ROOT, capture_output=True, timeout=100, check=True)
        (project,) = tmp_path.glob("orchestray-*.tar.gz")
    elif source == "the image's files":
        project = _copy_as_the_dockerfile_does(tmp_path / "src")
    _pip("wheel", "--no-build-isolation", "--no-index", "--wheel-dir", tmp_path, project)
    home = tmp_path / "venv"
    venv.create(home, symlinks=True)
    _pip("--python", home, "install", "--no-index", *tmp_path.glob("orchestray-*.whl"))
    for name, template in TEMPLATES.items():
        printed = _python(home, str(home / "bin" / "orchestray"), "template", name)
        assert printed == (ROOT / template.path).read_text(), name


def _copy_as_the_dockerfile_does(folder: Path) -> Path:
    """Fill the folder with the files from which the image's first stage builds the wheel."""
    folder.mkdir()
    (folder / "README.md").touch()
    _, build_stage, _ = (ROOT / "Dockerfile").read_text().split("\nFROM ")
    for source in (line.split()[1] for line in build_stage.splitlines() if line.startswith("COPY ")):
        (shutil.copytree if (ROOT / source).is_dir() else shutil.copy)(ROOT / source, folder / source)
    return folder
