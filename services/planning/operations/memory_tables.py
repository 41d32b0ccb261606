"""Decides what can be done about MEMORY tables: before a rolling restart, and after any restart."""

from __future__ import annotations

from collections.abc import Sequence

from services.model.instance import Instance, ThreadState
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.memory_tables import MemoryTables
from services.model.plurals import name_list
from services.model.rejoin_state import errant_or_extra_gtids
from services.planning.control_subject import Subject, step
from services.planning.plan import Step
from services.planning.rejoin.copy_checks import SHOW_TABLES_GRANT
from services.planning.step_kinds import StepKind
from services.planning.step_options import Threads

OUT_OF_ORDER = 1950
"""The error of a MariaDB replica under gtid_strict_mode, once it has logged a transaction of its own."""
_KEEP_LOGS = "GRANT BINLOG ADMIN ON *.* to orchestray's account"


def restart_effect(found: MemoryTables, *, is_mariadb: bool) -> str:
    """Name the tables, and say what a restart does to them. It is empty if there are none."""
    if not found.tables:
        return ""
    harm = "stops its replication under gtid_strict_mode" if is_mariadb else "keeps it from being promoted"
    return (
        f"a restart empties the MEMORY {'tables' if found.tables[1:] else 'table'} "
        f"{name_list(found.tables, 20)}. A replica logs that as an errant transaction, which {harm}, and its "
        "SQL thread fails if the master later changes a row that it has lost"
    )


def restart_notes(found: MemoryTables, *, is_mariadb: bool) -> tuple[str, ...]:
    if not found.tables:
        unseen = f"MEMORY tables, which a restart empties, cannot be ruled out: {SHOW_TABLES_GRANT}"
        return () if found.is_complete else (f"{unseen} to orchestray's account",)
    how = "each such transaction is committed as an empty one on the master"
    if is_mariadb:
        how = (
            "the binary logs of a restarted server are deleted if a client opens such a table before the job"
            if found.can_open_unlogged
            else f"the binary logs of a restarted server are deleted to remove it; to keep them, {_KEEP_LOGS}"
        )
    return restart_effect(found, is_mariadb=is_mariadb), how


def why_restart_would_stop(found: MemoryTables, master: Instance, due: Sequence[Instance]) -> str:
    """Return why the emptying could not be reconciled on one of the ``due`` servers, with their replicas."""
    for server in due if found.tables else ():
        if server.key != master.key and errant_or_extra_gtids(server, master):
            return f"{server.key} already has errant transactions: see `orchestray show`"
        if server.is_mariadb and server.replication_depth > master.replication_depth + 1:
            return (
                f"{server.master_key} would pass the emptying of its MEMORY tables on to {server.key}: move "
                "that replica to the master, or convert the tables to InnoDB"
            )
        if server.is_mariadb and server.sql_delay_seconds and not found.can_open_unlogged:
            return f"the delayed replica {server.key} needs binary logs that would be deleted: {_KEEP_LOGS}"
    if found.tables and master.read_only and master.gtid_mode == "ON":
        return f"the read-only master {master.key} cannot commit the emptying of MEMORY tables: convert them"
    return ""


def _master_of(subject: Subject) -> Instance:
    return subject.successor or min(
        subject.cluster, key=lambda peer: (peer.replication_depth, peer.read_only)
    )


def why_not_reconcile(subject: Subject) -> str:
    server, master = subject.instance, _master_of(subject)
    if server.key == master.key or not (server.is_replica or subject.successor):
        return "it is neither a replica nor a deposed master"
    if not master.is_last_check_valid:
        return f"its master {master.key} is unreachable"
    if not server.is_mariadb:
        return (
            f"its master {master.key} is read-only" if master.read_only and server.gtid_mode == "ON" else ""
        )
    if replicas := [peer.key for peer in subject.cluster if peer.master_key == server.key]:
        return f"its binary logs would be deleted, but it has replicas: {name_list(replicas)}"
    return "" if server.read_only else "it is writable: set it read-only first"


def reconcile_warning(subject: Subject) -> str:
    """A refusal would leave the server broken, and a rebuild would begin new binary logs too."""
    server = subject.instance
    delayed = [peer.key for peer in subject.cluster if peer.sql_delay_seconds and peer.key != server.key]
    if not delayed or not server.is_mariadb:
        return ""
    return (
        f"if {server.key} is promoted before the delay of {name_list(delayed)} has passed, that replica will "
        "need a rebuild, because the binary logs that it needs are deleted"
    )


def reconcile(subject: Subject) -> tuple[Step, ...]:
    server, master = subject.instance, _master_of(subject)
    what = "open its MEMORY tables, prove that its errant transactions only empty those, and "
    if not server.is_mariadb:
        what += f"commit them as empty transactions on {master.key}"
        return (step(server, StepKind.RECONCILE_MEMORY, what, source=master.key),)
    what += "remove any by deleting its binary logs"
    state = MariadbGtidSet.parse(server.gtid_binlog_state)
    errant = MariadbGtidSet.parse(errant_or_extra_gtids(server, master))
    applies = server.applier_state is ThreadState.RUNNING or server.last_sql_errno == OUT_OF_ORDER
    return (
        step(
            server,
            StepKind.RECONCILE_MEMORY,
            what,
            source=master.key,
            gtid_set=str(state - state.without([server.server_id]) - errant),
            threads=Threads.APPLIER if applies else Threads.DEFAULT,
        ),
    )
