"""When a rolling restart cannot reconcile MEMORY tables, and what a reconciliation may touch."""

from dataclasses import replace

from services.model.memory_tables import MemoryTables
from services.model.row_changes import TableName
from services.planning.control_subject import Subject
from services.planning.operations.control import plan_control
from services.planning.operations.memory_tables import restart_notes, why_restart_would_stop
from tests.unit.planning.builders import healthy_replica, key, master

FOUND = MemoryTables((TableName("app", "seen"),))
MARIADB = {"version": "10.11.8-MariaDB-log", "gtid_mode": ""}
MASTER = replace(master(is_last_check_valid=True), **MARIADB)
REPLICA = replace(healthy_replica("a"), replication_depth=1, **MARIADB)
LEAF = replace(healthy_replica("b"), master_key=key("a"), replication_depth=2, **MARIADB)


def test_hidden_tables_are_mentioned():
    assert not restart_notes(MemoryTables(), is_mariadb=False)
    assert "SHOW VIEW" in restart_notes(MemoryTables(is_complete=False), is_mariadb=False)[0]


def test_binary_logs_that_a_mariadb_replica_needs_are_not_deleted():
    delayed = replace(REPLICA, sql_delay_seconds=60)
    assert not why_restart_would_stop(FOUND, MASTER, (MASTER, REPLICA))
    assert "BINLOG ADMIN" in why_restart_would_stop(FOUND, MASTER, (delayed,))
    assert not why_restart_would_stop(replace(FOUND, can_open_unlogged=True), MASTER, (delayed,))
    assert "pass the emptying" in why_restart_would_stop(FOUND, MASTER, (REPLICA, LEAF))
    assert not why_restart_would_stop(MemoryTables(), MASTER, (delayed, LEAF))
    subject = Subject(instance=REPLICA, cluster=(MASTER, REPLICA, LEAF))
    assert "it has replicas" in plan_control("reconcile-memory-tables", subject).reason


def test_a_master_is_never_reconciled():
    subject = Subject(instance=MASTER, cluster=(MASTER, REPLICA))
    assert "neither a replica" in plan_control("reconcile-memory-tables", subject).reason


def test_a_reconciliation_warns_of_a_delayed_replica_that_needs_the_binary_logs():
    delayed = replace(healthy_replica("b"), replication_depth=1, sql_delay_seconds=60, **MARIADB)
    for others, is_warned in (((), False), ((delayed,), True)):
        subject = Subject(instance=REPLICA, cluster=(MASTER, REPLICA, *others))
        assert ("need a rebuild" in plan_control("reconcile-memory-tables", subject).warning) is is_warned
