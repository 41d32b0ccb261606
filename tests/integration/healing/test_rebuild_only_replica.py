"""A rebuild of the only replica, which has no sibling to copy a channel from."""

import pytest

from services.changes.errors import ChangeRefusedError
from services.planning.operations.request import OperationRequest
from services.sandbox.supervisor import Supervisor
from tests.support.mysql.replica_setup import channel
from tests.support.mysql.server_state import replicates_from
from tests.support.nodes.live_node import live_node
from tests.support.waiting import wait_until_async


@pytest.mark.long
async def test_the_only_replica_keeps_its_own_channel_and_account(make_topology, tmp_path):
    topology = make_topology(replicas=1, semi_sync=None, self_healing=True)
    master, replica = topology.servers
    replica.execute("STOP REPLICA", "CHANGE REPLICATION SOURCE TO SOURCE_CONNECT_RETRY = 7", "START REPLICA")
    replica.execute("STOP REPLICA SQL_THREAD")
    master.execute("CREATE TABLE app.copied (id INT PRIMARY KEY)")
    supervisor = Supervisor([replica], delay_seconds=0.1)
    try:
        async with live_node(topology, tmp_path) as node:
            request = OperationRequest(name="rebuild", key=replica.key, force=True)
            result = await node.healing.rebuilds.request(request, node.lease)
            assert "only in the leader's memory" in "; ".join(result.plan.notes)
            await node.until(lambda: node.messages_containing(f"rebuild of {replica.key} done"), 90)
    finally:
        supervisor.stop()

    await wait_until_async(lambda: replicates_from(replica, master))
    assert channel(replica)["Connect_Retry"] == 7
    assert replica.query("SHOW TABLES FROM app LIKE 'copied'")


@pytest.mark.long
async def test_without_the_clone_plugin_the_refusal_offers_to_restart_a_failed_replica(
    make_topology, tmp_path
):
    topology = make_topology(replicas=1, semi_sync=None)
    master, replica = topology.servers
    create = "CREATE TABLE app.t (id INT PRIMARY KEY)"
    replica.execute("SET GLOBAL super_read_only = 0", create)
    master.execute(create)
    await wait_until_async(lambda: channel(replica)["Last_SQL_Errno"])
    async with live_node(topology, tmp_path) as node:
        request = OperationRequest(name="rebuild", key=replica.key, force=True)
        with pytest.raises(ChangeRefusedError, match=r"lacks the clone plugin.*start-replica.*errant"):
            await node.healing.rebuilds.request(request, node.lease)


@pytest.mark.long
async def test_it_is_refused_before_the_copy_if_the_account_cannot_be_read(make_topology, tmp_path):
    topology = make_topology(replicas=1, semi_sync=None, self_healing=True)
    master, replica = topology.servers
    master.execute(f"REVOKE SELECT ON mysql.slave_master_info FROM {topology.accounts.orchestray.user}")
    await wait_until_async(lambda: replica.variable("gtid_executed") == master.variable("gtid_executed"))
    async with live_node(topology, tmp_path) as node:
        request = OperationRequest(name="rebuild", key=replica.key, force=True)
        with pytest.raises(ChangeRefusedError, match=r"GRANT SELECT ON mysql\.slave_master_info"):
            await node.healing.rebuilds.request(request, node.lease)

    assert replicates_from(replica, master)
