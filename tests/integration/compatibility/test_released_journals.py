"""Release 77a7177 is killed in the middle of a change on real servers, and this version resumes it."""

import pickle
import signal
import subprocess
import sys
from types import SimpleNamespace

import pytest

from tests.support.changes.operation_runner import operation_runner
from tests.support.mysql.replica_setup import dialect
from tests.support.mysql.server_state import replicates_from
from tests.support.nodes.releases import ROOT, check_out
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    folder = check_out("77a7177", tmp_path_factory.mktemp("release"))
    (folder / "released_leader.py").write_bytes(
        (ROOT / "tests/support/changes/released_leader.py").read_bytes()
    )
    return folder


def interrupt(release, topology, folder, *arguments):
    servers = [
        SimpleNamespace(key=str(server.key), pid=server.pid, is_running=True) for server in topology.servers
    ]
    described = SimpleNamespace(
        servers=servers,
        master=servers[0],
        accounts=topology.accounts,
        account_query=topology.flavour.account_query,
    )
    (folder / "topology.pickle").write_bytes(pickle.dumps(described))
    command = [sys.executable, release / "released_leader.py", folder, *arguments]
    assert subprocess.run(command, cwd=release, timeout=60, check=False).returncode == -signal.SIGKILL


@pytest.mark.parametrize(
    ("change", "fatal_entry", "is_completed"),
    [
        ("takeover", "switch", False),
        ("takeover", "semi-sync-source-off", True),
        ("failover", "open", False),
        ("failover", "repoint", True),
    ],
)
async def test_a_change_interrupted_in_an_older_release_is_completed_or_rolled_back(
    make_cluster, release, tmp_path, *, change, fatal_entry, is_completed
):
    harness = make_cluster(semi_sync="lossless", replica_net_timeout=2)  # stale dump threads end soon
    harness.write(1)
    interrupt(release, harness.topology, tmp_path, change, fatal_entry)
    if fatal_entry == "switch":
        harness.master.execute(dialect(harness.master).set_read_only)  # the first statement of that step

    async with operation_runner(harness.topology, tmp_path) as operate:
        node = operate.node

        async def has_ended():
            return harness.writable() and not await node.store.journal.open_recoveries()

        await node.until(has_ended)
        assert (await node.recoveries())[-1].is_successful is is_completed

    (master,) = harness.writable()
    assert (master is harness.master) is (fatal_entry == "switch")
    master.execute("INSERT INTO app.t VALUES (2)")
    assert not master.query("SHOW REPLICA STATUS")
    for server in harness.topology.servers:
        if server.is_running and server is not master:
            wait_until(
                lambda server=server: replicates_from(server, master) and harness.rows(server) == {1, 2}
            )
