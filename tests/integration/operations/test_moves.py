"""Every kind of replica move on real servers: the topology is as planned, and writes reach every server."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from services.planning.plan import Plan, Refusal
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.changes.replica_moves import Moves, running_topology, without_gtid
from tests.support.mysql.reusable_topology import in_parallel
from tests.support.waiting import wait_until

_SPEC = TopologySpec(replicas=4)


@pytest.fixture(scope="module", params=["mysql", "mariadb"])
def gtid_topology(request: pytest.FixtureRequest) -> Iterator[MySQLTopology]:
    program = request.getfixturevalue("mysqld" if request.param == "mysql" else "mariadbd")
    with running_topology(program, _SPEC) as topology:
        yield topology


@pytest.fixture(scope="module", params=["mysql", "mariadb"])
def position_topology(request: pytest.FixtureRequest) -> Iterator[MySQLTopology]:
    program = request.getfixturevalue("mysqld" if request.param == "mysql" else "mariadbd")
    with running_topology(without_gtid(program), _SPEC) as topology:
        yield topology


@pytest.fixture
def moves(gtid_topology: MySQLTopology) -> Moves:
    return Moves.fresh(gtid_topology)


@pytest.fixture
def position_moves(position_topology: MySQLTopology) -> Moves:
    return Moves.fresh(position_topology)


async def test_every_move_by_gtid_produces_the_expected_topology(moves: Moves) -> None:
    for command, tree in (
        ("relocate c a", "a>m b>m c>a d>m"),
        ("move-below d a", "a>m b>m c>a d>a"),
        ("move-up c", "a>m b>m c>m d>a"),
        ("move-up-replicas a", "a>m b>m c>m d>m"),
        ("take-siblings b", "a>b b>m c>b d>b"),
        ("relocate-replicas b a", "a>b b>m c>a d>a"),
        ("repoint c a", "a>b b>m c>a d>a"),
        ("repoint-replicas a", "a>b b>m c>a d>a"),
        ("take-master a", "a>m b>a c>a d>a"),
        ("move-replicas-gtid a b", "a>m b>a c>b d>b"),
        ("make-local-master c", "a>m b>a c>a d>c"),
        ("move-below-gtid d m", "a>m b>a c>a d>m"),
        ("move-equivalent b d", "a>m b>d c>a d>m"),
        ("make-co-master d", "m>d a>m b>d c>a d>m"),
    ):
        await moves(command)
        assert moves.tree() == tree, command
    assert all(moves.channel(name).get("Auto_Position", 1) == 1 for name in "abcd")
    assert all(moves.channel(name).get("Using_Gtid", "Slave_Pos") == "Slave_Pos" for name in "abcd")


@pytest.mark.long
async def test_every_move_by_file_and_position_produces_the_expected_topology(position_moves: Moves) -> None:
    moves = position_moves
    for command, tree in (
        ("relocate c a", "a>m b>m c>a d>m"),
        ("move-below d a", "a>m b>m c>a d>a"),
        ("move-up c", "a>m b>m c>m d>a"),
        ("move-up-replicas a", "a>m b>m c>m d>m"),
        ("take-siblings b", "a>b b>m c>b d>b"),
        ("relocate-replicas b a", "a>b b>m c>a d>a"),
        ("repoint c a", "a>b b>m c>a d>a"),
        ("repoint-replicas a", "a>b b>m c>a d>a"),
        ("take-master a", "a>m b>a c>a d>a"),
        ("make-local-master c", "a>m b>c c>m d>c"),
        ("make-co-master c", "m>c a>m b>c c>m d>c"),
    ):
        await moves(command)
        assert moves.tree() == tree, command
    other = moves.servers["c"]
    other.execute("SET GLOBAL read_only = 0", "INSERT INTO app.t VALUES (4711)", "SET GLOBAL read_only = 1")
    wait_until(lambda: 4711 in moves.harness.rows(moves.servers["a"]), describe="by way of the master")
    refusal = await moves.plan("relocate b a")
    assert isinstance(refusal, Refusal)
    assert "does not use GTID" in refusal.reason


@pytest.mark.long
async def test_a_replica_moves_into_another_cluster(moves: Moves) -> None:
    """The new source must have all of the replica's transactions, or the replica would mix two clusters'
    data.
    """
    apart = moves.servers["b"]
    moves._reset_replica(apart)
    apart.execute("SET GLOBAL read_only = 0", "INSERT INTO app.t VALUES (4711)")
    plan = await moves.plan("relocate c b")
    assert isinstance(plan, Plan), plan
    assert (await moves.run(plan)).error == ""
    assert moves.tree() == "a>m c>b d>m"
    wait_until(lambda: moves.harness.rows(moves.servers["c"]) == {4711})
    moves.harness.write(4712)
    wait_until(lambda: 4712 in moves.harness.rows(moves.servers["d"]))
    refusal = await moves.plan("relocate d b")
    assert isinstance(refusal, Refusal), refusal
    assert f"{moves.servers['d'].key} has transactions that {apart.key} lacks" in refusal.reason


@pytest.mark.long
async def test_a_replica_that_missed_the_failover_can_be_moved_to_the_new_master(moves: Moves) -> None:
    """The replica still points at the dead master, which is a separate cluster by now."""
    late, new = moves.servers["d"], moves.servers["a"]
    late.kill()
    for name in "bc":
        await moves(f"relocate {name} a")
    moves.harness.master.kill()
    moves._reset_replica(new)
    new.execute("SET GLOBAL read_only = 0", "INSERT INTO app.t VALUES (4711)")
    late.start()
    plan = await moves.plan("relocate d a")
    assert isinstance(plan, Plan), plan
    assert (await moves.run(plan)).error == ""
    wait_until(lambda: moves.replicates("d"))
    wait_until(lambda: 4711 in moves.harness.rows(late))


@pytest.mark.long
async def test_replicas_of_a_dead_server_are_regrouped(moves: Moves) -> None:
    """The most advanced replica becomes the source of its siblings, and then replaces its own source."""
    for name in "bcd":
        await moves(f"relocate {name} a")
    ahead = moves.servers["c"]
    in_parallel(moves.stop_receiver, [moves.servers["b"], moves.servers["d"]])
    moves.harness.write(4711)
    wait_until(lambda: 4711 in moves.harness.rows(ahead))
    moves.servers["a"].kill()
    plan = await moves.plan("regroup-replicas a")
    assert isinstance(plan, Plan), plan
    assert plan.successor == ahead.key
    outcome = await moves.run(plan)
    assert (outcome.error, outcome.failures) == ("", {})
    assert moves.tree() == "b>c c>a d>c"
    for name in "bd":
        wait_until(lambda name=name: 4711 in moves.harness.rows(moves.servers[name]))
    await moves("move-up c")
    assert moves.tree() == "b>c c>m d>c"


@pytest.mark.long
async def test_replicas_of_a_dead_server_are_regrouped_by_position(position_moves: Moves) -> None:
    """Only replicas that have received the same events are regrouped. For any other, the matching position in
    a sibling's binary log is unknown.
    """
    moves = position_moves
    for name in "bcd":
        await moves(f"relocate {name} a")
    late = moves.servers["b"]
    moves.stop_receiver(late)
    moves.harness.write(4711)
    for name in "cd":
        wait_until(lambda name=name: 4711 in moves.harness.rows(moves.servers[name]))
    moves.servers["a"].kill()
    plan = await moves.plan("regroup-replicas a")
    if moves.mariadb:  # MariaDB replicas are compared by GTID only
        assert isinstance(plan, Refusal)
        assert "does not replicate by GTID" in plan.reason
        return
    assert isinstance(plan, Plan), plan
    ((left, reason),) = plan.left_out.items()
    assert left == late.key
    assert "is unreachable, and its replicas differ" in reason
    outcome = await moves.run(plan)
    assert (outcome.error, outcome.failures) == ("", {})
    chosen, follower = ("c", "d") if plan.successor == moves.servers["c"].key else ("d", "c")
    assert f"{follower}>{chosen}" in moves.tree()
    wait_until(lambda: moves.replicates(follower))
    assert (moves.channel("b")["Replica_SQL_Running"], moves.channel(chosen)["Replica_SQL_Running"]) == (
        "Yes",
        "Yes",
    )


@pytest.mark.long
async def test_a_move_is_rolled_back_if_the_new_source_refuses_the_replica(moves: Moves) -> None:
    """The replica is pointed back at its old source, whether it was moved alone or in a group."""
    await moves("relocate d a")
    _lock_replication_account(moves, "b")
    for command in ("relocate c b", "relocate-replicas a b"):
        plan = await moves.plan(command)
        assert isinstance(plan, Plan), plan
        outcome = await moves.run(plan)
        assert "it cannot replicate from" in outcome.error + str(outcome.failures)
        moves.assert_sound("a>m b>m c>m d>a")


@pytest.mark.long
async def test_a_move_by_position_is_rolled_back_if_the_new_source_refuses_the_replica(
    position_moves: Moves,
) -> None:
    moves = position_moves
    await moves("relocate d a")
    for command, refusing in (("relocate c b", "b"), ("move-up d", "m")):
        _lock_replication_account(moves, refusing)
        plan = await moves.plan(command)
        assert isinstance(plan, Plan), plan
        outcome = await moves.run(plan)
        assert "it cannot replicate from" in outcome.error
        moves.assert_sound("a>m b>m c>m d>a")


def _lock_replication_account(moves: Moves, name: str) -> None:
    """Lock the replication account on one server. Replicas that are already connected stay connected."""
    user = moves.harness.topology.accounts.replication.user
    moves.servers[name].execute(
        "SET SESSION sql_log_bin = 0",
        *(() if moves.mariadb else ("SET GLOBAL super_read_only = 0",)),
        f"ALTER USER '{user}'@'%' ACCOUNT LOCK",
        *(() if moves.mariadb or name == "m" else ("SET GLOBAL super_read_only = 1",)),
    )


def _purge(server: MySQLServer) -> int:
    """Purge the binary logs and return how many are left. MariaDB briefly keeps one that it still needs."""
    (*_, last) = server.query("SHOW BINARY LOGS")
    server.execute(f"PURGE BINARY LOGS TO '{last['Log_name']}'")
    return len(server.query("SHOW BINARY LOGS"))


async def test_a_move_is_rolled_back_if_the_new_source_has_purged_needed_binary_logs(moves: Moves) -> None:
    """The logs are purged after planning, so the source accepts the connection but then fails the dump."""
    late = moves.servers["c"]
    moves.stop_receiver(late)
    plan = await moves.plan("relocate c b")
    assert isinstance(plan, Plan), plan
    moves.harness.write(4711)
    source = moves.servers["b"]
    wait_until(lambda: 4711 in moves.harness.rows(source))
    source.execute("FLUSH BINARY LOGS")
    wait_until(lambda: _purge(source) == 1)
    outcome = await moves.run(plan)
    assert "it cannot replicate from" in outcome.error
    assert moves.channel("c")["Source_Port"] == moves.harness.master.port
    assert moves.channel("c")["Replica_IO_Running"] == "No", "as it was before"
    late.execute(f"START {'SLAVE' if moves.mariadb else 'REPLICA'}")
    moves.assert_sound("a>m b>m c>m d>m")
