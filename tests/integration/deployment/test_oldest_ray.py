"""A node on the oldest supported Ray, in a namespace with no route out."""

import subprocess
import sys

import pytest

from services.sandbox.binaries import find_mariadbd
from tests.support.changes.healing import self_healing_cluster
from tests.support.hosts.namespaces import namespace_pair, why_no_namespaces
from tests.support.nodes import oldest_ray
from tests.support.paths import ROOT


def _fail_over():
    with self_healing_cluster(find_mariadbd()) as cluster:
        old = cluster.start_node().wait_settled()
        assert any(f"ray-{oldest_ray.VERSION}/" in line for line in cluster.node.tracker.processes().values())
        cluster.write()
        old.kill()
        cluster.wait_for_write()
        old.start()
        assert cluster.wait_settled() is not old
        cluster.assert_no_data_loss()


@pytest.mark.long
def test_a_master_is_replaced_and_rejoins():
    if reason := why_no_namespaces():
        pytest.skip(reason)
    with namespace_pair() as (host, _):
        command = [*host.command_prefix, sys.executable, "-m", __name__]
        subprocess.run(command, check=True, timeout=220, cwd=ROOT, env=oldest_ray.environment())


if __name__ == "__main__":
    _fail_over()
