"""Three raft nodes and the servers in four regions, 200 ms apart, with TLS on all of orchestray's
connections.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from services.sandbox.topology import TopologySpec
from tests.support.folders import short_directory
from tests.support.hosts.certificates import Authority
from tests.support.hosts.distant_hosts import distant_namespaces
from tests.support.hosts.namespaces import why_no_namespaces
from tests.support.mysql.hosted_servers import HostedTopology
from tests.support.nodes.raft_nodes import RaftNodes
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.alone]


@pytest.fixture(params=["mysqld", "mariadbd"])
def raft(request: pytest.FixtureRequest) -> Iterator[RaftNodes]:
    if reason := why_no_namespaces():
        pytest.skip(reason)
    with ExitStack() as cleanup:
        *hosts, site = cleanup.enter_context(distant_namespaces(4, round_trip=0.2))
        folder = short_directory()
        cleanup.callback(shutil.rmtree, folder, ignore_errors=True)
        authority = Authority(folder / "tls")
        files = authority.files(site.address)
        options = {"ssl-cert": str(files.certificate), "ssl-key": str(files.key)}
        spec = TopologySpec(replicas=2, semi_sync="lossless", options=options)
        program = request.getfixturevalue(request.param)
        topology = HostedTopology(program, spec, cleanup, master=site, replicas=site).start()
        topology.master.execute(f"ALTER USER {topology.accounts.orchestray.user} REQUIRE SSL")

        def raft_tls(number: int) -> dict[str, object]:
            own = authority.files(hosts[number].address)
            return {
                "RaftSSLCertFile": str(own.certificate),
                "RaftSSLPrivateKeyFile": str(own.key),
                "RaftSSLCAFile": str(own.authority),
            }

        nodes = RaftNodes(folder, topology, cleanup, hosts=hosts, own=raft_tls)
        nodes.start()
        yield nodes


@pytest.mark.parametrize("fault", ["killed", "frozen_after_leader_loss"])
def test_the_master_is_replaced_at_the_first_attempt(raft: RaftNodes, fault: str) -> None:
    master, replicas = raft.topology.master, raft.topology.replicas
    if fault != "killed":
        raft.kill(raft.leader())
    leader = raft.leader()
    leader.wait_settled(master, replicas)

    began = time.monotonic()
    master.kill() if fault == "killed" else master.pause()

    (new,) = wait_until(
        lambda: [replica for replica in replicas if replica.variable("read_only") == "0"],
        60,
        raft.diagnostics,
    )
    print(f"writable after {time.monotonic() - began:.1f} s")
    leader.wait_for_log(rf"promoted {new.key} in place of {master.key} ", 60)
    wait_until(lambda: leader.api("audit-recovery")[0]["IsSuccessful"], 60, raft.diagnostics)
    (recovery,) = leader.api("audit-recovery")
    assert not recovery["LostReplicas"]
    assert "DisputedMaster" not in leader.log_text
    new.execute("CREATE DATABASE acknowledged")
