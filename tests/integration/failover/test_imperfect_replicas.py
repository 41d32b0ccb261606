"""Failovers with delayed, stopped, locked or filtered replicas, on MySQL and MariaDB."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from dataclasses import replace

import pymysql
import pytest

from services.changes.executor import Executor
from services.changes.failover.failover_run import DeadMasterRecovery
from services.changes.steps.appliers import stop_both_threads
from services.model.records.recoveries import JournalPhase
from services.mysql.errors import ConnectError
from services.mysql.polling.poll import PolledServer
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.rehearsal import rehearse
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from tests.support.changes.recovery_harness import login_of
from tests.support.mysql.replica_setup import (
    channel,
    delay,
    dialect,
    reconfigure,
    semi_sync,
    stop_acknowledging,
)
from tests.support.mysql.server_state import replicates_from
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

FORCED = PromotionPolicy(forced=True)


@pytest.fixture
def make_world(make_cluster):
    return lambda **spec: replace(make_cluster(**spec), detach_lost=True)


@pytest.fixture
def harness(make_world):
    return make_world()


def binlog_end_position(server):
    return server.query(dialect(server).binary_log_status)[0]["Position"]


def await_received(harness, *servers):
    wait_until(
        lambda: all(
            channel(replica)["Read_Source_Log_Pos"] == binlog_end_position(harness.master)
            for replica in servers
        )
    )


def write_unacknowledged(harness, row):
    with pytest.raises(pymysql.OperationalError):
        harness.master.execute(f"INSERT INTO app.t VALUES ({row})", timeout_seconds=1)


async def kill_master(harness):
    await harness.poll_all()
    harness.master.kill()


def rehearsal(harness):
    replicas = [harness.seen[replica.key] for replica in harness.replicas]
    return rehearse(
        "c", harness.seen[harness.master.key], replicas, PromotionPolicy(), tuple(harness.seen.values())
    )


async def test_a_stopped_sql_thread_stays_stopped(harness):
    stopped, other = sorted(harness.replicas, key=lambda replica: replica.key)
    harness.stop_appliers(stopped)
    harness.master.execute("DROP TABLE app.t")
    await_received(harness, stopped, other)
    await kill_master(harness)
    outcome = await harness.recover()
    assert (outcome.successor, outcome.failures, outcome.warning) == (other.key, {}, "")
    other.execute("CREATE TABLE app.later (id INT)")
    assert (channel(stopped)["Source_Port"], channel(stopped)["Replica_SQL_Running"]) == (other.port, "No")
    assert harness.has_table(stopped)


async def test_an_sql_thread_that_waits_for_semi_sync_replicas_is_unblocked(harness):
    """Source-side semi-sync is often enabled in an option file that all servers share."""
    for replica in harness.replicas:
        replica.execute(
            f"SET GLOBAL {semi_sync(replica, 'source_timeout')} = 1000000000",
            f"SET GLOBAL {semi_sync(replica, 'source_enabled')} = 1",
        )
    for row in range(1, 41):
        harness.master.execute(f"INSERT INTO app.t VALUES ({row})")
    await_received(harness, *harness.replicas)
    await kill_master(harness)
    outcome = await harness.recover()
    assert outcome.errors == ()
    (new,) = harness.writable()
    assert harness.rows(new) == set(range(1, 41))
    assert new.variable(semi_sync(new, "source_enabled")) == "1"
    new.execute("INSERT INTO app.t VALUES (41)", timeout_seconds=5)


async def test_a_downtimed_replica_is_not_promoted(harness):
    downtimed, other = sorted(harness.replicas, key=lambda replica: replica.key)
    harness.write(1)
    await kill_master(harness)
    harness.register(downtimed, is_downtimed=True, promotion_rule="prefer")
    assert harness.assert_sound(await harness.recover(), rows=(1,)) is other


async def test_failover_is_refused_until_the_replica_with_the_only_copy_starts_its_sql_thread(harness):
    stopped, _ = harness.replicas
    harness.replicate_only_to(stopped)
    harness.stop_appliers(stopped)
    harness.write(1)
    await kill_master(harness)
    assert "its SQL thread is stopped" in (await harness.recover()).refusal.reason
    assert harness.rows(stopped) == set()
    stopped.execute("START REPLICA SQL_THREAD")
    await harness.poll_all()
    harness.assert_sound(await harness.recover(), rows=(1,))


async def test_a_refusal_does_not_roll_back_a_replica_that_was_dead_all_along(harness):
    dead, _ = harness.replicas
    await kill_master(harness)
    dead.kill()
    outcome = await harness.recover()
    assert outcome.errors == (str(outcome.refusal),)
    assert f"{dead.key}: {dead.key}" not in "".join(harness.journal.messages)


async def test_unacknowledged_extra_transactions_on_a_delayed_replica_are_discarded(harness):
    delayed, other = harness.replicas
    stop_acknowledging(delayed)
    delay(delayed)
    harness.write(1)
    harness.replicate_only_to(delayed)
    write_unacknowledged(harness, 2)
    await_received(harness, delayed)
    await kill_master(harness)
    outcome = await harness.recover()
    assert (outcome.successor, outcome.failures, outcome.abandoned) == (other.key, {}, "")
    assert (channel(delayed)["SQL_Delay"], harness.rows(delayed)) == (3600, set())
    reconfigure(delayed, dialect(delayed).change_options({"DELAY": "0"}))
    harness.assert_sound(outcome, rows=(1,))


async def test_acknowledged_transactions_only_on_a_delayed_replica_are_lost_only_by_force(harness):
    delayed, other = harness.replicas
    delay(delayed)
    harness.replicate_only_to(delayed)
    harness.write(1)
    await kill_master(harness)
    assert "--accept-loss" in (await harness.recover()).refusal.way
    outcome = await harness.recover(FORCED)
    assert (outcome.successor, set(outcome.failures)) == (other.key, {delayed.key})
    assert outcome.abandoned
    other.execute("INSERT INTO app.t VALUES (2)", timeout_seconds=3)


async def test_the_only_replica_is_promoted_on_request_although_it_is_delayed(make_world):
    harness = make_world(replicas=1)
    (delayed,) = harness.replicas
    delay(delayed)
    harness.write(1, 2)
    await kill_master(harness)
    assert f"-d {delayed.key} --accept-loss" in (await harness.recover()).refusal.way
    harness.assert_sound(await harness.recover(replace(FORCED, designated=delayed.key)), rows=(1, 2))


async def test_a_filtered_replica_is_not_used_to_catch_up(harness):
    filtered, _ = harness.replicas
    statement = "CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = (app.t)"
    reconfigure(
        filtered, "SET GLOBAL replicate_ignore_table = 'app.t'" if dialect(filtered).mariadb else statement
    )
    harness.replicate_only_to(filtered)
    harness.write(1)
    await kill_master(harness)
    assert "it has replication filters" in (await harness.recover()).refusal.reason


@pytest.mark.parametrize("is_seen", [True, False], ids=["predicted", "after the last poll"])
async def test_a_relay_log_is_kept_if_the_new_master_has_purged_its_transactions(harness, is_seen):
    slow, fresh = harness.replicas
    harness.stop_appliers(slow)
    harness.write(1, 2)
    await_received(harness, slow)
    wait_until(lambda: harness.rows(fresh) == {1, 2})
    await harness.poll_all()
    fresh.execute("FLUSH LOCAL BINARY LOGS")

    def purge():
        fresh.execute(f"PURGE BINARY LOGS TO '{fresh.query('SHOW BINARY LOGS')[-1]['Log_name']}'")
        return len(fresh.query("SHOW BINARY LOGS")) == 1

    wait_until(purge)
    env, move = (
        harness.environment(),
        Step(number=1, stage=1, kind=StepKind.MOVE, instance=slow.key, source=fresh.key, required=False),
    )
    assert "has purged" in (await Executor(env).run([move]))[slow.key]
    await env.sessions.close()
    wait_until(lambda: channel(slow)["Replica_IO_Running"] == "Yes", describe="a refused move is undone")
    harness.write(3)
    await_received(harness, slow, fresh)
    if is_seen:
        await harness.poll_all()
        assert "error 1236" in rehearsal(harness).decided.left_out[slow.key]
    harness.master.kill()
    outcome = await harness.recover()
    assert "has purged" in outcome.failures[slow.key]
    assert "will hang" in outcome.warning
    slow.execute("START REPLICA SQL_THREAD")
    wait_until(lambda: harness.rows(slow) == {1, 2, 3})


async def test_a_replica_under_a_backup_lock_follows_and_acknowledges(harness):
    locked, other = harness.replicas
    with harness.block_applier(locked, "FLUSH TABLES WITH READ LOCK"):
        harness.write(1)
        await_received(harness, locked)
        wait_until(lambda: harness.rows(other) == {1})
        await kill_master(harness)
        outcome = await harness.recover(patience_seconds=8)
        other.execute("INSERT INTO app.t VALUES (2)", timeout_seconds=3)
    harness.assert_sound(outcome, rows=(1, 2))


async def test_force_promotes_a_replica_that_cannot_apply_its_relay_log(make_world):
    harness = make_world(replicas=1)
    (only,) = harness.replicas
    harness.write(1)
    wait_until(lambda: harness.rows(only) == {1})
    with harness.block_applier(only, "FLUSH TABLES WITH READ LOCK"):  # its holder is never killed
        harness.write(2)
        await kill_master(harness)
        assert "--accept-loss" in (await harness.recover()).refusal.way
        outcome = await harness.recover(FORCED)
    assert outcome.abandoned
    assert "can block writes too: run `KILL " in outcome.warning
    harness.assert_sound(outcome, rows=(1,))


async def test_a_master_that_restarts_read_only_hands_over_its_last_transaction(harness):
    harness.write(1)
    await kill_master(harness)

    async def come_back():
        await asyncio.to_thread(harness.master.start)
        alone = f"SET GLOBAL {semi_sync(harness.master, 'source_enabled')} = 0"
        harness.master.execute(alone, "INSERT INTO app.t VALUES (2)", "SET GLOBAL read_only = 1")

    harness.journal.at(StepKind.RECHECK_OLD_MASTER, JournalPhase.INTENT, come_back)
    harness.assert_sound(await harness.recover(), rows=(1, 2))


async def test_the_last_server_does_not_wait_out_a_semi_sync_timeout(make_world):
    harness = make_world(replicas=1)
    harness.master.execute(f"SET GLOBAL {semi_sync(harness.master, 'source_timeout')} = 10000")
    await kill_master(harness)
    outcome = await harness.recover()
    assert not outcome.warning
    harness.server(outcome.successor).execute("INSERT INTO app.t VALUES (1)", timeout_seconds=3)


async def test_a_promoted_intermediate_master_gets_acknowledgements_from_its_replica(make_world):
    harness = make_world(replicas=1, below_last=1)
    stop_acknowledging(*harness.topology.below)
    harness.write(1)
    await kill_master(harness)
    assert not rehearsal(harness).decided.warning
    harness.assert_sound(await harness.recover(), rows=(1,))


async def test_another_replica_acknowledges_if_the_planned_one_dies(make_world):
    harness = make_world(replicas=3)
    chosen, dies, spare = harness.replicas
    stop_acknowledging(spare)
    harness.write(1)
    await kill_master(harness)
    waiting = []

    async def die():
        dies.kill()
        waiting.append(
            asyncio.ensure_future(asyncio.to_thread(chosen.execute, "INSERT INTO app.t VALUES (2)"))
        )

    harness.journal.at(StepKind.REPOINT, JournalPhase.INTENT, die)
    outcome = await harness.recover(PromotionPolicy(designated=chosen.key))
    await waiting[0]
    assert not outcome.warning
    harness.assert_sound(outcome, rows=(1, 2), lost=[dies])


async def test_a_partly_received_transaction_does_not_delay_the_failover(make_world):
    harness = make_world(options={"max-allowed-packet": "64M"})
    harness.master.execute("CREATE TABLE app.big (id INT PRIMARY KEY, text LONGBLOB)")
    harness.master.execute("INSERT INTO app.t VALUES " + ", ".join(f"({row})" for row in range(400)))
    await_received(harness, *harness.replicas)
    await harness.poll_all()
    for replica in harness.replicas:  # only what fits into the socket buffers is sent
        replica.pause()

    def write_large():
        with suppress(pymysql.MySQLError):
            harness.master.execute(
                "INSERT INTO app.big SELECT id, REPEAT('x', 60000) FROM app.t", timeout_seconds=60
            )

    writing = asyncio.get_running_loop().run_in_executor(None, write_large)
    wait_until(
        lambda: (
            sum(
                row["State"] in ("Sending to client", "Writing to net")
                for row in harness.master.query("SHOW PROCESSLIST")
            )
            >= 2
        ),
        60,
    )
    harness.master.kill()
    await writing
    for replica in harness.replicas:
        replica.resume()
    wait_until(lambda: all(channel(replica)["Read_Source_Log_Pos"] > 100_000 for replica in harness.replicas))
    began = time.monotonic()
    outcome = await harness.recover()
    assert time.monotonic() - began < 15
    promoted = harness.assert_sound(outcome, rows=range(400))
    assert not promoted.query("SELECT id FROM app.big")


async def test_a_promotion_is_announced_while_a_replica_is_slow_to_follow(harness):
    chosen, slow = harness.replicas
    await kill_master(harness)
    env, announced = harness.environment(), []

    async def hang():
        slow.pause()

    async def announce(result):
        announced.append((result.successor, StepKind.FORGET_SOURCE.value in harness.journal.kinds()))
        slow.resume()

    harness.journal.at(StepKind.REPOINT, JournalPhase.INTENT, hang)
    master, *replicas = harness.seen.values()
    await DeadMasterRecovery(env, "c", master.key, announce).run(
        master, replicas, PromotionPolicy(designated=chosen.key)
    )
    await env.sessions.close()
    assert announced == [(chosen.key, False)]
    wait_until(lambda: replicates_from(slow, chosen))


async def test_stopping_replication_on_a_hung_replica_times_out(harness):
    replica = harness.replicas[0]
    env = harness.environment()
    env = replace(env, timing=replace(env.timing, stop=1.0))
    step = Step(number=1, stage=1, kind=StepKind.REPOINT, instance=replica.key, what="stop")
    session = await env.sessions.on(replica.key)
    replica.pause()
    try:
        with pytest.raises(ConnectError):
            await asyncio.wait_for(stop_both_threads(step, env, session), 30)
    finally:
        replica.resume()
        await env.sessions.close()


async def test_a_heartbeat_notices_changes_of_semi_sync(harness):
    master = harness.master
    server = await PolledServer.connect(master.key, login_of(harness.topology), timeout=5)

    def disconnect():
        stop_acknowledging(harness.replicas[0])
        wait_until(lambda: master.status(semi_sync(master, "source_clients").capitalize()) == "1")

    for change in (
        disconnect,
        lambda: master.execute(f"SET GLOBAL {semi_sync(master, 'source_timeout')} = 5"),
    ):
        await server.poll(timeout=5)
        assert not await server.heartbeat(timeout=5)
        change()
        assert await server.heartbeat(timeout=5)
    await server.connection.close()
