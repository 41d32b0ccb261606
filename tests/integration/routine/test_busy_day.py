"""Rounds of all routine jobs on a node that shares one CPU with sixteen busy loops."""

import os
import re
import time
from contextlib import ExitStack

import pytest

from tests.integration.routine.routine_jobs import SETTINGS, empty_server, rolling_restart, starts_of
from tests.support.changes.healing import self_healing_cluster
from tests.support.hosts.busy import busy_core

ROUNDS = int(os.environ.get("ORCHESTRAY_TEST_ROUNDS", "2"))
ATTEMPTS = 3

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(600 * ROUNDS)]


def complete(cluster, name, run, is_done):
    """Repeat a job until it succeeds. What a failure says about its effect must be true."""
    for _ in range(ATTEMPTS):
        began, reply = time.monotonic(), run()
        print(f"{name}: exit {reply.returncode} after {time.monotonic() - began:.0f} s", flush=True)
        if reply.returncode == 0:
            assert is_done(), (reply.stdout, cluster.diagnostics())
            return
        print(reply.stderr, flush=True)
        assert "is still running" not in reply.stderr, cluster.diagnostics()
        cluster.wait_settled()
        assert not is_done(), (reply.stderr, cluster.diagnostics())
    pytest.fail(f"{name} has failed {ATTEMPTS} times\n{cluster.diagnostics()}")


def add(cluster, new):
    command = "rebuild", "-i", new.key, "-a", "shop", "--confirm", "--wait"
    block = cluster.until(lambda: cluster.client(*command).stdout)
    new.execute(*block.replace("<PASSWORD>", cluster.topology.accounts.orchestray.password).splitlines())
    complete(cluster, "add", lambda: cluster.client(*command), lambda: cluster.source_of(new))
    cluster.servers.append(new)


def take_over(cluster, new):
    command = "graceful-master-takeover-auto", "-a", "shop", "-d", new.key
    complete(cluster, "takeover", lambda: cluster.client(*command), lambda: cluster.master() is new)


def retire(cluster, old):
    def is_retired():
        return not old.query("SHOW REPLICA STATUS") and str(old.key) not in cluster.node.instances()

    complete(cluster, "retire", lambda: cluster.client("retire", "-i", old.key), is_retired)
    cluster.servers.remove(old)


def restart(cluster):
    before, since = set(starts_of(cluster.servers)), []

    def run():
        reply = rolling_restart(cluster, *since)
        since[:] = [f"--since={at}" for at in re.findall(r"--since (\S+)", reply.stdout)[:1]] or since
        return reply

    complete(cluster, "rolling restart", run, lambda: before.isdisjoint(starts_of(cluster.servers)))


@pytest.mark.with_ray
def test_each_job_succeeds_or_says_what_it_did_and_succeeds_when_repeated(mariadbd):
    with ExitStack() as cleanup:
        cluster = cleanup.enter_context(self_healing_cluster(mariadbd))
        cluster.start_node(**SETTINGS | {"InstancePollSeconds": 5}).wait_settled()
        supervisors = {server: cluster.supervise(server) for server in cluster.servers}
        cluster.write(1, pause=0.2)
        cleanup.enter_context(busy_core(16, cluster.node.tracker.processes()))
        for number in range(1, ROUNDS + 1):
            print(f"round {number}", flush=True)
            old = cluster.wait_settled()
            new = cleanup.enter_context(empty_server(cluster, mariadbd, f"new{number}"))
            supervisors[new] = cluster.supervise(new)
            add(cluster, new)
            take_over(cluster, new)
            retire(cluster, old)
            supervisors.pop(old).stop()
            old.stop()
            restart(cluster)
        cluster.wait_settled()
        cluster.assert_no_data_loss()
