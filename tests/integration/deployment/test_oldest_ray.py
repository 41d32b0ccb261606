"""A node on the oldest supported Ray, in a namespace with no route out."""

import subprocess
import sys

import pytest

from services.sandbox.binaries import find_mariadbd
from tests.support.changes.healing import healing
from tests.support.hosts.namespaces import why_none, wired
from tests.support.nodes import oldest_ray
from tests.support.paths import ROOT


def _fail_over():
    with healing(find_mariadbd()) as cluster:
        old = cluster.watch().settled()
        assert any(f"ray-{oldest_ray.VERSION}/" in line for line in cluster.node.marked.processes().values())
        cluster.write()
        old.kill()
        cluster.resume()
        old.start()
        assert cluster.settled() is not old
        cluster.check_data()


@pytest.mark.long
@pytest.mark.timeout(240)
def test_a_master_is_replaced_and_rejoins():
    if reason := why_none():
        pytest.skip(reason)
    with wired() as (host, _):
        command = [*host.within, sys.executable, "-m", __name__]
        subprocess.run(command, check=True, timeout=220, cwd=ROOT, env=oldest_ray.environment())


if __name__ == "__main__":
    _fail_over()
