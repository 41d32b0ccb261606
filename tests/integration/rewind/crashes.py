"""Crashes a loaded master with transactions that no replica has, and follows its return."""

import random
import subprocess
import threading
from contextlib import contextmanager, suppress

import pymysql

from tests.support.changes.dba_actions import run_command
from tests.support.changes.healing import self_healing_cluster
from tests.support.mysql.all_types import column_types, literal, read_rows
from tests.support.mysql.servers import connect
from tests.support.nodes.node import orchestray

REWINDING = {"InstancePollSeconds": 1, "RejoinByRewind": True}
_ROWS = 20


def rewindable_cluster(mysqld, replicas=2):
    return self_healing_cluster(mysqld, replicas, options={"sync-binlog": "1"})


def crash(cluster, master):
    """Crash the master, wait for its successor, and start it again."""
    cluster.crash_with_unreplicated_commit(master)
    successor = cluster.master()
    master.start()
    return successor


@contextmanager
def frozen(server):
    server.pause()
    try:
        yield
    finally:
        server.resume()


def await_successor(cluster, master):
    return cluster.master([server for server in cluster.servers if server is not master])


def await_rejoin(cluster, old, new):
    cluster.until(lambda: cluster.source_of(old) == new.port, 90)
    assert cluster.wait_settled() is new


def tags_of(cluster, server):
    return run_command(cluster, "tags", "-i", server.key).stdout


def shown(cluster, master):
    """Return the output of ``orchestray show`` on one line."""
    return " ".join(orchestray("show", str(master.key), "-U", cluster.node.url).stdout.split())


def await_rewind(cluster, count=1):
    """Wait until that many rewinds have ended, and return the last one."""

    def ended():
        found = [one for one in cluster.operations("rewind") if one["State"] != "running"]
        return found if len(found) >= count else None

    return cluster.until(ended, 60)[0]


def assert_same_rows(cluster):
    cluster.synchronise()
    first, *others = (read_rows(server, "app") for server in cluster.running)
    assert all(rows == first for rows in others)


class Load:
    """sysbench, and two clients that change a table with every column type."""

    def __init__(self, cluster):
        self._account, master = cluster.topology.accounts.application, cluster.master()
        self._types = column_types(master.variable("version"))
        columns = ", ".join(f"c{at} {kind}" for at, kind in enumerate(self._types))
        master.execute(f"CREATE TABLE app.all_types (id INT PRIMARY KEY, {columns}) CHARSET utf8mb4")
        subprocess.run([*self._sysbench(master), "prepare"], check=True, capture_output=True, timeout=120)

    def _sysbench(self, master):
        return [
            "sysbench", "oltp_write_only", f"--mysql-host={master.host}", f"--mysql-port={master.port}",
            f"--mysql-user={self._account.user}", f"--mysql-password={self._account.password}",
            "--mysql-db=app", "--table-size=500", "--threads=3",
        ]  # fmt: skip

    def _write(self, master, started):
        makers = list(self._types.values())
        with suppress(pymysql.Error, OSError), connect(master, self._account, timeout_seconds=60) as link:
            link.query("SET sql_mode = ''")
            while True:
                row, at = random.randrange(_ROWS), random.randrange(len(makers))
                values = ", ".join(literal(random, make) for make in makers)
                with suppress(pymysql.IntegrityError):
                    link.query(
                        f"UPDATE app.all_types SET c{at} = {literal(random, makers[at])} WHERE id = {row}"
                    )
                    link.query(f"DELETE FROM app.all_types WHERE id = {random.randrange(_ROWS)}")
                    link.query(f"INSERT INTO app.all_types VALUES ({row}, {values})")
                    started.set()

    @contextmanager
    def on(self, master):
        """Run until the master dies."""
        started = threading.Event()
        threads = [
            threading.Thread(target=self._write, args=(master, started), daemon=True) for _ in range(2)
        ]
        command = [*self._sysbench(master), "--time=300", "--rate=60", "run"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as sysbench:
            try:
                before = master.query("CHECKSUM TABLE app.sbtest1")
                for thread in threads:
                    thread.start()
                assert started.wait(60)
                while master.query("CHECKSUM TABLE app.sbtest1") == before:
                    assert sysbench.poll() is None
                yield
            finally:
                sysbench.kill()
