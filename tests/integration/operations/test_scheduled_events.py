"""Scheduled events across takeovers and failovers."""

import time

import pytest

from services.sandbox.binaries import find_mysqld
from tests.support.changes.healing import self_healing_cluster

pytestmark = pytest.mark.long
JOB = "ON SCHEDULE EVERY 1 SECOND {} DO INSERT INTO app.written VALUES (UUID_SHORT() % 1000000007, @@port)"
ENABLED_EVENTS_QUERY = (
    "SELECT EVENT_NAME, DEFINER, CHARACTER_SET_CLIENT, COLLATION_CONNECTION, SQL_MODE, TIME_ZONE, "
    "EVENT_DEFINITION FROM information_schema.EVENTS WHERE STATUS = 'ENABLED' ORDER BY 1"
)


def create_events(cluster, grants):
    master = cluster.topology.master
    master.execute(
        f"GRANT {grants} ON *.* TO orchestray",
        f"CREATE EVENT app.`zäh``ler` {JOB.format('')}",
        "SET NAMES latin1 COLLATE latin1_german1_ci",
        "SET sql_mode = 'ANSI_QUOTES', time_zone = '+03:00'",
        f"CREATE DEFINER = app EVENT app.job {JOB.format('')}",
        f"CREATE EVENT app.paused {JOB.format('DISABLE')}",
        "SET GLOBAL event_scheduler = ON",
    )
    cluster.synchronise()
    return master


def count_rows_written_by(server):
    return len(server.query("SELECT id FROM app.written WHERE port = @@port"))


def test_scheduled_events_move_to_the_new_master(server_binary):
    with self_healing_cluster(server_binary) as cluster:
        old = create_events(
            cluster, "EVENT, SUPER, SET USER" if cluster.is_mariadb else "EVENT, SET_ANY_DEFINER"
        )
        events, second = old.query(ENABLED_EVENTS_QUERY), cluster.servers[1]
        cluster.start_node(MoveScheduledEvents=True).wait_settled()
        assert cluster.client("graceful-master-takeover", "-i", old.key, "-d", second.key).stderr == ""
        before = count_rows_written_by(old)
        assert second.query(ENABLED_EVENTS_QUERY) == events
        cluster.until(lambda: count_rows_written_by(second) >= 4)
        assert count_rows_written_by(old) == before and not old.query(ENABLED_EVENTS_QUERY)
        cluster.wait_settled()
        second.kill()
        third = cluster.master()
        before = count_rows_written_by(third)
        cluster.until(
            lambda: third.query(ENABLED_EVENTS_QUERY) == events and count_rows_written_by(third) > before
        )
        cluster.synchronise()


def test_unmoved_events_cause_a_warning_and_do_not_write_on_the_demoted_master(server_binary):
    with self_healing_cluster(server_binary, 1) as cluster:
        old, new = create_events(cluster, "EVENT"), cluster.servers[1]
        cluster.start_node().wait_settled()
        assert "app.job" in str(cluster.rehearsal(old)["Notes"])
        if cluster.is_mariadb:
            assert "GRANT SUPER" in cluster.client("graceful-master-takeover", "-i", old.key).stderr
            old.execute("GRANT SUPER ON *.* TO orchestray")
        done = cluster.client("graceful-master-takeover", "-i", old.key)
        assert done.returncode == 0 and "set MoveScheduledEvents" in done.stderr
        time.sleep(2.5)  # two runs of the events
        assert count_rows_written_by(old) == len(new.query("SELECT id FROM app.written"))


@pytest.mark.parametrize("version", ["5.7", ""])
def test_a_missing_event_privilege_is_reported_only_if_there_are_events(version):
    with self_healing_cluster(find_mysqld(version), 1, options={"event-scheduler": "ON"}) as cluster:
        master = cluster.start_node(InstancePollSeconds=1).wait_settled()
        assert "scheduled events" not in str(cluster.rehearsal(master)["Notes"])
        master.execute(f"CREATE EVENT app.job {JOB.format('')}")
        cluster.until(lambda: "grant EVENT" in str(cluster.rehearsal(master)["Notes"]))
