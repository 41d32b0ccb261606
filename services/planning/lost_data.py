"""Detects a master that has come back empty, from a backup, or as another server."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from services.model.gtid import GtidSyntaxError
from services.model.gtid_text import parse_gtids
from services.model.instance import Instance
from services.model.instance_fields import with_fields
from services.model.records.cluster_record import SEMI_SYNC_FIELDS, History, Member, Membership, Role, Writes
from services.model.rejoin_state import is_refused_by_source
from services.model.transactions import TransactionSet
from services.planning.holdings import holdings_of, numbered_by_others

__all__ = [
    "as_recorded",
    "has_lost_transactions",
    "has_taken_over",
    "held_by",
    "is_recorded_server",
    "is_second_writer",
    "left_ahead",
    "lost_data",
    "parsed_for",
    "shares_history",
    "shown",
    "without_refusals",
    "written_by",
]

_SHOWN_CHARACTERS = 300
_REFUSED_BY_SOURCE = 1236


def parsed_for(server: Instance, gtids: str) -> TransactionSet:
    """Parse GTIDs in the server's flavour. Those of the other flavour give an empty set."""
    try:
        return parse_gtids(gtids, mariadb=server.is_mariadb)
    except GtidSyntaxError:
        return parse_gtids("", mariadb=server.is_mariadb)


def held_by(member: Instance, master: Instance) -> TransactionSet:
    """Return what a member has executed or has in its relay log, in the master's flavour."""
    none = parsed_for(master, "")
    if member.is_mariadb != master.is_mariadb:
        return none
    return holdings_of(master, member, none).all | parsed_for(master, member.executed)


def written_by(author: Instance, holder: Instance, master: Instance) -> TransactionSet:
    """Return the transactions of ``author`` that ``holder`` has and the master lacks."""
    extra = held_by(holder, master) - parsed_for(master, master.executed)
    return extra - numbered_by_others(extra, author, ())


def has_taken_over(replica: Instance, member: Member, master: Instance) -> bool:
    """Return whether a replica was made writable after the master last was, and has writes that it lacks."""
    was_seen = master.membership.writes is not Writes.NEVER
    is_new = was_seen and not replica.read_only and not member.is_writable and not replica.in_group
    return (member.was_promoted or is_new) and bool(written_by(replica, replica, master))


def has_lost_transactions(before: Instance, after: Instance) -> bool:
    """Return whether a server has fewer transactions after a restart, or after its replication stopped."""
    was_stopped = before.is_replica and not before.replication_running
    if abs(after.started_at - before.started_at) <= 1 and not was_stopped:
        return False
    return bool(parsed_for(after, before.executed) - parsed_for(after, after.executed))


def is_second_writer(server: Instance, member: Member, master: Instance) -> bool:
    """Return whether a member was promoted unseen, while the master was down."""
    is_root = member.is_unconfirmed and not server.read_only and not server.replication_running
    is_member = is_root and is_recorded_server(server, member, master.membership)
    return is_member and bool(written_by(server, server, master))


def shown(transactions: TransactionSet) -> str:
    text = str(transactions).replace("\n", "")
    return text if len(text) <= _SHOWN_CHARACTERS else f"{text[:_SHOWN_CHARACTERS]}…"


def shares_history(server: Instance, record: Membership) -> bool:
    return bool(parsed_for(server, server.executed) & parsed_for(server, record.gtid_set))


def is_recorded_server(server: Instance, member: Member, record: Membership) -> bool:
    """Return whether this is the member or a copy of the cluster's data, rather than a stranger."""
    if server.server_uuid == member.server_uuid and (server.server_uuid or not record.gtid_set):
        return True
    return shares_history(server, record)


def lost_data(master: Instance, servers: Iterable[Instance], record: Membership | None = None) -> str:
    """Explain how a master differs from the recorded one. Return "" if it does not."""
    record = record or master.membership
    recorded = record.member(master.key)
    if recorded is None or record.master != master.key:
        return ""
    is_other = recorded.server_uuid not in ("", master.server_uuid)
    if not is_other and not record.is_other_run(master.started_at):
        return _lost_while_running(master, servers)
    executed = parsed_for(master, master.executed)
    if missing := parsed_for(master, record.gtid_set) - executed:
        return f"it lacks {shown(missing)}, which it had before its restart"
    if is_other:
        return f"it is another server, and lacks the recorded server_uuid {recorded.server_uuid}"
    # MariaDB has no server_uuid, and a restore may have changed the server_id in its GTIDs.
    author = replace(master, server_id=record.server_id or master.server_id)
    for server in servers:
        if server.key != master.key and record.member(server.key) is not None:
            extra = held_by(server, master) - executed
            if missing := extra - numbered_by_others(extra, author, ()):
                return f"it lacks {shown(missing)}, which it had sent to {server.key} before its restart"
    return ""


def _lost_while_running(master: Instance, servers: Iterable[Instance]) -> str:
    """Detect a logical restore: the master refuses a replica that has executed more of its transactions."""
    for server in servers if not master.read_only else ():
        is_refused = server.master_key == master.key and is_refused_by_source(server)
        if is_refused and server.is_mariadb == master.is_mariadb:
            extra = parsed_for(master, server.executed) - parsed_for(master, master.executed)
            if missing := extra - numbered_by_others(extra, master, ()):
                return f"it lacks {shown(missing)}, which it had sent to {server.key}"
    return ""


def left_ahead(record: Membership) -> tuple[list[Member], bool]:
    """Return the members that have what a writable master lost, and whether those are all of its replicas."""
    replicas = [one for one in record.members if one.role is Role.REPLICA and not one.is_detached]
    ahead = [one for one in replicas if one.history is not History.SAME]
    return ahead, bool(ahead) and len(ahead) == len(replicas)


def as_recorded(master: Instance) -> Instance:
    """Return a master that has lost data as it was before, which is what its successor must replace."""
    record = master.membership
    recorded = record.member(master.key)
    assert recorded is not None, "only the record can show a loss"
    gtids = "gtid_binlog_state" if master.is_mariadb else "executed_gtid_set"
    return with_fields(
        master,
        {
            **dict(zip(SEMI_SYNC_FIELDS, record.semi_sync, strict=False)),
            "server_uuid": recorded.server_uuid,
            "server_id": record.server_id or master.server_id,
            "gtid_slave_pos": "",
            gtids: str(parsed_for(master, record.gtid_set)).replace("\n", ""),
            "registered_replicas": (),
            "semi_sync_master_clients": 0,
        },
    )


def without_refusals(replicas: Sequence[Instance]) -> tuple[Instance, ...]:
    """Clear error 1236: a master that has lost data refuses exactly the replicas that are intact."""
    return tuple(
        replace(one, last_io_errno=0) if one.last_io_errno == _REFUSED_BY_SOURCE else one for one in replicas
    )
