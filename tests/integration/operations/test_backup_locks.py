"""Changes of master that meet LOCK INSTANCE FOR BACKUP, under which MySQL stops no SQL thread."""

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from tests.support.changes.dba_actions import run_command
from tests.support.changes.external_source import PASSWORD, with_external_source
from tests.support.changes.healing import self_healing_cluster
from tests.support.nodes.node import orchestray
from tests.support.outside.on_call import SETTINGS, on_call

pytestmark = pytest.mark.long

SESSIONS = "information_schema.processlist"
LEFTOVER, EXTERNAL = "LeftoverChannelStructureWarning", "ExternalSourceStructureWarning"


@contextmanager
def backup(server):
    with server.root(300) as link:
        link.query("LOCK INSTANCE FOR BACKUP")
        yield link.thread_id()


def takeover(cluster, new, *options):
    return cluster.client("graceful-master-takeover-auto", "-a", "shop", "-d", new.key, *options)


@pytest.mark.parametrize("instruments", ["ON", "OFF"])
def test_a_takeover_to_a_replica_under_backup_is_refused_and_names_the_session(mysqld, instruments):
    with self_healing_cluster(mysqld, options={"performance-schema": instruments}) as cluster:
        old, new, other = cluster.servers
        cluster.start_node(**SETTINGS).wait_settled()
        with backup(new) as session:
            # Without instruments every client is a suspect, such as the leader's test of the replicas' login.
            prefix = "session" if instruments == "ON" else "sessions?.*"
            for options in (["--dry-run"], []):
                done = takeover(cluster, new, *options)
                is_named = re.search(rf"{prefix} {session} \(root@", done.stderr)
                assert done.returncode == 1 and is_named, done.stderr
            assert "LOCK INSTANCE FOR BACKUP" in cluster.client("retire", "-i", new.key).stderr
            assert cluster.wait_settled() is old and not old.query("SHOW REPLICA STATUS")
            assert takeover(cluster, other).returncode == 0
        assert takeover(cluster, new).returncode == 0


def test_a_backup_that_begins_during_a_takeover_leaves_no_ring_and_is_reported(mysqld, tmp_path):
    with self_healing_cluster(mysqld, options={"performance-schema": "ON"}) as cluster:
        old, new, other = cluster.servers
        cluster.start_node(**SETTINGS).wait_settled()
        cluster.write()
        with on_call(cluster, tmp_path) as dba, ThreadPoolExecutor() as pool, old.root() as slow:
            pool.submit(slow.query, "INSERT INTO app.written VALUES (-1, SLEEP(5))")
            cluster.until(lambda: old.query(f"SELECT 1 FROM {SESSIONS} WHERE state = 'User sleep' AND time"))
            taking_over = pool.submit(takeover, cluster, new)
            cluster.until(lambda: has_begun(cluster))
            with backup(new) as session:
                done = taking_over.result()
                assert done.returncode == 1 and f"session {session} " in done.stderr, done.stderr
                assert cluster.source_of(old) == new.port and not cluster.source_of(new)
                section = dba.is_told("warning", LEFTOVER, new, "during a backup")
                assert f"session {session} " in cluster.client("reset-replica", "-i", new.key).stderr
            run_command(cluster, "retire", "-i", other.key, "--dry-run")
            dba.follow(section)
            dba.all_is_well()
        assert not new.query("SHOW REPLICA STATUS") and cluster.wait_settled() is new
        cluster.assert_no_data_loss()


def has_begun(cluster):
    """Return whether the takeover has passed its preflight checks, and waits for the long write."""
    steps = (step for operation in cluster.operations() for step in operation["Steps"])
    return any((step["Kind"], step["State"]) == ("check-takeover", "running") for step in steps)


def test_an_external_channel_that_a_backup_prevented_is_reported_until_it_exists(mysqld, tmp_path):
    with with_external_source(mysqld) as (cluster, source):
        old, new, other = cluster.servers
        cluster.start_node(**SETTINGS | source.settings).wait_settled()
        run_command(cluster, "register-candidate", "-i", other.key, "-R", "must_not")
        with on_call(cluster, tmp_path) as dba:
            with backup(new):
                old.kill()
                dba.is_told("warning", EXTERNAL, new, f"the external source {source.server.key}")
            dba.follow(dba.is_told("warning", LEFTOVER, new))
            dba.sees_the_end(LEFTOVER, new)
            assert EXTERNAL in dba.show("shop").stdout
            explained = orchestray("explain", "-U", cluster.node.url).stdout
            creation = re.search("its password in `(.*?)`", explained)[1]
            new.execute(*creation.replace("…", PASSWORD).split("; "))
            dba.sees_the_end(EXTERNAL, new)
        source.write()
        source.await_equal_checksums()
        assert source.status_on(new)["Replicate_Wild_Ignore_Table"] == "outside.skipped%"
