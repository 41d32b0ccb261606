"""Reads and stores information about servers that a failover left behind: deposed masters and replicas."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from services.changes.cluster_view import FreshViews
from services.changes.environment import DECIDED_KIND
from services.changes.journal.explanation import read_last_decision
from services.changes.steps.relay_logs import executed_on, parse_set
from services.cluster_record.lost_data import is_recorded_server
from services.cluster_record.stored_format import decode_record
from services.host.times import utc_now
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.recoveries import MASTER_RECOVERY, JournalEntry, JournalPhase
from services.model.rejoin_state import has_unreadable_relay_log
from services.mysql.binlogs.shutdowns import was_shut_down_cleanly
from services.mysql.connection import Login
from services.mysql.errors import StatementError
from services.mysql.literals import quoted_file
from services.mysql.session import FencedSession
from services.planning.frozen_cluster import FrozenCluster
from services.planning.rejoin.delete_evidence import has_restarted_since, why_commits_not_blocked
from services.planning.rejoin.rejoin import REJOIN
from services.store.recoveries import RecoveryFilter
from services.store.store import Store

_PROOF_KIND = "unacknowledged"
"""The kind of an entry in a failover's journal. A DONE entry holds a GTID set from which the successor has
every transaction that was acknowledged to a client. A FAILED entry holds why this cannot be proved."""
_WAITING_KIND = "waiting-commits"


@dataclass(frozen=True, slots=True, kw_only=True)
class Proof:
    """The evidence from the first contact with a deposed master. `DeleteFacts` describes the fields."""

    blocked: str = ""
    why_not: str = ""
    waiting: str = ""
    max_waiting: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Loss:
    cluster_id: str
    master: InstanceKey
    """The cluster's current master."""
    recovery_uid: str = ""
    """The uid of the failover that left the server behind, or "" if orchestray did not run one."""
    at: str = ""
    fenced_at: str = ""
    had: str = ""
    """For a deposed master, its executed GTID set at its last poll as the master."""


async def find_loss(store: Store, server: Instance) -> Loss | None:
    """Look up how a server was lost, ignoring replicas that have a new source. Raises StoreError."""
    masters = {cluster.id: cluster.master_key for cluster in await store.clusters.load()}
    deposed = await store.clusters.deposed_masters()
    for record in reversed(deposed):
        if record.key == server.key and record.cluster_id in masters:
            return Loss(
                cluster_id=record.cluster_id,
                master=masters[record.cluster_id],
                recovery_uid=record.recovery_uid,
                at=record.deposed_at,
                fenced_at=record.seen_again_at,
                had=record.executed_gtid_set,
            )
    source = InstanceKey(server.master_key.hostname.removeprefix("//"), server.master_key.port)
    for failover in await store.recoveries.page(RecoveryFilter(instance=source), now=utc_now()):
        cluster_id = failover.analysis_entry.cluster_id
        if (
            failover.type == MASTER_RECOVERY
            and server.key in failover.lost_replicas
            and cluster_id in masters
        ):
            return Loss(
                cluster_id=cluster_id,
                master=masters[cluster_id],
                recovery_uid=failover.uid,
                at=failover.recovery_start_timestamp,
            )
    for record in deposed:  # a promotion made manually or by another tool lists no lost replicas
        if record.key == source and not record.recovery_uid and record.cluster_id in masters:
            return Loss(cluster_id=record.cluster_id, master=masters[record.cluster_id], at=record.deposed_at)
    return None


async def find_former_cluster(store: Store, server: Instance) -> Loss | None:
    """Look up a server's former cluster. Unlike `find_loss`, include servers that rejoin only on request.

    These are recorded members without a source, lost replicas that were given a different source, and
    replicas with an unreadable relay log.
    """
    is_damaged = has_unreadable_relay_log(server)
    if (loss := await find_loss(store, server)) is not None or not (server.read_only or is_damaged):
        return loss
    masters = {cluster.id: cluster.master_key for cluster in await store.clusters.load()}
    if server.is_replica:
        master = masters.get(server.cluster_id, server.key)
        if not (is_damaged or server.is_lost_in_recovery) or master == server.key:
            return None
        return Loss(cluster_id=server.cluster_id, master=master)
    for cluster_id, text in (await store.cluster_records.load()).items():
        if masters.get(cluster_id, server.key) != server.key and server.key.hostname in text:
            with suppress(ValueError):
                record = decode_record(text)
                if (member := record.member(server.key)) and is_recorded_server(server, member, record):
                    return Loss(cluster_id=cluster_id, master=masters[cluster_id])
    return None


async def was_refetched(store: Store, replica: Instance) -> bool:
    """Return whether the last rejoin discarded the relay log at the replica's current position."""
    last = await store.operations.latest(REJOIN, replica.key)
    entries = await store.journal.entries(last.uid) if last is not None else ()
    return any((entry.kind, entry.detail) == (DECIDED_KIND, replica.executed) for entry in entries)


async def read_proof(store: Store, failover_uid: str) -> Proof:
    entries = {entry.kind: entry for entry in await store.journal.entries(failover_uid)}
    if _WAITING_KIND not in entries:
        return Proof(why_not="the old master has not been examined")
    if entries[_PROOF_KIND].phase is not JournalPhase.DONE:
        return Proof(why_not=entries[_PROOF_KIND].detail)
    waiting, max_waiting = json.loads(entries[_WAITING_KIND].detail)
    return Proof(blocked=entries[_PROOF_KIND].detail, waiting=waiting, max_waiting=max_waiting)


async def record_proof(
    store: Store,
    returned: Instance,
    term: int,
    session: FencedSession,
    uid: str,
    *,
    views: FreshViews,
    login: Login,
) -> None:
    """Journal the evidence from a deposed master's first fencing. ``returned`` is the poll before it."""
    entries = await store.journal.entries(uid)
    if not entries:
        return  # the failover has been purged
    proof = Proof(why_not="the failover left no record")
    if (decision := read_last_decision(entries)) is not None:
        frozen = decision.frozen
        absent = tuple(replica.key for replica in frozen.unreachable if entries[0].term == term)
        polled = (await views.fresh_view_of(returned.key, absent)).instances if absent else ()
        proof = await _collect_proof(session, frozen, returned, polled, login)
    entry = JournalEntry(
        recovery_uid=uid,
        term=term,
        step_no=0,
        kind=_PROOF_KIND,
        instance=returned.key,
        phase=JournalPhase.FAILED if proof.why_not else JournalPhase.DONE,
        detail=proof.why_not or proof.blocked,
        at=utc_now(),
    )
    await store.journal.write(
        entry, replace(entry, kind=_WAITING_KIND, detail=json.dumps([proof.waiting, proof.max_waiting]))
    )


async def _collect_proof(
    session: FencedSession,
    frozen: FrozenCluster,
    returned: Instance,
    absent: Sequence[Instance],
    login: Login,
) -> Proof:
    if why := why_commits_not_blocked(frozen, returned, absent):
        return Proof(why_not=why)
    (limit,), (used,) = await session.read_all(
        "SELECT @@global.max_connections + 1 AS connections", "SHOW GLOBAL STATUS LIKE 'Max_used_connections'"
    )
    if has_restarted_since(frozen.failed, returned):
        gtids = await _gtids_through_binlog(session, frozen.failed.self_coordinates.log_file)
        why = "" if gtids else "its binary log from before the restart cannot be read"
        why = why or await _why_shutdown_confirmed(frozen.failed, login)
        return Proof(blocked=gtids, why_not=why, max_waiting=int(limit["connections"]))
    # MySQL does not count a waiting commit as executed. MariaDB does, so only the count is checked on it.
    executed = await executed_on(session)
    waiting = executed - parse_set(session, returned.executed_gtid_set)
    return Proof(blocked=str(executed), waiting=str(waiting), max_waiting=int(used["Value"]))


async def _why_shutdown_confirmed(failed: Instance, login: Login) -> str:
    """Return why a shutdown may have confirmed waiting commits. MariaDB's disconnects their clients."""
    if failed.is_mariadb:
        return ""
    was_clean = await was_shut_down_cleanly(failed.key, login, failed.self_coordinates)
    if was_clean is None:
        return "its binary log does not rule out a shutdown, which confirms waiting commits"
    return "it was shut down, which confirms the commits that wait for a replica" if was_clean else ""


async def _gtids_through_binlog(session: FencedSession, file: str) -> str:
    """Read the GTIDs up to the end of a binary log from the header of the next one, which a restart opens."""
    base, _, number = file.rpartition(".")
    try:
        next_file = quoted_file(f"{base}.{int(number) + 1:06d}")
        events = await session.read(f"SHOW BINLOG EVENTS IN {next_file} LIMIT 3")
    except StatementError, ValueError:
        return ""
    return next(
        (row["Info"].strip("[]") for row in events if row["Event_type"] in ("Previous_gtids", "Gtid_list")),
        "",
    )
