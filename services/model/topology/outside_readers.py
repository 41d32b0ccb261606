"""Names the clients of a server's binary log that are not among its polled replicas."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable

from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.reported_replica import DumpThread, ReportedReplica
from services.model.topology.ancestry import was_never_polled
from services.model.topology.binlog_readers import may_be_server


def outside_readers(source: Instance, members: Iterable[Instance], account: str = "") -> tuple[str, ...]:
    """Return ``user@host`` for each dump thread that no member accounts for, be it a tool or a replica."""
    return tuple(sorted({str(thread) for thread in _spare_threads(source, list(members), [account])}))


def unpolled_replicas(
    source: Instance, members: Collection[Instance], account: str, is_ignored: Callable[[InstanceKey], bool]
) -> tuple[str, ...]:
    """Describe the registered replicas that are neither members nor recognized as binary log readers.

    ``account`` is the cluster's replication user, which a source without replicas no longer shows.
    ``is_ignored`` matches the addresses that discovery does not try, where a server cannot be ruled out.
    """
    accounts = {account, *(member.replication_user for member in members)} - {""}
    spare = _spare_threads(source, members, accounts)
    uses_other_accounts = bool(spare and accounts) and all(thread.user not in accounts for thread in spare)
    possible_servers = {
        member.key
        for member in members
        if was_never_polled(member)
        and (member.last_check_outcome.has_replied or member.last_check_outcome is CheckOutcome.UNKNOWN)
    }

    def is_reader(row: ReportedReplica) -> bool:
        hosts = [row.hostname] if row.hostname else [thread.host for thread in spare]
        addresses = [InstanceKey(host, row.port) for host in hosts]
        return uses_other_accounts and not any(
            is_ignored(key) or key in possible_servers for key in addresses
        )

    origins = " or ".join(sorted({thread.host for thread in spare})) or "an unknown host"
    return tuple(
        f"{row.hostname or origins}:{row.port} (server_id {row.server_id})"
        for row in _strangers(source, members)
        if may_be_server(row, source) and not is_reader(row)
    )


def _strangers(source: Instance, members: Iterable[Instance]) -> list[ReportedReplica]:
    known = {member.server_id for member in members}
    return [row for row in source.registered_replicas if row.server_id not in known]


def _spare_threads(
    source: Instance, members: Collection[Instance], accounts: Collection[str]
) -> list[DumpThread]:
    """Subtract one thread for each connected member. A moved replica's lingers, and stays registered."""
    registered = {row.server_id for row in source.registered_replicas}
    users = {*accounts, *(member.replication_user for member in members)}
    threads, unmatched = Counter(source.dump_threads), []
    for member in members:
        hosts = {member.ip_address, member.key.hostname, member.reported_hostname}
        logins = {member.replication_user} if member.replication_user else users  # it may be the master now
        own = [thread for thread in +threads if thread.user in logins and thread.host in hosts]
        is_direct = member.master_key == source.key
        if own and (is_direct or member.server_id in registered):
            threads[own[0]] -= 1
        elif member.server_id in registered or (is_direct and not registered):
            unmatched.append(logins)
    for logins in unmatched:  # the source sees them at other addresses than we do
        alike = [thread for thread in +threads if thread.user in logins]
        if len(alike) == 1 or sum(threads[thread] for thread in alike) <= unmatched.count(logins):
            threads.subtract(alike[:1])  # otherwise any of them may be the reader
    if source.is_unlisted_new and not _strangers(source, members):  # a replica was just reconnecting
        return [
            thread for thread in threads.elements() if threads[thread] == source.dump_threads.count(thread)
        ]
    return list(threads.elements())
