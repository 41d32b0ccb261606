"""Rewinds of a master that froze or was cut off, and has not restarted.

ORCHESTRAY_TEST_REWIND_HANGS sets the number of faults on each version.
"""

import os
import re
import shutil
import subprocess
from contextlib import contextmanager

import pymysql
import pytest

from services.healing import leftover_sessions
from services.mysql.connection import Login
from services.mysql.session import FencedSession
from tests.integration.rewind.crashes import (
    REWINDING,
    Load,
    assert_same_rows,
    await_rejoin,
    await_successor,
    frozen,
    rewindable_cluster,
)
from tests.support.changes.dba_actions import execute
from tests.support.changes.fakes import FakeLease
from tests.support.hosts.namespaces import switched_namespaces, why_no_namespaces
from tests.support.mysql.servers import connect

pytestmark = pytest.mark.long

HANGS = int(os.environ.get("ORCHESTRAY_TEST_REWIND_HANGS", "2"))


@pytest.fixture
def cut_off():
    """Run the test in a network namespace, and provide a context in which a server's port is cut off."""

    def rule(words):
        subprocess.run([*host.command_prefix, "ip", "rule", *words.split()], check=True, timeout=30)

    @contextmanager
    def without_network(server):
        rule(f"add pref 1 ipproto tcp sport {server.port} blackhole")
        rule(f"add pref 2 ipproto tcp dport {server.port} unreachable")
        yield
        rule("del pref 1")
        rule("del pref 2")

    if why := why_no_namespaces():
        pytest.skip(why)
    with switched_namespaces(1) as (host,), host.inside():
        rule("add pref 10 lookup local")
        rule("del pref 0")
        yield without_network


@pytest.mark.skipif(not shutil.which("sysbench"), reason="sysbench is not installed")
def test_a_master_that_freezes_or_is_cut_off_under_load_is_rewound(any_binary, cut_off):
    with rewindable_cluster(any_binary) as cluster:
        load = Load(cluster)
        master = cluster.start_node(**REWINDING, RejoinPolicy="auto").wait_settled()
        cluster.write()
        for number in range(1, HANGS + 1):
            cluster.wait_for_write()
            with load.on(master), (frozen if number % 2 else cut_off)(master):
                successor = await_successor(cluster, master)
            await_rejoin(cluster, master, successor)
            master = successor
        cluster.assert_no_data_loss()
        assert_same_rows(cluster)
        rewinds = re.findall(r"rewind of \S+ done in .*it undid", cluster.node.log_text)
        print(f"{any_binary.version}: {len(rewinds)} of {HANGS} were rewound; the others had nothing to undo")
        assert len(rewinds) >= HANGS // 2 and not cluster.node.api("tagged?tag=exposed-readers")


async def test_a_killed_session_counts_until_it_has_exited(make_topology, monkeypatch):
    """A commit that waits for a replica survives KILL."""
    topology = make_topology(replicas=1)
    (master, replica), accounts = topology.servers, topology.accounts
    login = Login(user=accounts.orchestray.user, password=accounts.orchestray.password)
    master.execute("CREATE TABLE app.t (id INT PRIMARY KEY)")
    execute(replica, "STOP REPLICA IO_THREAD")
    with (
        pytest.raises(pymysql.OperationalError),
        connect(master, accounts.application, timeout_seconds=2) as link,
    ):
        link.query("INSERT INTO app.t VALUES (1)")
    session = await FencedSession.open(master.key, login, FakeLease(seconds=600))
    try:
        with monkeypatch.context() as patch:
            patch.setattr(leftover_sessions, "_EXIT_SECONDS", 0.3)
            assert "(app@" in await leftover_sessions.end_client_sessions(session, login)
            assert "(app@" in await leftover_sessions.why_sessions_remain(master.key, login)
    finally:
        await session.close()
    execute(replica, "START REPLICA IO_THREAD")
    assert not await leftover_sessions.why_sessions_remain(master.key, login)
