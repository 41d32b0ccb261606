"""Routes that change servers, requested from a live node. The topology is restored before each test.

Each reply is compared with orchestrator's. Further tests send exactly the requests of the programs that drive
orchestrator in Kubernetes.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from typing import Any

import pytest

from api.cli.client.commands import COMMANDS
from api.cli.client.http import Api
from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.hosts.promises import check_speed
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import connect
from tests.support.nodes.live_client import CHANGING_COMMANDS
from tests.support.nodes.live_routes import (
    fill_path,
    get,
    get_details,
    route_mismatches,
    run_client,
    run_client_in_process,
    sorted_keys,
)
from tests.support.nodes.node import WatchedCluster, key_of, run_watched_cluster
from tests.support.outside.orchestrator_routes import CHANGES, ROUTES, Route
from tests.support.outside.orchestrator_shapes import shape_mismatches
from tests.support.waiting import MARGIN, wait_until

pytestmark = pytest.mark.long


def route_of(command: str) -> str:
    return COMMANDS[command].path.partition("/")[0]


_CHANGING = [route for route in ROUTES if route.state == CHANGES and not route.is_synonym]
_WITH_COMMAND = {route_of(command) for command in CHANGING_COMMANDS}


@pytest.fixture(scope="module")
def shared_cluster(mysqld: Mysqld) -> Iterator[WatchedCluster]:
    """Start a master with two replicas, the second of which has a replica of its own."""
    spec = TopologySpec(replicas=2, below_last=1, semi_sync="lossless")
    # Do not let a busy machine get an actor replaced for being slow. That is not tested here.
    with run_watched_cluster(mysqld, spec, RestartLeaderAfterSeconds=30) as watched:
        yield watched


@pytest.fixture
def settled_cluster(shared_cluster: WatchedCluster) -> WatchedCluster:
    """Restore the shared cluster to its initial topology."""
    topology = shared_cluster.topology
    if topology.master.query("SHOW REPLICA STATUS"):
        get_details(shared_cluster, "graceful-master-takeover-auto/{cluster}/{master}", "Recovery")
    for replica, source in topology.links():
        if source is None:
            replica.execute("SET GLOBAL read_only = 0")
        elif (
            not has_initial_channel(replica, source) or replica.status("Rpl_semi_sync_replica_status") != "ON"
        ):
            replica.execute(
                "STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL rpl_semi_sync_replica_enabled = 1"
            )
            topology._replicate(replica, source)
        else:
            replica.execute("SET GLOBAL super_read_only = 1")
    for server in topology.servers:  # avoids waiting for the next regular poll
        shared_cluster.node.api(f"refresh/{server.host}/{server.port}")
    shared_cluster.node.wait_settled(topology.master, topology.replicas)
    leaf, above = str(topology.below[0].key), str(topology.replicas[-1].key)
    wait_until(lambda: key_of(shared_cluster.node.instances()[leaf]["MasterKey"]) == above)
    return shared_cluster


def has_initial_channel(replica: MySQLServer, source: MySQLServer) -> bool:
    channels = replica.query("SHOW REPLICA STATUS")
    facts = [(row["Source_Host"], row["Auto_Position"], row["SQL_Delay"]) for row in channels]
    return replicates_from(replica, source) and facts == [(source.host, 1, 0)]


def read_only_flags(server: MySQLServer) -> tuple[str, str]:
    return server.variable("read_only"), server.variable("super_read_only")


@pytest.mark.parametrize("command", CHANGING_COMMANDS)
def test_each_command_prints_as_orchestrator_client_does(
    settled_cluster: WatchedCluster, command: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The API reply behind the output must also have orchestrator's shape."""
    servers = zip(("master", "one", "two", "leaf"), settled_cluster.topology.servers, strict=True)
    names = {name: str(server.key) for name, server in servers}
    options, printed = (text.format(**names) for text in CHANGING_COMMANDS[command])
    replies, get_reply = [], Api.get

    def get_and_keep(*given: Any, **more: Any) -> Any:
        replies.append(get_reply(*given, **more))
        return replies[-1]

    monkeypatch.setattr(Api, "get", get_and_keep)
    status, lines, stderr = run_client_in_process(settled_cluster, command, *options.split())
    assert (status, lines) == (0, [printed])
    assert "overrides the write gate" in stderr if command == "set-writeable" else not stderr
    name = route_of(command)
    kind = next(route.kind for route in ROUTES if route.path.partition("/")[0] == name)
    assert shape_mismatches(replies[-1]["Details"], kind) == []


@pytest.mark.parametrize(
    "route",
    [route for route in _CHANGING if route.path.partition("/")[0] not in _WITH_COMMAND],
    ids=lambda route: route.path,
)
def test_each_other_route_replies_as_orchestrator_does(settled_cluster: WatchedCluster, route: Route) -> None:
    assert route_mismatches(settled_cluster, route, is_for_real=True) == []


# Percona's operator: curl with a user and a password, whether or not the API has authentication


_CREDENTIALS = {"Authorization": "Basic b3JjaGVzdHJhdG9yOnNlY3JldA=="}


def percona_get(settled_cluster: WatchedCluster, path: str) -> Any:
    """Return the parsed reply. Percona's operator ignores the status and the content type."""
    return get(settled_cluster, path, **_CREDENTIALS).json


def test_percona_switches_the_primary(settled_cluster: WatchedCluster) -> None:
    """The operator downtimes the old primary to prevent a recovery, and asks for the primary afterwards."""
    old, new, cluster = (
        settled_cluster.topology.master,
        settled_cluster.topology.replicas[1],
        fill_path(settled_cluster, "{cluster}"),
    )
    downtime = "percona-server-mysql-operator/graceful-switchover/40s"
    assert key_of(percona_get(settled_cluster, f"master/{cluster}")["Key"]) == str(old.key)
    assert percona_get(settled_cluster, f"begin-downtime/{old.host}/{old.port}/{downtime}")["Code"] == "OK"
    reply = percona_get(settled_cluster, f"graceful-master-takeover-auto/{cluster}/{new.host}/{new.port}")
    assert reply["Code"] == "OK", reply
    assert percona_get(settled_cluster, f"end-downtime/{old.host}/{old.port}")["Code"] == "OK"
    assert key_of(percona_get(settled_cluster, f"master/{new.host}:{new.port}")["Key"]) == str(new.key)
    assert (read_only_flags(new), read_only_flags(old)) == (("0", "0"), ("1", "1"))


def test_percona_stops_and_starts_a_replica(settled_cluster: WatchedCluster) -> None:
    replica = settled_cluster.topology.replicas[0]
    assert percona_get(settled_cluster, "stop-replica/{one}")["Code"] == "OK"
    assert not replicates_from(replica, settled_cluster.topology.master)
    assert percona_get(settled_cluster, "start-replica/{one}")["Code"] == "OK"
    assert replicates_from(replica, settled_cluster.topology.master)
    assert percona_get(settled_cluster, "set-writeable/{master}")["Code"] == "OK"
    reply = percona_get(settled_cluster, "stop-replica/no-such-cluster/3306")
    assert reply["Code"] == "ERROR"
    assert (
        "Unable to determine cluster name"
        in percona_get(settled_cluster, "master/no-such-cluster")["Message"]
    )


# bitpoke's operator: expects a status below 500 and the Code OK


def test_bitpoke_sets_the_master_read_only_and_writable(settled_cluster: WatchedCluster) -> None:
    master = settled_cluster.topology.master
    name = f"{master.host}/{master.port}"
    for path, wanted in (
        (f"begin-maintenance/{name}/mysqloperator/set_read_only", "0"),
        (f"set-read-only/{name}", "1"),
        (f"set-writeable/{name}", "0"),
        (f"end-maintenance/{name}", "0"),
    ):
        reply = get(settled_cluster, path)
        assert (reply.status, reply.json["Code"]) == (200, "OK"), reply.body
        assert master.variable("read_only") == wanted


# KubeBlocks: uses the client, and allows 3 s for a query and 35 s for the switchover


def test_kubeblocks_switches_over(settled_cluster: WatchedCluster) -> None:
    """While the client runs, KubeBlocks polls both servers itself until their roles have changed."""
    old, new = settled_cluster.topology.master, settled_cluster.topology.replicas[0]
    current = ("-i", str(old.key))
    began = time.monotonic()
    assert run_client(settled_cluster, "which-cluster-master", *current) == (0, [str(old.key)], "")
    assert run_client(settled_cluster, "which-cluster-instances", *current) == (
        0,
        sorted_keys(settled_cluster.topology.servers),
        "",
    )
    check_speed(time.monotonic() - began, 6)

    done: list[tuple[int, list[str], str]] = []
    arguments = ("graceful-master-takeover-auto", *current, "-d", str(new.key))
    switching = threading.Thread(target=lambda: done.append(run_client(settled_cluster, *arguments)))
    switching.start()
    wait_until(lambda: (read_only_flags(new), read_only_flags(old)) == (("0", "0"), ("1", "1")), 35)
    switching.join(35 * MARGIN)
    assert done == [(0, [str(new.key)], "")]
    assert run_client(settled_cluster, "which-cluster-master", *current) == (0, [str(new.key)], "")


def test_kubeblocks_switches_over_without_naming_a_candidate(settled_cluster: WatchedCluster) -> None:
    status, lines, stderr = run_client(
        settled_cluster, "graceful-master-takeover-auto", "-i", str(settled_cluster.topology.master.key)
    )
    assert (status, stderr) == (0, "")
    assert lines[0] in sorted_keys(settled_cluster.topology.replicas)


def test_the_client_never_prints_an_error_on_stdout(settled_cluster: WatchedCluster) -> None:
    master, leaf = str(settled_cluster.topology.master.key), str(settled_cluster.topology.below[0].key)
    for arguments in (
        ("graceful-master-takeover-auto", "-i", master, "-d", leaf),
        ("graceful-master-takeover-auto", "-i", "no-such-server"),
        ("graceful-master-takeover", "-i", master),
        ("which-cluster-master", "-i", "no-such-server"),
        ("stop-replica", "-i", master),
        ("relocate", "-i", master, "-d", leaf),
    ):
        status, lines, stderr = run_client(settled_cluster, *arguments)
        assert (status, lines, stderr.count("\n")) == (1, [], 1), arguments


def test_every_changed_server_is_up_to_date_right_after_an_operation(settled_cluster: WatchedCluster) -> None:
    """This includes a server that the request did not name."""
    master, _, middle, leaf = map(str, (server.key for server in settled_cluster.topology.servers))
    assert run_client_in_process(settled_cluster, "take-master", "-i", leaf)[0] == 0
    sources = {
        name: key_of(instance["MasterKey"]) for name, instance in settled_cluster.node.instances().items()
    }
    assert (sources[leaf], sources[middle]) == (master, leaf)
    assert run_client_in_process(settled_cluster, "take-siblings", "-i", leaf) == (
        0,
        [f"{leaf}<{master}"],
        "",
    )


def test_a_replica_moves_into_a_cluster_that_was_split_off(settled_cluster: WatchedCluster) -> None:
    replica, leaf = str(settled_cluster.topology.replicas[0].key), str(settled_cluster.topology.below[0].key)
    assert run_client_in_process(settled_cluster, "reset-replica", "-i", replica) == (0, [replica], "")
    assert run_client_in_process(settled_cluster, "set-writeable", "-i", replica)[:2] == (0, [replica])
    assert run_client_in_process(settled_cluster, "relocate", "-i", leaf, "-d", replica) == (
        0,
        [f"{leaf}<{replica}"],
        "",
    )
    assert run_client_in_process(settled_cluster, "which-cluster", "-i", leaf) == (0, [replica], "")


# Long-running operations


def test_a_long_operation_is_listed_locks_the_cluster_and_can_be_cancelled(
    settled_cluster: WatchedCluster,
) -> None:
    """The leaf's SQL thread waits for a lock, so the operation outlasts its caller's timeout."""
    master, leaf, replica = (
        settled_cluster.topology.master,
        settled_cluster.topology.below[0],
        settled_cluster.topology.replicas[0],
    )
    master.execute("CREATE TABLE app.locked (id INT PRIMARY KEY)")
    wait_until(lambda: leaf.query("SHOW TABLES FROM app LIKE 'locked'"))
    with connect(leaf, settled_cluster.topology.accounts.application) as session, session.cursor() as cursor:
        cursor.execute("LOCK TABLES app.locked READ")
        master.execute("INSERT INTO app.locked VALUES (1)")
        with pytest.raises(TimeoutError):
            settled_cluster.node.get(f"stop-replica-nice/{leaf.host}/{leaf.port}", timeout_seconds=2)
        found = operations_of(settled_cluster)[0]
        uid, host = found["UID"], settled_cluster.node.api("status")["Hostname"]
        assert (found["State"], found["Name"], found["RequestedBy"]) == ("running", "stop-replica-nice", host)
        assert [step["State"] for step in found["Steps"]] == ["running", "waiting"]
        status, _, stderr = run_client_in_process(settled_cluster, "stop-replica", "-i", str(replica.key))
        assert status == 1
        assert f"the cluster is held by stop-replica-nice of {leaf.key}, requested by {host} since" in stderr
        assert run_client_in_process(settled_cluster, "cancel-operation", "--uid", uid) == (0, [uid], "")
    wait_until(
        lambda: operations_of(settled_cluster)[0]["State"] == "failed",
        20,
        lambda: operations_of(settled_cluster)[0],
    )
    assert replicates_from(leaf, settled_cluster.topology.replicas[1]), "what it had stopped is started again"
    assert run_client_in_process(settled_cluster, "operations")[1][0].split()[1:3] == [
        "failed",
        "stop-replica-nice",
    ]
    # The step is named if it notices the cancellation before the table's lock is released.
    assert run_client_in_process(settled_cluster, "operation", "--uid", uid)[1][-1] in (
        f"  cancelled by {host}",
        f"  execute-retrieved {leaf.key}: cancelled by {host}",
    )
    assert run_client_in_process(settled_cluster, "cancel-operation", "--uid", uid)[0] == 1


def operations_of(settled_cluster: WatchedCluster) -> Any:
    return get(settled_cluster, "operations").json
