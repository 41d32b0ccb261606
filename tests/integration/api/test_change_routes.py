"""Routes that change servers, requested of a live node, which puts everything back through the same routes.

Each is compared with orchestrator's reply. Then come the programs that drive orchestrator in Kubernetes, with
exactly their requests.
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
from tests.support.changes.recovery_world import follows
from tests.support.mysql.servers import connect, wait_until
from tests.support.nodes.live_client import CHANGING_COMMANDS
from tests.support.nodes.live_routes import asked, by_key, client, enveloped, filled, get, misfits_of
from tests.support.nodes.node import Watched, key_of, watching
from tests.support.outside.orchestrator_routes import CHANGES, ROUTES, Route
from tests.support.outside.orchestrator_shapes import misfits

pytestmark = pytest.mark.timeout(240)


def route_of(command: str) -> str:
    return COMMANDS[command].path.partition("/")[0]


_CHANGING = [route for route in ROUTES if route.state == CHANGES and not route.is_synonym]
_WITH_COMMAND = {route_of(command) for command in CHANGING_COMMANDS}


@pytest.fixture(scope="module")
def changed(mysqld: Mysqld) -> Iterator[Watched]:
    """A master, two replicas and one more below the second."""
    spec = TopologySpec(replicas=2, below_last=1, semi_sync="lossless")
    # On a busy machine no actor is replaced for being slow: that is not what is tested here.
    with watching(mysqld, spec, RestartLeaderAfterSeconds=30) as both:
        yield both


@pytest.fixture
def live(changed: Watched) -> Watched:
    """The same, as it was at the start."""
    topology = changed.topology
    if topology.master.query("SHOW REPLICA STATUS"):
        enveloped(changed, "graceful-master-takeover-auto/{cluster}/{master}", "Recovery")
    for replica, source in topology.links():
        if source is None:
            replica.execute("SET GLOBAL read_only = 0")
        elif not is_as_made(replica, source) or replica.status("Rpl_semi_sync_replica_status") != "ON":
            replica.execute(
                "STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL rpl_semi_sync_replica_enabled = 1"
            )
            topology._replicate(replica, source)
        else:
            replica.execute("SET GLOBAL super_read_only = 1")
    for server in topology.servers:  # else the next regular poll is waited for
        changed.node.api(f"refresh/{server.host}/{server.port}")
    changed.node.wait_settled(topology.master, topology.replicas)
    leaf, above = str(topology.below[0].key), str(topology.replicas[-1].key)
    wait_until(lambda: key_of(changed.node.instances()[leaf]["MasterKey"]) == above)
    return changed


def is_as_made(replica: MySQLServer, source: MySQLServer) -> bool:
    channels = replica.query("SHOW REPLICA STATUS")
    facts = [(row["Source_Host"], row["Auto_Position"], row["SQL_Delay"]) for row in channels]
    return follows(replica, source) and facts == [(source.host, 1, 0)]


def flags(server: MySQLServer) -> tuple[str, str]:
    return server.variable("read_only"), server.variable("super_read_only")


@pytest.mark.parametrize("command", CHANGING_COMMANDS)
def test_each_command_prints_as_orchestrator_client_does(
    live: Watched, command: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """And the reply that it prints is like orchestrator's."""
    servers = zip(("master", "one", "two", "leaf"), live.topology.servers, strict=True)
    names = {name: str(server.key) for name, server in servers}
    options, printed = (text.format(**names) for text in CHANGING_COMMANDS[command])
    replies, get_reply = [], Api.get

    def get_and_keep(*given: Any, **more: Any) -> Any:
        replies.append(get_reply(*given, **more))
        return replies[-1]

    monkeypatch.setattr(Api, "get", get_and_keep)
    status, lines, complaint = asked(live, command, *options.split())
    assert (status, lines) == (0, [printed])
    assert "overrides the write gate" in complaint if command == "set-writeable" else not complaint
    name = route_of(command)
    kind = next(route.kind for route in ROUTES if route.path.partition("/")[0] == name)
    assert misfits(replies[-1]["Details"], kind) == []


@pytest.mark.parametrize(
    "route",
    [route for route in _CHANGING if route.path.partition("/")[0] not in _WITH_COMMAND],
    ids=lambda route: route.path,
)
@pytest.mark.long
def test_each_other_route_replies_as_orchestrator_does(live: Watched, route: Route) -> None:
    assert misfits_of(live, route, is_for_real=True) == []


# Percona's operator: curl with a user and a password, whether or not the API has authentication


_CREDENTIALS = {"Authorization": "Basic b3JjaGVzdHJhdG9yOnNlY3JldA=="}


def percona(live: Watched, path: str) -> Any:
    """The parsed reply. It reads neither the status nor the type."""
    return get(live, path, **_CREDENTIALS).json


def test_percona_switches_the_primary(live: Watched) -> None:
    """It downtimes the old one meanwhile, so that nothing is recovered, and asks who leads afterwards."""
    old, new, cluster = live.topology.master, live.topology.replicas[1], filled(live, "{cluster}")
    downtime = "percona-server-mysql-operator/graceful-switchover/40s"
    assert key_of(percona(live, f"master/{cluster}")["Key"]) == str(old.key)
    assert percona(live, f"begin-downtime/{old.host}/{old.port}/{downtime}")["Code"] == "OK"
    reply = percona(live, f"graceful-master-takeover-auto/{cluster}/{new.host}/{new.port}")
    assert reply["Code"] == "OK", reply
    assert percona(live, f"end-downtime/{old.host}/{old.port}")["Code"] == "OK"
    assert key_of(percona(live, f"master/{new.host}:{new.port}")["Key"]) == str(new.key)
    assert (flags(new), flags(old)) == (("0", "0"), ("1", "1"))


def test_percona_stops_and_starts_a_replica(live: Watched) -> None:
    one = live.topology.replicas[0]
    assert percona(live, "stop-replica/{one}")["Code"] == "OK"
    assert not follows(one, live.topology.master)
    assert percona(live, "start-replica/{one}")["Code"] == "OK"
    assert follows(one, live.topology.master)
    assert percona(live, "set-writeable/{master}")["Code"] == "OK"
    reply = percona(live, "stop-replica/no-such-cluster/3306")
    assert reply["Code"] == "ERROR"
    assert "Unable to determine cluster name" in percona(live, "master/no-such-cluster")["Message"]


# bitpoke's operator: the status is below 500, and Code is OK


def test_bitpoke_closes_and_opens_the_master(live: Watched) -> None:
    master = live.topology.master
    name = f"{master.host}/{master.port}"
    for path, wanted in (
        (f"begin-maintenance/{name}/mysqloperator/set_read_only", "0"),
        (f"set-read-only/{name}", "1"),
        (f"set-writeable/{name}", "0"),
        (f"end-maintenance/{name}", "0"),
    ):
        reply = get(live, path)
        assert (reply.status, reply.json["Code"]) == (200, "OK"), reply.body
        assert master.variable("read_only") == wanted


# KubeBlocks: the client, which has 3 s for a question and 35 s for the switch


def test_kubeblocks_switches_over(live: Watched) -> None:
    """While the client runs, it reads both servers itself until the roles have changed."""
    old, new = live.topology.master, live.topology.replicas[0]
    current = ("-i", str(old.key))
    began = time.monotonic()
    assert client(live, "which-cluster-master", *current) == (0, [str(old.key)], "")
    assert client(live, "which-cluster-instances", *current) == (0, by_key(live.topology.servers), "")
    assert time.monotonic() - began < 6

    done: list[tuple[int, list[str], str]] = []
    words = ("graceful-master-takeover-auto", *current, "-d", str(new.key))
    switching = threading.Thread(target=lambda: done.append(client(live, *words)))
    switching.start()
    wait_until(lambda: (flags(new), flags(old)) == (("0", "0"), ("1", "1")), 35)
    switching.join(35)
    assert done == [(0, [str(new.key)], "")]
    assert client(live, "which-cluster-master", *current) == (0, [str(new.key)], "")


def test_kubeblocks_lets_the_server_choose(live: Watched) -> None:
    status, lines, complaint = client(
        live, "graceful-master-takeover-auto", "-i", str(live.topology.master.key)
    )
    assert (status, complaint) == (0, "")
    assert lines[0] in by_key(live.topology.replicas)


def test_the_client_never_prints_an_error_as_an_answer(live: Watched) -> None:
    master, leaf = str(live.topology.master.key), str(live.topology.below[0].key)
    for words in (
        ("graceful-master-takeover-auto", "-i", master, "-d", leaf),
        ("graceful-master-takeover-auto", "-i", "no-such-server"),
        ("graceful-master-takeover", "-i", master),
        ("which-cluster-master", "-i", "no-such-server"),
        ("stop-replica", "-i", master),
        ("relocate", "-i", master, "-d", leaf),
    ):
        status, lines, complaint = client(live, *words)
        assert (status, lines, complaint.count("\n")) == (1, [], 1), words


def test_all_that_was_changed_is_seen_at_once(live: Watched) -> None:
    """Also a server that the request did not name."""
    master, _, two, leaf = map(str, (server.key for server in live.topology.servers))
    assert asked(live, "take-master", "-i", leaf)[0] == 0
    sources = {name: key_of(one["MasterKey"]) for name, one in live.node.instances().items()}
    assert (sources[leaf], sources[two]) == (master, leaf)
    assert asked(live, "take-siblings", "-i", leaf) == (0, [f"{leaf}<{master}"], "")


def test_a_replica_moves_into_a_cluster_that_was_split_off(live: Watched) -> None:
    one, leaf = str(live.topology.replicas[0].key), str(live.topology.below[0].key)
    assert asked(live, "reset-replica", "-i", one) == (0, [one], "")
    assert asked(live, "set-writeable", "-i", one)[:2] == (0, [one])
    assert asked(live, "relocate", "-i", leaf, "-d", one) == (0, [f"{leaf}<{one}"], "")
    assert asked(live, "which-cluster", "-i", leaf) == (0, [one], "")


# operations that take long


def test_a_long_operation_is_shown_keeps_others_out_and_can_be_cancelled(live: Watched) -> None:
    """The applier of the leaf waits for a lock, and the operation for the applier, longer than its caller."""
    master, leaf, one = live.topology.master, live.topology.below[0], live.topology.replicas[0]
    master.execute("CREATE TABLE app.locked (id INT PRIMARY KEY)")
    wait_until(lambda: leaf.query("SHOW TABLES FROM app LIKE 'locked'"))
    with connect(leaf, live.topology.accounts.application) as session, session.cursor() as cursor:
        cursor.execute("LOCK TABLES app.locked READ")
        master.execute("INSERT INTO app.locked VALUES (1)")
        with pytest.raises(TimeoutError):
            live.node.get(f"stop-replica-nice/{leaf.host}/{leaf.port}", timeout_seconds=2)
        found = operations_of(live)[0]
        uid, host = found["UID"], live.node.api("status")["Hostname"]
        assert (found["State"], found["Name"], found["RequestedBy"]) == ("running", "stop-replica-nice", host)
        assert [step["State"] for step in found["Steps"]] == ["running", "waiting"]
        status, _, complaint = asked(live, "stop-replica", "-i", str(one.key))
        assert status == 1
        assert (
            f"the cluster is held by stop-replica-nice of {leaf.key}, requested by {host} since" in complaint
        )
        assert asked(live, "cancel-operation", "--uid", uid) == (0, [uid], "")
    wait_until(lambda: operations_of(live)[0]["State"] == "failed", 20, lambda: operations_of(live)[0])
    assert follows(leaf, live.topology.replicas[1]), "what it had stopped is started again"
    assert asked(live, "operations")[1][0].split()[1:3] == ["failed", "stop-replica-nice"]
    # The step is named if it notices the cancellation before the table's lock is released.
    assert asked(live, "operation", "--uid", uid)[1][-1] in (
        f"  cancelled by {host}",
        f"  execute-retrieved {leaf.key}: cancelled by {host}",
    )
    assert asked(live, "cancel-operation", "--uid", uid)[0] == 1


def operations_of(live: Watched) -> Any:
    return get(live, "operations").json
