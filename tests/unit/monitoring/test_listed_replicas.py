"""Which listed addresses are replicas, and which are binary log readers."""

from dataclasses import replace

import pytest

from services.analysis import AnalysisCode, AnalysisPolicy, analyze
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.mysql.polling.instance_from_answers import DiscoveryPolicy, _replica_fields
from services.mysql.polling.poll_queries import Topic
from services.planning.semi_sync.commit_holders import clients_of
from tests.unit.monitoring.observations import MASTER, UTC, failed, inventory_with, ok
from tests.unit.planning import builders

FLAVOURS = pytest.mark.parametrize("version", ["8.4.0", "10.11.9-MariaDB"])
UNREACHABLE = CheckOutcome.UNREACHABLE


def client(server_id, origin, user="repl", name="", port=3306, *, has_uuid=True, registers=True):
    row = {"Server_Id": server_id, "Host": name, "Port": port, "Replica_UUID": f"u{server_id}" * has_uuid}
    return row if registers else None, {"Host": f"{origin}:555", "User": user, "Command": "Binlog Dump GTID"}


def source(*clients, version="8.4.0", **facts):
    rows = [row for row, _ in clients if row]
    if "MariaDB" in version:
        rows = [
            {**row, "Replica_UUID": "", "Host": row["Host"] or thread["Host"][:-4]}
            for row, thread in clients
            if row
        ]
    answers = {Topic.REGISTERED: rows, Topic.DUMPS: [thread for _, thread in clients]}
    fields = _replica_fields(MASTER, answers, DiscoveryPolicy())
    return Instance(key=MASTER, server_id=1, version=version, **fields, **facts)


def replica(server_id, host, user="repl", **facts):
    key = InstanceKey(host, 3306)
    return Instance(
        key=key,
        server_id=server_id,
        server_uuid=f"u{server_id}",
        master_key=MASTER,
        replication_user=user,
        **facts,
    )


def discover(master, *servers, outcome=UNREACHABLE):
    """Poll every candidate address, real servers first. Return the inventory and the visible hosts."""
    inventory, real = inventory_with(ok(master)), {server.key: server for server in servers}
    while unpolled := [key for key, known in inventory.instances.items() if not known.checked_at]:
        key = min(unpolled, key=lambda key: key not in real)
        inventory.observe([ok(real[key]) if key in real else failed(key, outcome)], now=2.0, utc=UTC)
    again = [failed(key, outcome) for key in inventory.instances if key != MASTER and key not in real]
    inventory.observe(again, now=2.0, utc=UTC)
    return inventory, sorted(key.hostname for key in inventory.topology(2.0).instances)


PAIR = client(2, "db2"), client(3, "db3")
SERVERS = replica(2, "db2"), replica(3, "db3")
READERS = {
    "unregistered": client(9, "cdc", "cdc", registers=False),
    "port 0": client(9, "cdc", "repl", "search", 0),
    "container name": client(9, "cdc", "cdc", "pod", has_uuid=False),
    "own UUID": client(9, "cdc", "cdc", "pod"),
    "no name": client(9, "cdc", "cdc"),
    "on a replica's host": client(9, "db3", "cdc", "db3", has_uuid=False),
    "naming a replica's host": client(9, "cdc", "cdc", "db3", 3307, has_uuid=False),
}


@FLAVOURS
@pytest.mark.parametrize("kind", READERS)
def test_a_reader_neither_hides_a_replica_nor_appears_as_a_server(kind, version):
    inventory, shown = discover(source(*PAIR, READERS[kind], version=version), *SERVERS)
    assert shown == ["db1", "db2", "db3"]
    assert len(inventory.instances) == 3


@FLAVOURS
@pytest.mark.parametrize("name", ["", "far"])
@pytest.mark.parametrize("outcome", [UNREACHABLE, CheckOutcome.UNRESOLVED, CheckOutcome.DENIED])
def test_an_unreachable_replica_is_reported_beside_a_reader(version, name, outcome):
    master = source(*PAIR, client(4, "far", name=name), READERS["unregistered"], version=version)
    _, shown = discover(master, *SERVERS, outcome=outcome)
    assert "far" in shown
    assert "cdc" not in shown or outcome.has_replied


@FLAVOURS
def test_a_different_account_does_not_imply_a_reader_if_each_replica_has_its_own(version):
    master = source(*(client(n, f"db{n}", f"repl{n}", f"db{n}") for n in (2, 3, 4)), version=version)
    assert "db4" in discover(master, replica(2, "db2", "repl2"), replica(3, "db3", "repl3"))[1]


def test_the_address_of_a_named_replica_is_not_tried_as_a_second_server():
    master = source(client(2, "10.0.0.2", name="db2"), client(3, "10.0.0.3"))
    servers = replica(2, "db2", ip_address="10.0.0.2"), replica(2, "10.0.0.2"), replica(3, "10.0.0.3")
    assert discover(master, *servers)[1] == ["10.0.0.3", "db1", "db2"]


def test_a_readers_address_does_not_become_a_name_of_the_only_replica():
    inventory, _ = discover(source(PAIR[0], READERS["unregistered"]), SERVERS[0])
    shown = inventory.topology(2.0).instances
    assert (shown[SERVERS[0].key].also_known_as, shown[MASTER].replicas) == ((), (SERVERS[0].key,))


def test_a_reader_that_leaves_before_its_poll_does_not_stay_as_a_cluster():
    inventory = inventory_with(ok(source(*PAIR, READERS["own UUID"])), *map(ok, SERVERS))
    assert InstanceKey("pod", 3306) in inventory.instances.keys() - inventory.topology(1.0).instances.keys()
    inventory.observe([ok(source(*PAIR))], now=2.0, utc=UTC)
    assert len(inventory.instances) == 3


def test_many_readers_with_one_account_are_not_replicas_that_share_an_id():
    readers = (client(0, f"cdc{n}", "cdc", registers=False) for n in range(4))
    inventory, shown = discover(source(*PAIR, *readers), *SERVERS)
    assert (len(shown), inventory.topology(2.0).instances[MASTER].unlisted_replicas) == (3, 0)


def test_a_spare_dump_thread_is_reported_only_if_the_next_poll_sees_it_too():
    inventory, _ = discover(source(*PAIR), *SERVERS)
    spare, warnings = source(*PAIR, client(0, "10.0.0.2", registers=False)), []
    for now in (2.0, 3.0):
        inventory.observe([ok(spare)], now=now, utc=UTC)
        entries = analyze(inventory.topology(now), AnalysisPolicy())
        warnings.append(any(AnalysisCode.DUPLICATE_SERVER_ID in item.structure_analysis for item in entries))
    assert warnings == [False, True]


def test_a_reader_that_acknowledges_commits_is_still_an_unknown_semi_sync_client():
    servers = [
        replace(server, semi_sync_replica_enabled=True, semi_sync_replica_status=True) for server in SERVERS
    ]
    for count, unknown in ((2, 0), (3, 1)):
        inventory, _ = discover(source(*PAIR, READERS["own UUID"], semi_sync_master_clients=count), *servers)
        assert clients_of(inventory.topology(2.0).instances[MASTER], servers).unknown == unknown


@FLAVOURS
def test_the_thread_that_a_restarted_replica_left_behind_is_not_blamed_on_a_reader(version):
    servers = [
        replace(server, semi_sync_replica_enabled=True, semi_sync_replica_status=True) for server in SERVERS
    ]
    clients = *PAIR, client(2, "db2", registers=False), client(9, "10.0.0.9", "cdc", "pod", has_uuid=False)
    for count, unknown in ((3, 0), (4, 1)):
        inventory, _ = discover(source(*clients, version=version, semi_sync_master_clients=count), *servers)
        assert clients_of(inventory.topology(2.0).instances[MASTER], servers).unknown == unknown


@pytest.mark.parametrize(("uptime", "unknown"), [(2, 0), (600, 1)])
def test_a_replica_that_has_just_restarted_may_be_counted_but_not_listed(uptime, unknown):
    master = source(PAIR[0], client(9, "10.0.0.9", "cdc", "pod", has_uuid=False), semi_sync_master_clients=2)
    facts = {"is_last_check_valid": True, "last_check_outcome": CheckOutcome.OK, "uptime_seconds": uptime}
    servers = [replace(server, semi_sync_replica_enabled=True, **facts) for server in SERVERS]
    assert clients_of(master, servers).unknown == unknown


@FLAVOURS
@pytest.mark.parametrize("uptime", [2, 600])
def test_an_unreachable_replica_that_shares_its_client_address_is_reported_beside_readers(version, uptime):
    readers = READERS["unregistered"], client(8, "10.0.0.8", "cdc", "pod")
    master = source(*PAIR, client(4, "db3", name="far"), *readers, version=version)
    inventory, shown = discover(master, *(replace(server, uptime_seconds=uptime) for server in SERVERS))
    assert "far" in shown

    # A dead master's lists no longer change, so a replica that has just restarted accounts for the thread.
    inventory.observe([failed(MASTER, CheckOutcome.SILENT)], now=3.0, utc=UTC)
    assert (InstanceKey("far", 3306) in inventory.topology(3.0).instances) == (uptime == 600)


@FLAVOURS
@pytest.mark.parametrize("count", [1, 2])
def test_a_reader_is_not_listed_after_a_failover_has_moved_the_replicas(count, version):
    master = source(*PAIR[:count], client(9, "10.0.0.9", "cdc", "pod"), version=version)
    inventory = inventory_with(ok(master))
    inventory.observe([failed(InstanceKey("pod", 3306), UNREACHABLE)], now=2.0, utc=UTC)  # the fastest poll
    for server in SERVERS[:count]:
        inventory.observe([ok(server)], now=2.0, utc=UTC)
    promoted = Instance(key=SERVERS[0].key, server_id=2, server_uuid="u2")
    followers = [ok(replace(server, master_key=promoted.key)) for server in SERVERS[1:count]]
    inventory.observe([failed(MASTER, UNREACHABLE), ok(promoted), *followers], now=3.0, utc=UTC)
    assert InstanceKey("pod", 3306) not in inventory.topology(3.0).instances


@pytest.mark.parametrize("is_new", [False, True])
def test_a_failover_does_not_warn_about_dump_threads_that_only_one_poll_saw(is_new):
    failed = builders.master(unlisted_replicas=2, is_unlisted_new=is_new)
    plan = builders.plan_of(failed, builders.replica("a"))
    assert any("SHOW REPLICAS omitted" in text for text in plan.consequences) is not is_new
