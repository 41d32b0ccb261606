"""Changes to one channel of a multi-source replica leave its other channel alone."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import pymysql
import pytest

from services.changes.steps.receivers import _is_stopping
from services.model.records.recoveries import JournalPhase
from services.mysql.dialect import dialect_for, modern_columns
from services.mysql.session import FencedSession
from services.planning.eligibility import PromotionPolicy
from services.planning.plan import Plan
from services.planning.step_kinds import StepKind
from services.sandbox.topology import MySQLTopology
from tests.conftest import MakeTopology
from tests.support.changes.operation_runner import run_operation
from tests.support.changes.recovery_harness import RecoveryHarness, login_of
from tests.support.changes.replica_moves import Moves
from tests.support.mysql.general_log import general_log, start_general_log
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

OTHER_CHANNEL = "aside".ljust(64, "_")
"""The name has the maximum length, so that SHOW PROCESSLIST truncates statements that contain it."""
_CHANGING = re.compile(r"\*/ (STOP|START|CHANGE|RESET) ")


class _LeaderDiedError(BaseException):
    """Simulates the death of the Leader. It is a BaseException so that no handler catches it."""


class MultiSourceCluster:
    """A cluster in which two of four replicas also replicate from an outside server, on ``OTHER_CHANNEL``."""

    def __init__(self, harness: RecoveryHarness, other: MySQLTopology, main: str) -> None:
        self.harness = harness
        self.other = other.master
        self.replica = harness.replicas[-1]
        self.multi_source_replicas = harness.replicas[2:]
        self.main = main
        self.dialect = dialect_for(str(self.replica.query("SELECT VERSION() AS version")[0]["version"]))
        # Discard the creation of the database that every topology starts with.
        self.other.execute("RESET MASTER" if self.dialect.mariadb else "RESET BINARY LOGS AND GTIDS")
        side = "slave" if self.dialect.mariadb else "replica"
        for (
            replica
        ) in self.multi_source_replicas:  # semi-sync applies to all channels, and would break the other
            replica.execute(f"SET GLOBAL rpl_semi_sync_{side}_enabled = OFF")
        account, change = other.accounts.replication, harness.topology.flavour.change_source
        to_other = change.format(
            host=self.other.host, port=self.other.port, user=account.user, password=account.password
        )
        account = harness.topology.accounts.replication
        to_master = change.format(
            host=harness.master.host, port=harness.master.port, user=account.user, password=account.password
        )
        for replica in self.multi_source_replicas:
            replica.execute(
                self.dialect.stop_replica,
                self.dialect.reset_replica_all,
                self._for_channel(main, to_master),
                self._for_channel(OTHER_CHANNEL, to_other),
                *(self.dialect.with_channel_name(name).start_replica for name in (main, OTHER_CHANNEL)),
            )
        self.other.execute("CREATE DATABASE beside", "CREATE TABLE beside.t (id INT PRIMARY KEY)")
        wait_until(
            lambda: self.is_channel_running(OTHER_CHANNEL) and self.is_channel_running(main),
            20,
            self.channels,
        )

    def _for_channel(self, name: str, change: str) -> str:
        if not self.dialect.mariadb:
            return f"{change} FOR CHANNEL '{name}'"
        return change.replace("CHANGE MASTER", f"CHANGE MASTER '{name}'") if name else change

    def channels(self) -> dict[str, dict[str, Any]]:
        rows = [modern_columns(row) for row in self.replica.query(self.dialect.channels)]
        return {str(row.get("Channel_Name", row.get("Connection_name"))): row for row in rows}

    def is_channel_running(self, name: str) -> bool:
        channel = self.channels().get(name, {})
        return (channel.get("Replica_IO_Running"), channel.get("Replica_SQL_Running")) == ("Yes", "Yes")

    def receives_from_other(self, row: int) -> bool:
        self.other.execute(f"INSERT INTO beside.t VALUES ({row})")

        def arrived() -> bool:
            with suppress(pymysql.MySQLError):  # the table may not have been replicated yet
                return {"id": row} in self.replica.query("SELECT id FROM beside.t")
            return False

        wait_until(arrived, 10, self.channels)
        return True

    def restart_channels(self) -> None:
        """Restart both channels. On MariaDB, each one's position may then include the other's GTIDs."""
        for name in (self.main, OTHER_CHANNEL):
            channel = self.dialect.with_channel_name(name)
            self.replica.execute(channel.stop_replica, channel.start_replica)
        wait_until(
            lambda: self.is_channel_running(OTHER_CHANNEL) and self.is_channel_running(self.main),
            20,
            self.channels,
        )

    def dump_thread_ids(self) -> list[int]:
        """Return the IDs of the outside server's binlog dump threads, which change on a reconnect."""
        rows = self.other.query("SHOW PROCESSLIST")
        return [row["Id"] for row in rows if str(row["Command"]).startswith("Binlog Dump")]


@pytest.fixture(params=["mysql", "mariadb", "mariadb-named"])
def cluster(
    request: pytest.FixtureRequest, make_topology: MakeTopology, make_mariadb_topology: MakeTopology
) -> MultiSourceCluster:
    mysql = request.param == "mysql"
    make = make_topology if mysql else make_mariadb_topology
    harness = RecoveryHarness(make(replicas=4))
    harness.create_table()
    options = {} if mysql else {"gtid-domain-id": "7"}
    other = make(replicas=0, semi_sync=None, options=options)
    return MultiSourceCluster(harness, other, "" if request.param == "mariadb" else "main")


async def test_failover_repoints_the_managed_channel_and_leaves_the_other_channel_running(
    cluster: MultiSourceCluster,
) -> None:
    harness = cluster.harness
    harness.write(1, 2)
    assert cluster.receives_from_other(1)
    cluster.restart_channels()
    start_general_log(cluster.replica)
    before = cluster.dump_thread_ids()
    await harness.poll_all()
    harness.register(cluster.replica, promotion_rule="must")
    harness.master.kill()
    outcome = await harness.recover()
    assert outcome.has_successor, (outcome, harness.journal.messages)
    assert not outcome.failures
    assert outcome.successor not in {replica.key for replica in cluster.multi_source_replicas}, (
        "a multi-source replica must not be promoted"
    )
    promoted = harness.server(outcome.successor)
    wait_until(lambda: cluster.is_channel_running(cluster.main), 10, cluster.channels)
    assert cluster.channels()[cluster.main]["Source_Port"] == promoted.port
    assert promoted.query("SHOW DATABASES LIKE 'beside'") == []
    promoted.execute("INSERT INTO app.t VALUES (3)")
    wait_until(lambda: harness.rows(cluster.replica) == {1, 2, 3}, 10)
    _assert_other_channel_untouched(cluster, before)


async def test_relocate_changes_only_the_managed_channel(cluster: MultiSourceCluster) -> None:
    moves = Moves(cluster.harness.topology)
    start_general_log(cluster.replica)
    before = cluster.dump_thread_ids()
    plan = await moves.plan("relocate d a")
    assert isinstance(plan, Plan), plan
    outcome = await moves.run(plan)
    assert (outcome.error, outcome.failures) == ("", {})
    assert cluster.is_channel_running(cluster.main)
    assert cluster.channels()[cluster.main]["Source_Port"] == moves.servers["a"].port
    _assert_other_channel_untouched(cluster, before)


async def test_the_managed_channel_is_restored_if_no_replica_is_promoted(cluster: MultiSourceCluster) -> None:
    harness = cluster.harness
    harness.write(1)
    start_general_log(cluster.replica)
    before, dump_threads = cluster.channels(), cluster.dump_thread_ids()
    await harness.poll_all()
    for server in harness.replicas:
        harness.register(server, promotion_rule="must_not")
    harness.master.kill()
    outcome = await harness.recover(PromotionPolicy())
    assert outcome.refusal is not None, outcome
    after = cluster.channels()
    assert after.keys() == before.keys()
    assert after[cluster.main]["Source_Port"] == harness.master.port
    assert after[cluster.main]["Replica_IO_Running"] in ("Connecting", "Preparing")
    assert after[cluster.main]["Replica_SQL_Running"] == "Yes"
    _assert_other_channel_untouched(cluster, dump_threads)


async def test_a_later_term_restores_the_managed_channel_after_an_interrupted_failover(
    cluster: MultiSourceCluster,
) -> None:
    """The journal has everything that the later term needs for this."""
    harness = cluster.harness
    harness.write(1)
    dump_threads = cluster.dump_thread_ids()
    await harness.poll_all()
    await _interrupt_recovery(harness)
    start_general_log(cluster.replica)
    harness.lease.term += 1
    outcome = await harness.resume(harness.lease)
    assert not outcome.has_successor
    assert cluster.channels()[cluster.main]["Replica_IO_Running"] in ("Connecting", "Preparing")
    _assert_other_channel_untouched(cluster, dump_threads)


async def test_a_rollback_does_not_restore_a_channel_that_was_removed_meanwhile(
    cluster: MultiSourceCluster,
) -> None:
    """There is no channel left to start, which MySQL and MariaDB report with different errors."""
    harness = cluster.harness
    harness.write(1)
    await harness.poll_all()
    await _interrupt_recovery(harness)
    main = cluster.dialect.with_channel_name(cluster.main)
    cluster.replica.execute(main.stop_replica, main.reset_replica_all)
    harness.lease.term += 1
    log_length = len(harness.journal.messages)
    outcome = await harness.resume(harness.lease)
    assert not outcome.has_successor
    assert harness.journal.messages[log_length:] == ["it was interrupted before a server was promoted"]
    assert list(cluster.channels()) == [OTHER_CHANNEL]
    assert cluster.is_channel_running(OTHER_CHANNEL)
    assert cluster.receives_from_other(4711)


@pytest.mark.parametrize("cluster", ["mysql"], indirect=True)  # MariaDB stops too quickly to be observed
async def test_a_pending_stop_of_the_other_channel_is_not_attributed_to_the_managed_channel(
    cluster: MultiSourceCluster,
) -> None:
    """That STOP waits just as ours would, but proves nothing about the managed channel's IO thread."""
    await cluster.harness.poll_all()
    other_channel = cluster.dialect.with_channel_name(OTHER_CHANNEL)
    cluster.other.pause()
    cluster.replica.execute(other_channel.stop_receiver, other_channel.start_receiver)
    wait_until(
        lambda: cluster.channels()[OTHER_CHANNEL]["Replica_IO_Running"] == "Connecting", 10, cluster.channels
    )
    login, lease = login_of(cluster.harness.topology), cluster.harness.lease
    ours = await FencedSession.open(cluster.replica.key, login, lease)
    ours.select_channel(cluster.harness.seen[cluster.replica.key])
    theirs = await ours.second_session()
    theirs.dialect = other_channel
    taken_for_ours = []
    with ThreadPoolExecutor(1) as pool:
        stop = pool.submit(cluster.replica.execute, other_channel.stop_receiver)
        try:
            while not await _is_stopping(theirs):
                assert not stop.done(), "the STOP finished before it could be observed"
                taken_for_ours.append(await _is_stopping(ours))
            taken_for_ours.append(await _is_stopping(ours))
        finally:
            cluster.other.resume()
    await theirs.close()
    await ours.close()
    assert not any(taken_for_ours)


@pytest.mark.parametrize("cluster", ["mysql", "mariadb"], indirect=True)
async def test_replica_operations_affect_only_the_managed_channel(cluster: MultiSourceCluster) -> None:
    harness, replica = cluster.harness, cluster.replica
    harness.write(1)
    assert cluster.receives_from_other(1)
    start_general_log(replica)
    before = cluster.dump_thread_ids()
    for name, argument in (
        ("stop-replica-nice", ""), ("start-replica", ""), ("restart-replica", ""), ("delay-replication", "1"),
        ("delay-replication", "0"), ("detach-replica", ""), ("reattach-replica", ""),
    ):  # fmt: skip
        outcome = await run_operation(harness, name, replica, argument)
        assert (outcome.error, outcome.failures) == ("", {}), name
    wait_until(lambda: cluster.is_channel_running(cluster.main), 10, cluster.channels)
    harness.write(2)
    wait_until(lambda: harness.rows(replica) == {1, 2}, 10)
    _assert_other_channel_untouched(cluster, before)


async def _interrupt_recovery(harness: RecoveryHarness) -> None:
    """Kill the master, and make the Leader die after the recovery has stopped the IO threads."""
    harness.master.kill()

    async def interrupted() -> None:
        raise _LeaderDiedError

    harness.journal.at(StepKind.SEMI_SYNC_SOURCE, JournalPhase.INTENT, interrupted)
    with pytest.raises(_LeaderDiedError):
        await harness.recover()


def _assert_other_channel_untouched(cluster: MultiSourceCluster, dump_threads: list[int]) -> None:
    assert cluster.dump_thread_ids() == dump_threads, "its IO thread was not stopped"
    assert cluster.is_channel_running(OTHER_CHANNEL)
    assert cluster.receives_from_other(4711)
    ours = [entry.text for entry in general_log(cluster.replica, "orchestray term=")]
    changing = [text for text in ours if _CHANGING.search(text)]
    assert changing
    assert not [text for text in changing if f"'{OTHER_CHANNEL}'" in text]
    if not cluster.dialect.mariadb:  # MariaDB uses the default channel if a statement names none
        assert all(f"'{cluster.main}'" in text for text in changing), changing
