"""Saved transactions of every server version can be read and applied with the documented commands."""

import asyncio

import pytest

from services.changes import saved_transactions
from services.changes.saved_transactions import SaveError, TransactionSaver
from services.changes.steps.replication_account import ReplicationAccount
from services.model.gtid_text import parse_gtids
from services.model.instance import Instance
from services.mysql.connection import Login
from services.sandbox.binaries import find_mariadbd, find_mysqld
from tests.integration.healing.saved_files import run_documented_commands
from tests.support.changes.healing import self_healing_cluster

pytestmark = pytest.mark.long


def executed_gtids(server):
    is_mariadb = server.flavour.name == "mariadb"
    return parse_gtids(
        server.variable("gtid_binlog_state" if is_mariadb else "gtid_executed"), mariadb=is_mariadb
    )


def save(cluster, server, wanted, directory):
    own, replication = cluster.topology.accounts.orchestray, cluster.topology.accounts.replication
    saving = TransactionSaver().save(
        Instance(key=server.key),
        wanted,
        failover_uid="",
        directory=directory,
        login=Login(own.user, own.password),
        account=ReplicationAccount(replication.user, replication.password),
    )
    return asyncio.run(saving)


@pytest.mark.parametrize("version", ["5.7", "8.0", "8.4", "newest", "mariadb"])
def test_saved_transactions_can_be_inspected_and_applied(version, tmp_path, monkeypatch):
    server_binary = {"newest": find_mysqld, "mariadb": find_mariadbd}.get(
        version, lambda: find_mysqld(version)
    )()
    with self_healing_cluster(server_binary, 1, options={"max-allowed-packet": "64M"}) as cluster:
        old, new = cluster.servers
        if version == "mariadb":  # so that the replication account is used
            old.execute("REVOKE REPLICATION SLAVE ON *.* FROM orchestray")
        old.execute("CREATE TABLE app.t (id INT PRIMARY KEY, data LONGBLOB)")
        if version in ("8.4", "newest"):
            old.execute("SET gtid_next = 'AUTOMATIC:before'", "INSERT INTO app.t VALUES (-1, '')")
        old.execute("FLUSH BINARY LOGS", "INSERT INTO app.t VALUES (0, 'replicated')")
        cluster.synchronise()
        new.execute(
            *map(new.flavour.to_dialect, ("STOP REPLICA", "RESET REPLICA ALL")), "SET GLOBAL read_only = 0"
        )
        old.execute("INSERT INTO app.t VALUES (1, 'extra')")
        old.kill()
        old.start()
        old.execute("SET GLOBAL read_only = 0", "INSERT INTO app.t VALUES (2, REPEAT('x', 1 << 16))")
        if version in ("8.4", "newest"):
            old.execute("SET gtid_next = 'AUTOMATIC:after'", "INSERT INTO app.t VALUES (3, '')")
        old.execute("CREATE TABLE app.later (id INT)")
        before = executed_gtids(old)
        extra = before - executed_gtids(new)

        saved = save(cluster, old, extra, tmp_path / "saved")
        assert saved.dumped.count == extra.count and not saved.dumped.share_a_connection
        assert (saved.path.suffix, saved.path.stat().st_mode & 0o777) == (".binlog", 0o600)
        new.execute("INSERT INTO app.written VALUES (1, 1)")
        shown = run_documented_commands(server_binary, saved.path, new)
        assert b"'extra'" in shown and b"'replicated'" not in shown
        assert old.query("CHECKSUM TABLE app.t, app.later") == new.query("CHECKSUM TABLE app.t, app.later")

        old.execute("INSERT INTO app.t VALUES (4, REPEAT('x', 17 << 20))")  # more than one packet
        extra = executed_gtids(old) - before
        assert save(cluster, old, extra, tmp_path / "large").path.stat().st_size > 17 << 20
        monkeypatch.setattr(saved_transactions, "_MAX_BYTES", 2**20)
        with pytest.raises(SaveError, match="larger than 1 MiB"):
            save(cluster, old, extra, tmp_path / "saved")
        old.execute("FLUSH BINARY LOGS")
        last = old.query("SHOW BINARY LOGS")[-1]["Log_name"]
        cluster.until(
            lambda: old.execute(f"PURGE BINARY LOGS TO '{last}'") or len(old.query("SHOW BINARY LOGS")) == 1
        )
        with pytest.raises(SaveError, match="no longer contain"):
            save(cluster, old, extra, tmp_path / "saved")
        assert list((tmp_path / "saved").iterdir()) == [saved.path]
