"""Replication groups and Galera clusters with an asynchronous replica, watched by a real node."""

import asyncio
from contextlib import ExitStack

import pytest

from services.mysql.connection import Login
from services.mysql.polling.poll import PolledServer
from tests.support.backends.replicated_groups import LoggingGalera, WatchedGroup
from tests.support.nodes.node import orchestray
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def site(request, kind):
    with ExitStack() as endings:
        program = request.getfixturevalue("mariadbd" if kind == "galera" else "mysqld")
        yield WatchedGroup(kind, program, endings)


def findings(site):
    return str(site.node.api("replication-analysis"))


@pytest.mark.parametrize("kind", ["galera", "single-primary", "multi-primary"])
def test_a_group_stays_one_cluster_and_its_replica_follows_a_working_member(site, kind):
    group, node = site.group, site.node
    states = [server["ReplicationGroupMemberState"] for server in node.api("cluster/shop")]
    assert sorted(states) == ["", "ONLINE", "ONLINE", "ONLINE"]

    with site.outside_group(left := group.servers[0]):
        site.until(lambda: site.source() is not left)
        site.write_and_await("after_leaving")
        assert "set-writeable" not in findings(site) and len(node.api("cluster/shop")) == 4
    site.until(lambda: group.is_member(left) and not node.api("problems"))

    dead = site.source()
    dead.kill()
    site.until(lambda: site.source() is not dead)
    site.write_and_await("after_a_crash")
    assert len(node.api("clusters")) == 1

    last = site.source()
    site.until(lambda: group.members_seen_by(last) == 2)
    next(server for server in group.servers if server not in (dead, last)).kill()
    site.until(lambda: "GroupQuorumLost" in findings(site))
    assert site.replica.variable("read_only") == "1"
    assert "StuckCommits" not in node.log_text


@pytest.mark.parametrize("kind", ["single-primary"])
def test_the_cluster_follows_the_primary_after_a_takeover_manual_switch_or_election(site, kind):
    first, second, third = site.group.servers
    done = orchestray(
        "-c", "graceful-master-takeover", "-a", "shop", "-d", str(second.key), "-U", site.node.url
    )
    assert done.stdout.strip() == str(second.key), done.stderr + site.node.log_text
    assert site.group.is_primary(second)
    site.until(lambda: site.master_port() == second.port)
    first.execute(f"SELECT group_replication_set_as_primary('{third.variable('server_uuid')}')")
    site.until(lambda: site.master_port() == third.port)
    third.kill()
    site.write_and_await("after_an_election")
    assert len(site.node.api("cluster/shop")) == 4


@pytest.mark.parametrize("kind", ["galera"])
def test_a_galera_member_that_rejects_queries_is_not_the_master(site, kind):
    drained = site.master()
    drained.execute("SET GLOBAL wsrep_reject_queries = ALL")
    site.until(lambda: site.master_port() not in (None, drained.port))


@pytest.mark.parametrize("kind", ["single-primary"])
def test_a_member_that_is_writable_outside_its_group_is_reported(site, kind):
    with site.outside_group(left := site.group.servers[2]):
        left.execute("SET GLOBAL read_only = 0")
        site.until(lambda: f"{left.key} is writable outside its running" in findings(site))


def client(site, *words):
    return orchestray("-c", *map(str, words), "-U", site.node.url)


@pytest.mark.parametrize("kind", ["single-primary"])
def test_a_takeover_avoids_a_member_with_a_backlog(site, kind):
    _, *others = site.group.servers
    behind, current = sorted(others, key=lambda server: server.key)  # the first would win a tie
    with site.falling_behind(behind):
        site.until(lambda: site.lag_of(behind) > 2)
        assert site.lag_of(current) == 0
        done = client(site, "graceful-master-takeover-auto", "-a", "shop")
        assert done.stdout.strip() == str(current.key), done.stderr

        refused = client(site, "graceful-master-takeover", "-a", "shop", "-d", behind.key)
        assert "ReasonableMaintenanceReplicationLagSeconds" in refused.stderr
        assert site.group.is_primary(current)
    site.until(lambda: site.lag_of(behind) == 0)


@pytest.mark.parametrize("kind", ["galera"])
def test_a_blocked_galera_node_yields_the_writes_and_does_not_get_them_back(site, kind):
    donor = site.master()
    banned, allowed = sorted(set(site.group.servers) - {donor}, key=lambda server: server.key)
    site.node.api(f"register-candidate/{banned.key.hostname}/{banned.port}/must_not")
    with site.falling_behind(donor):
        site.until(lambda: site.master_port() not in (None, donor.port) and site.lag_of(donor))
    site.until(lambda: site.lag_of(donor) == 0)
    site.write_and_await("after_the_lock")
    assert site.master_port() == allowed.port


@pytest.mark.parametrize("kind", ["single-primary"])
def test_the_stopped_channel_that_a_secondary_keeps_for_connection_failover_is_no_finding(mysqld, kind):
    with ExitStack() as endings:
        site = WatchedGroup(kind, mysqld, endings, ExternalSourceFilters=[":1$"])
        secondary = site.group.servers[1]
        secondary.execute(
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = 1, "
            "SOURCE_AUTO_POSITION = 1 FOR CHANNEL 'feed'"
        )
        site.node.api(f"discover/{secondary.key.hostname}/{secondary.port}")
        site.write_and_await("after_the_channel")
        assert "reset-replica" not in findings(site) and "ExternalSource" not in findings(site)
        assert len(site.node.api("cluster/shop")) == 4


@pytest.mark.parametrize("kind", ["single-primary", "galera"])
def test_a_standby_of_a_read_only_member_is_not_promoted_while_its_group_takes_writes(site, kind):
    source, writer, _ = site.group.servers
    if kind == "galera":
        source.execute("SET GLOBAL read_only = 1")
    else:
        source.execute(f"SELECT group_replication_set_as_primary('{writer.variable('server_uuid')}')")
    with site.watching_only_the_replica() as node:
        command = "-c", "promote-standby", "-i", str(site.replica.key), "-U", node.url
        # A node that has just started has not recorded the cluster yet.
        site.until(lambda: "is in a group" in orchestray(*command, "--dry-run").stderr)

        done = orchestray(*command)

        assert "is in a group, whose other members may take writes" in done.stderr
        assert site.replica.variable("read_only") == "1"

        forced = orchestray(*command, "--force")

        assert forced.returncode == 0, forced.stderr
        assert site.replica.variable("read_only") == "0"


@pytest.mark.parametrize("kind", ["single-primary"])
def test_a_takeover_in_a_quiet_group_waits_for_a_backup_lock_and_a_running_channel(mysqld, kind):
    with ExitStack() as endings:
        site = WatchedGroup(kind, mysqld, endings, ExternalSourceFilters=[":1$"])
        primary, new, _ = site.group.servers
        command = site, "graceful-master-takeover", "-a", "shop", "-d", new.key
        with new.root(90) as backup:
            backup.query("FLUSH TABLES WITH READ LOCK")
            assert "writes would hang" in client(*command, "--dry-run").stderr
            assert "writes would hang" in client(*command).stderr
        primary.execute(
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = 1, SOURCE_USER = 'feed', "
            "SOURCE_AUTO_POSITION = 1 FOR CHANNEL 'feed'",
            "START REPLICA FOR CHANNEL 'feed'",
        )
        site.until(lambda: primary.query("SHOW REPLICA STATUS FOR CHANNEL 'feed'")[0]["Last_IO_Errno"])
        assert "stop that channel" in client(*command).stderr
        primary.execute("STOP REPLICA FOR CHANNEL 'feed'")
        done = client(*command)
        assert done.returncode == 0, done.stderr


async def test_a_galera_node_has_no_lag_after_a_lock_during_which_it_queued_control_messages(mariadbd):
    def last_received(server):
        return int(server.status("wsrep_last_committed")) + int(server.status("wsrep_local_recv_queue"))

    with ExitStack() as endings:
        endings.callback((group := LoggingGalera(mariadbd)).destroy)
        group.start()
        writer, locked, other = group.servers
        writer.execute("CREATE DATABASE x", "CREATE TABLE x.t (id INT PRIMARY KEY AUTO_INCREMENT)")
        polled = await PolledServer.connect(locked.key, Login(locked.user, locked.password), timeout=20)
        endings.callback(polled.connection.abort)
        with other.root(60) as earlier, locked.root(60) as backup:
            earlier.query("FLUSH TABLES WITH READ LOCK")
            writer.execute(*["INSERT INTO x.t VALUES ()"] * 1500)
            wait_until(lambda: locked.status("wsrep_last_committed") == writer.status("wsrep_last_committed"))
            backup.query("FLUSH TABLES WITH READ LOCK")
            writer.execute("INSERT INTO x.t VALUES ()")
            earlier.query("UNLOCK TABLES")  # as it catches up, the group announces its progress
            wait_until(lambda: last_received(locked) > last_received(writer))
            await polled.poll(timeout=20)
            await asyncio.sleep(1)
            assert (await polled.poll(timeout=20)).replication_lag_seconds
        wait_until(lambda: locked.status("wsrep_local_recv_queue") == "0")

        assert (await polled.poll(timeout=20)).replication_lag_seconds == 0


@pytest.mark.parametrize("kind", ["single-primary"])
def test_the_dry_run_of_a_takeover_is_refused_while_any_member_is_recovering(site, kind):
    primary, new, joining = site.group.servers
    joining.execute("STOP GROUP_REPLICATION", timeout_seconds=60)
    primary.execute("CREATE DATABASE missed")
    joining.execute(
        "CHANGE REPLICATION SOURCE TO SOURCE_PASSWORD = 'wrong' FOR CHANNEL 'group_replication_recovery'",
        "START GROUP_REPLICATION",
        timeout_seconds=60,
    )
    site.until(lambda: "RECOVERING" in str(site.node.api("cluster/shop")))

    planned = client(site, "graceful-master-takeover", "-a", "shop", "-d", new.key, "--dry-run")

    assert planned.returncode and f"{joining.key} is RECOVERING" in planned.stderr
