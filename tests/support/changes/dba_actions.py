"""Manual actions of a DBA on the servers of a `SelfHealingCluster`."""

import re
import shutil
import time

from services.sandbox.accounts import account_statements
from services.sandbox.flavours import MARIADB
from services.sandbox.template import copy_template

WATCH_SECONDS = 8  # more than a poll interval


def is_writable(server):
    return server.variable("read_only") == "0"


def stays_read_only(server):
    return _stays(server, writable=False)


def stays_writable(server):
    return _stays(server, writable=True)


def _stays(server, *, writable):
    deadline = time.monotonic() + WATCH_SECONDS
    while time.monotonic() < deadline:
        if is_writable(server) != writable:
            return False
        time.sleep(0.2)
    return True


def commit(master, count=5):
    rows = [time.time_ns() + number for number in range(count)]
    master.execute(*(f"INSERT INTO app.written VALUES ({row}, 0)" for row in rows))
    return set(rows)


def rows_of(server):
    return {row["id"] for row in server.query("SELECT id FROM app.written")}


def detach(server):
    server.execute(*map(server.flavour.to_dialect, ("STOP REPLICA", "RESET REPLICA ALL")))


def follow(cluster, replica, source):
    replica.execute(replica.flavour.to_dialect("STOP REPLICA"))
    cluster.topology._replicate(replica, source)


def back_up(server):
    server.stop()
    shutil.copytree(server.data_directory, server.folder / "backup")
    server.start()


def restore(server, *, keeps_uuid=True):
    """Replace the data of a stopped server with its backup."""
    shutil.rmtree(server.data_directory)
    shutil.copytree(server.folder / "backup", server.data_directory)
    if not keeps_uuid:
        (server.data_directory / "auto.cnf").unlink(missing_ok=True)


def back_up_servers(cluster, servers):
    master = cluster.servers[0]
    cluster.synchronise()
    for server in servers:
        back_up(server)
    master.execute("SET GLOBAL read_only = 0")
    cluster.until(lambda: all(cluster.source_of(server) for server in cluster.servers[1:]))


def run_command(cluster, *command):
    done = cluster.client(*command)
    assert done.returncode == 0, (done.stderr, cluster.diagnostics())
    return done


def purge_logs(cluster, server):
    """Purge all but the newest binary log. Retry, because MariaDB keeps a log until its checkpoint."""
    server.execute("FLUSH LOCAL BINARY LOGS")
    purge = f"PURGE BINARY LOGS TO '{server.query('SHOW BINARY LOGS')[-1]['Log_name']}'"
    cluster.until(lambda: server.execute(purge) or len(server.query("SHOW BINARY LOGS")) == 1)


def execute(server, *statements):
    server.execute(*map(server.flavour.to_dialect, statements))


def run_advised_command(cluster, text, name):
    return run_command(cluster, *re.search(f"`orchestray -c ({name} [^`]+)`", text)[1].split())


def wait_for_finding(cluster, server, words):
    return cluster.until(lambda: words in (text := cluster.findings(server)) and text)


def reinstall(cluster, server, server_binary):
    server.kill()
    shutil.rmtree(server.data_directory)
    copy_template(server_binary, server.data_directory)
    server.start()
    flavour, accounts = server.flavour, cluster.topology.accounts
    grants = (*flavour.grants, *flavour.healing_grants)
    statements = account_statements(accounts, grants, flavour.reads, table=MARIADB.account_table)
    server.execute("SET GLOBAL read_only = 0", *statements, "SET GLOBAL read_only = 1")


def take_over(cluster, old, new):
    run_command(cluster, "graceful-master-takeover-auto", "-i", old.key, "-d", new.key)
    cluster.until(lambda: cluster.source_of(old) == new.port)
