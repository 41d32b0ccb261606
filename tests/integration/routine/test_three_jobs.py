"""A rolling restart, a new server and a retirement, under an application behind real HAProxy."""

import re
from contextlib import ExitStack

import pytest

from services.mysql.privileges import new_server_statements
from tests.integration.routine.routine_jobs import (
    UNMANAGED,
    Application,
    empty_server,
    restart_all,
    starts_of,
)
from tests.support.changes.dba_actions import rows_of, run_command
from tests.support.changes.healing import self_healing_cluster
from tests.support.mysql.servers import Stage
from tests.support.outside.on_call import on_call

pytestmark = pytest.mark.long

UNROUTED = "SuccessorNotRoutedStructureWarning"


def add_server(cluster, new):
    """Paste the block that the refusal prints, and repeat the command."""
    command = "rebuild", "-i", new.key, "-a", "shop", "--confirm", "--wait"
    refused, password = cluster.client(*command), cluster.topology.accounts.orchestray.password
    assert refused.returncode == 1 and "run these statements" in refused.stderr, refused.stderr
    assert password not in refused.stdout + refused.stderr
    new.execute(*refused.stdout.replace("<PASSWORD>", password).splitlines())
    assert not new.variable("gtid_binlog_pos" if cluster.is_mariadb else "gtid_executed")
    assert new.variable("read_only") == "1"
    new.execute(f"SET GLOBAL server_id = {cluster.servers[0].variable('server_id')}")
    assert f"has the server_id of {cluster.servers[0].key}" in cluster.client(*command).stderr
    new.restart()
    cluster.supervise(new)
    done = run_command(cluster, *command)
    assert done.stdout == f"{new.key} was rebuilt, and replicates\n"
    assert re.search(r"^\[#{24}\] 100% done$", done.stderr, re.MULTILINE), done.stderr
    # A policy restarts its IO thread once, so that it acknowledges.
    cluster.until(lambda: cluster.source_of(new) == cluster.master().port)
    cluster.servers.append(new)


@pytest.mark.parametrize("is_managed", [True, False], ids=["policy", "no-policy"])
def test_the_three_jobs_disturb_no_client_and_fire_no_alert(server_binary, tmp_path, is_managed):
    with ExitStack() as cleanup:
        spec = {} if is_managed else {"semi_sync": "lossless"}
        cluster = cleanup.enter_context(self_healing_cluster(server_binary, **spec))
        new = cleanup.enter_context(empty_server(cluster, server_binary))
        old, application = cluster.servers[0], Application(cluster, tmp_path, cleanup)
        cluster.start_node(**application.settings | ({} if is_managed else UNMANAGED))
        cluster.wait_settled() if is_managed else cluster.await_record()
        dba = cleanup.enter_context(on_call(cluster, tmp_path))
        run_command(cluster, "set-cluster-alias", "-i", old.key, "-a", "shop")
        application.start(new)
        supervisor, before = cluster.supervise(), starts_of(cluster.servers)

        output = restart_all(cluster)
        assert set(before).isdisjoint(starts_of(cluster.servers)), output
        master = cluster.master()
        assert master is not old and cluster.semi_sync_replicas() == set(cluster.servers) - {master}
        assert is_managed or f"ran disable-semi-sync-master on {old.key}" in output
        assert cluster.is_semi_sync_source(master) and not cluster.is_semi_sync_source(old)

        add_server(cluster, new)
        everyone = list(cluster.servers)
        application.reload_readers(everyone)
        cluster.until(lambda: new in cluster.semi_sync_replicas() and new.port in application.read_from)

        done = run_command(cluster, "retire", "-i", old.key)
        assert (done.stdout, done.stderr) == (f"{old.key}\n", "")
        cluster.servers.remove(old)
        assert str(old.key) not in cluster.node.instances() and rows_of(old)
        assert old.variable("read_only") == "1" and not old.query("SHOW REPLICA STATUS")
        reads = len(application.read_from)
        cluster.until(lambda: len(application.read_from) > reads + 20)
        assert old.port not in application.read_from[reads:]
        application.reload_readers(everyone)  # a new HAProxy must not use it either
        dba.all_is_well()

        application.stop()
        supervisor.stop()
        cluster.synchronise()
        assert all({row for row, _ in application.written} <= rows_of(one) for one in cluster.servers)
        assert not application.read_errors, (output, cluster.diagnostics())
        takeover, other = application.longest_write_pauses()
        assert takeover < 3 and other < 1.5, f"{output}\n{cluster.diagnostics()}"
        assert not dba.alerts('max_over_time(ALERTS{alertstate="firing"}[1h])')
        # A scrape can fall into the takeover, so only the new server must not even have a pending alert.
        assert not dba.alerts('max_over_time(ALERTS{severity="critical",cluster!="shop"}[1h])')


def test_the_block_for_a_new_server_installs_the_clone_plugin_and_can_be_repeated(mysqld):
    with ExitStack() as cleanup:
        cleanup.callback((stage := Stage(mysqld)).clear)
        new = stage.server({})
        new.execute("SET GLOBAL super_read_only = ON")
        before = new.variable("gtid_executed")
        for _ in range(2):
            new.execute(*new_server_statements(new.variable("version"), "orchestray"))
        assert new.query("SHOW VARIABLES LIKE 'clone_buffer_size'")
        assert new.variable("gtid_executed") == before


def test_a_server_that_haproxy_does_not_list_is_reported_and_not_promoted(server_binary, tmp_path):
    with ExitStack() as cleanup:
        cluster = cleanup.enter_context(self_healing_cluster(server_binary, 3))
        application, (master, *listed, unlisted) = Application(cluster, tmp_path, cleanup), cluster.servers
        cluster.start_node(**application.settings).wait_settled()
        dba = cleanup.enter_context(on_call(cluster, tmp_path))
        run_command(cluster, "set-cluster-alias", "-i", master.key, "-a", "shop")
        run_command(cluster, "register-candidate", "-i", unlisted.key, "-R", "prefer")
        dba.all_is_well()  # without any checks

        proxy = application.proxy("orders-writer", "bind :3306", [master, *listed])
        dba.is_told("warning", UNROUTED, unlisted, "HAProxy's writer checks do not name")
        assert dba.page()["Successor"]["InstanceKey"]["Port"] != unlisted.port
        takeover = "graceful-master-takeover-auto", "-a", "shop", "-d", unlisted.key
        assert "--force" in cluster.client(*takeover).stderr and cluster.master() is master
        assert "HAProxy" in run_command(cluster, *takeover, "--force").stderr
        dba.is_told("critical", "MasterNotRoutedStructureWarning", unlisted)
        run_command(cluster, "graceful-master-takeover-auto", "-a", "shop", "-d", master.key)

        cluster.wait_settled()
        with cluster.kept_down(master):
            master.kill()
            assert cluster.master() in listed
        proxy.stop()
        dba.sees_the_end(UNROUTED, unlisted)
