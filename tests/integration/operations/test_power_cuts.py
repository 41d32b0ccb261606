"""A change of source survives a power cut that follows at once."""

from contextlib import ExitStack

import pytest

from services.sandbox.topology import TopologySpec
from tests.support.changes.operation_runner import operation_runner
from tests.support.changes.replica_moves import running_topology
from tests.support.mysql.power_cuts import losing_power, why_no_power_cuts
from tests.support.mysql.server_state import replicates_from
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


async def test_replicas_keep_the_new_master_through_a_power_cut(server_binary, tmp_path):
    if reason := why_no_power_cuts():
        pytest.skip(reason)
    with (
        running_topology(server_binary, TopologySpec(replicas=2, semi_sync=None)) as topology,
        ExitStack() as disks,
    ):
        old, new, sibling = topology.servers
        cuts = [disks.enter_context(losing_power(server)) for server in (old, sibling)]
        old.execute("SET GLOBAL read_only = 0")
        for replica in (new, sibling):
            replica.execute("STOP REPLICA", "START REPLICA")
            wait_until(lambda replica=replica: replicates_from(replica, old))
        query = topology.flavour.account_query
        async with operation_runner(topology, tmp_path, ReplicationCredentialsQuery=query) as operate:
            assert not (await operate("graceful-master-takeover", old, new.key)).failures
            if topology.flavour.name == "mariadb":
                assert {old.variable(f"sync_{name}_info") for name in ("master", "relay_log")} == {"10000"}
            for cut in cuts:
                cut()

        for server in (old, sibling):
            server.start()
            server.execute("START REPLICA")
            wait_until(lambda server=server: replicates_from(server, new))
