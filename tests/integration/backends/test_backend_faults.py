"""Backends that endanger the leadership: a split pair, a member outside its group, and a distant server."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from services.sandbox.topology import TopologySpec
from services.store.errors import StoreUnavailableError
from services.store.store import Store
from tests.chaos.hosted import HostedBackend
from tests.chaos.network import Host
from tests.support.backends.leader_handover import mysql_settings
from tests.support.backends.pairs import Pair
from tests.support.backends.synchronous import running_setup_or_skip
from tests.support.folders import short_directory
from tests.support.hosts.distant_hosts import distant_namespaces
from tests.support.hosts.namespaces import why_no_namespaces
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import Node, orchestray, settings_of
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def test_two_leaders_of_a_split_pair_promote_one_replica_and_the_pair_converges(
    mariadbd, stage, make_node, request
):
    backends = Stage(mariadbd)
    request.addfinalizer(backends.clear)
    pair, topology = Pair(backends), stage.topology(TopologySpec(replicas=2))
    nodes = []
    for server in pair.servers:
        store = mysql_settings(server.port, pair.account, pair.password)
        node = make_node(settings_of(topology.accounts.orchestray, topology.master, **store))
        node.configure(NodeDirectory=str(node.folder / f"n{node.port}"))
        nodes.append(node.start())
        node.wait_instances(topology.servers)
        pair.await_caught_up()
    for server in pair.servers:
        server.execute("STOP SLAVE")
    wait_until(lambda: nodes[1].leads, 30)
    nodes[0].stop()
    nodes[0].start()  # its next term equals that of the other leader
    wait_until(lambda: nodes[0].leads, 30)
    for node, replica in zip(nodes, topology.replicas, strict=True):
        node.wait_settled(topology.master, topology.replicas)
        node.api(f"register-candidate/{replica.host}/{replica.port}/prefer")
    wait_until(lambda: any("two leaders" in str(node.get("health")) for node in nodes), 30)

    topology.master.kill()

    def writable():
        return [replica for replica in topology.replicas if replica.variable("read_only") == "0"]

    (successor,) = wait_until(writable, 40, lambda: [node.log_text for node in nodes])
    for server in pair.servers:
        server.execute("START SLAVE")
    pair.await_caught_up()
    wait_until(lambda: sum(node.leads for node in nodes) == 1, 60)
    for node in nodes:
        node.wait_settled(successor, [replica for replica in topology.replicas if replica is not successor])
    assert pair.replicates(), pair.replication_errors()
    assert writable() == [successor]


@pytest.mark.parametrize("name", ["group-multi-primary", "galera-multi-writer"])
async def test_a_member_that_restarts_outside_its_group_is_not_used(name):
    with running_setup_or_skip(name) as setup:
        await (await Store.open(setup.backend(2))).close()
        server = setup.cluster.servers[2]
        server.stop()
        if name.startswith("galera"):
            server.options |= {"wsrep-on": "OFF", "wsrep-provider": "none"}
        server.start()
        server.execute("SET GLOBAL read_only = OFF")
        with pytest.raises(StoreUnavailableError, match="is not used"):
            await Store.open(setup.backend(2))


@pytest.mark.parametrize("fault", ["down", "hung"])
def test_a_node_starts_and_monitors_without_its_backend_and_leads_when_it_returns(stage, make_node, fault):
    backend, topology = stage.server(), stage.topology(TopologySpec(replicas=1))
    store = mysql_settings(backend.port, backend.user, backend.password)
    backend.kill() if fault == "down" else backend.pause()
    node = make_node(settings_of(topology.accounts.orchestray, topology.master, **store)).start()
    node.wait_settled(topology.master, topology.replicas)
    status, health = node.get("health")
    assert status == 500 and f"the store 127.0.0.1:{backend.port}" in health["Message"]
    assert not node.leads

    backend.start() if fault == "down" else backend.resume()
    wait_until(lambda: node.leads and node.try_api("health"), 40, lambda: node.log_text)
    topology.master.kill()
    node.wait_for_log(rf"promoted {topology.replicas[0].key} in place of ", 30)


def test_a_backend_in_a_monitored_cluster_is_reported_and_its_takeover_refused(stage, make_node):
    topology = stage.topology(TopologySpec(replicas=2))
    master, (successor, other) = topology.master, topology.replicas
    master.execute("CREATE USER store IDENTIFIED BY 'secret'", "GRANT ALL ON orchestray.* TO store")
    store = mysql_settings(master.port, "store", "secret")
    node = make_node(settings_of(topology.accounts.orchestray, master, **store)).start()
    node.wait_settled(master, topology.replicas)
    problem = f"{master.key} is the backend of orchestray"
    wait_until(lambda: problem in str(node.get("health")), 20, lambda: node.get("health"))
    assert problem in orchestray("-c", "outlook", "-U", node.url).stdout
    assert problem in orchestray("check", "--config", str(node.config)).stdout
    takeover = ("-c", "graceful-master-takeover-auto", "-i", str(master.key), "-d", str(successor.key))
    assert problem in orchestray(*takeover, "-U", node.url).stderr
    assert master.variable("read_only") == "0" and node.leads

    # Follow the documented procedure for the death of that master.
    master.kill()
    node.stop()
    for replica in topology.replicas:
        replica.execute("STOP REPLICA")
    successor.execute("RESET REPLICA ALL", "SET GLOBAL read_only = OFF")
    other.execute(f"CHANGE REPLICATION SOURCE TO SOURCE_PORT = {successor.port}", "START REPLICA")
    node.configure(MySQLOrchestratorPort=successor.port)
    node.start().wait_settled(successor, [other])
    wait_until(lambda: node.leads, 20, lambda: node.log_text)


@pytest.mark.alone
def test_a_distant_backend_handles_100_parallel_registrations_and_a_failover_in_one_term(mysqld):
    if reason := why_no_namespaces():
        pytest.skip(reason)
    with ExitStack() as cleanup:
        near, far = cleanup.enter_context(distant_namespaces(2, round_trip=0.1))
        cleanup.enter_context(near.inside())
        folder, stage = short_directory(), Stage(mysqld)
        cleanup.callback(shutil.rmtree, folder, ignore_errors=True)
        cleanup.callback(stage.clear)
        backend = HostedBackend(
            mysqld, folder / "db", Host("db", far.address, far.command_prefix), own_port=True
        )
        cleanup.callback(backend.destroy)
        backend.set_up()
        topology = stage.topology(TopologySpec(replicas=2, semi_sync="lossless"))
        master, (_, preferred) = topology.master, topology.replicas
        store = mysql_settings(backend.port, backend.user, backend.password, backend.host)
        node = Node(folder, settings_of(topology.accounts.orchestray, master, **store))
        cleanup.callback(node.destroy)
        node.configure(NodeDirectory=str(folder / "node"))
        node.start().wait_settled(master, topology.replicas, 60)

        route = f"register-candidate/{preferred.host}/{preferred.port}/prefer"
        with ThreadPoolExecutor(100) as pool:
            replies = list(pool.map(node.get, [route] * 100))
        assert [reply for status, reply in replies if status != 200] == []

        master.kill()
        node.wait_for_log(rf"promoted {preferred.key} in place of {master.key} ", 30)
        assert node.log_text.count("leads with term") == 1 and "was interrupted" not in node.log_text, (
            node.log_text
        )
