"""A Docker engine in a network namespace without a route out, and the Debian system of install-test-hosts."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import textwrap
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from services.sandbox.topology import TopologySpec
from tests.support.folders import short_directory
from tests.support.hosts.docker_engine import engine
from tests.support.hosts.namespaces import namespace_pair, why_no_namespaces
from tests.support.mysql.hosted_servers import HostedTopology
from tests.support.nodes.node import http_get
from tests.support.paths import ROOT
from tests.support.waiting import MARGIN

BASE_IMAGE = "debian-for-tests"
_CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "orchestray"


def prepared(name):
    """Return the path of something that scripts/install-test-hosts makes, or skip the test."""
    if not (_CACHE / name).exists():
        pytest.skip(f"{name} is missing: run scripts/install-test-hosts")
    return _CACHE / name


def run(*words, seconds=60, check=True, **options):
    done = subprocess.run(
        list(map(str, words)),
        capture_output=True,
        text=True,
        timeout=seconds * MARGIN,
        check=False,
        **options,
    )
    assert not check or done.returncode == 0, f"{words}: {done.stdout[-3000:]}{done.stderr[-3000:]}"
    return done


def docker(*words, **options):
    return run("docker", *words, **options)


def address_of(container):
    return docker("inspect", "-f", "{{.NetworkSettings.IPAddress}}", container).stdout.strip()


def status_of(url, tls=None):
    with suppress(OSError):
        return http_get(url, 3, tls=tls)[0]
    return 0


def documented_blocks(page, heading):
    """Return the indented code blocks of a section of the manual."""
    text = (ROOT / "docs" / page).read_text().partition(f"# {heading}\n")[2]
    blocks = re.findall(r"(?m)(?<=\n\n)(?:^ {4,}\S.*\n)+", re.split(r"(?m)^#+ ", text)[0])
    assert blocks, f"{page} has no commands under {heading}"
    return list(map(textwrap.dedent, blocks))


@contextmanager
def docker_host():
    """Yield the engine's network namespace. The calling thread is inside it meanwhile."""
    system = prepared("debian.tar")
    if why := why_no_namespaces():
        pytest.skip(why)
    with ExitStack() as cleanups:
        folder = short_directory()
        cleanups.callback(shutil.rmtree, folder, ignore_errors=True)
        host, _ = cleanups.enter_context(namespace_pair())
        if not cleanups.enter_context(engine(folder, host)):
            pytest.skip("no Docker engine can be started")
        cleanups.callback(remove_containers)
        cleanups.enter_context(host.inside())
        import_system(system, BASE_IMAGE)
        yield host


def import_system(archive, image):
    path = "ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    docker("import", "--change", path, archive, image, seconds=120)


def remove_containers():
    if containers := docker("ps", "--all", "--quiet").stdout.split():
        docker("rm", "--force", "--volumes", *containers)


@contextmanager
def servers_on(host, binary):
    """Yield a lossless cluster of three servers, which the containers reach at the host's address."""
    with ExitStack() as cleanups:
        spec = TopologySpec(replicas=2, semi_sync="lossless")
        yield HostedTopology(binary, spec, cleanups, master=host, replicas=host).start()


def writable_replicas(topology):
    return [replica for replica in topology.replicas if replica.variable("read_only") == "0"]
