"""Scheduled events across takeovers and failovers."""

import time

import pytest

from services.sandbox.binaries import find_mysqld
from tests.support.changes.healing import healing

pytestmark = [pytest.mark.timeout(120), pytest.mark.long]
JOB = "ON SCHEDULE EVERY 1 SECOND {} DO INSERT INTO app.written VALUES (UUID_SHORT() % 1000000007, @@port)"
KEPT = (
    "SELECT EVENT_NAME, DEFINER, CHARACTER_SET_CLIENT, COLLATION_CONNECTION, SQL_MODE, TIME_ZONE, "
    "EVENT_DEFINITION FROM information_schema.EVENTS WHERE STATUS = 'ENABLED' ORDER BY 1"
)


def with_jobs(cluster, grants):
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


def written_by(server):
    return len(server.query("SELECT id FROM app.written WHERE port = @@port"))


def test_events_follow_the_master(program):
    with healing(program) as cluster:
        old = with_jobs(cluster, "EVENT, SUPER, SET USER" if cluster.is_mariadb else "EVENT, SET_ANY_DEFINER")
        events, second = old.query(KEPT), cluster.servers[1]
        cluster.watch(MoveScheduledEvents=True).settled()
        assert cluster.client("graceful-master-takeover", "-i", old.key, "-d", second.key).stderr == ""
        before = written_by(old)
        assert second.query(KEPT) == events
        cluster.until(lambda: written_by(second) >= 4)
        assert written_by(old) == before and not old.query(KEPT)
        cluster.settled()
        second.kill()
        third = cluster.master()
        before = written_by(third)
        cluster.until(lambda: third.query(KEPT) == events and written_by(third) > before)
        cluster.synchronise()


def test_without_the_option_the_rehearsal_warns_and_the_demoted_master_writes_nothing(program):
    with healing(program, 1) as cluster:
        old, new = with_jobs(cluster, "EVENT"), cluster.servers[1]
        cluster.watch().settled()
        assert "app.job" in str(cluster.rehearsal(old)["Notes"])
        if cluster.is_mariadb:
            assert "GRANT SUPER" in cluster.client("graceful-master-takeover", "-i", old.key).stderr
            old.execute("GRANT SUPER ON *.* TO orchestray")
        done = cluster.client("graceful-master-takeover", "-i", old.key)
        assert done.returncode == 0 and "set MoveScheduledEvents" in done.stderr
        time.sleep(2.5)  # two runs of the events
        assert written_by(old) == len(new.query("SELECT id FROM app.written"))


@pytest.mark.parametrize("version", ["5.7", ""])
def test_without_the_privilege_the_warning_comes_only_if_there_are_events(version):
    with healing(find_mysqld(version), 1, options={"event-scheduler": "ON"}) as cluster:
        master = cluster.watch(InstancePollSeconds=1).settled()
        assert "scheduled events" not in str(cluster.rehearsal(master)["Notes"])
        master.execute(f"CREATE EVENT app.job {JOB.format('')}")
        cluster.until(lambda: "grant EVENT" in str(cluster.rehearsal(master)["Notes"]))
