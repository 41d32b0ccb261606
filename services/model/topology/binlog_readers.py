"""Tells binary log readers, such as CDC clients, from replicas that cannot be polled.

A source lists both alike, so every listed address is tried. One that has never been polled is left out of the
topology if the source's lists show that no undiscovered replica can be there. Otherwise it is reported as an
unreachable server. Registrations are never removed, so a reader that acknowledges commits still counts.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping
from dataclasses import replace

from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.reported_replica import ReportedReplica
from services.model.topology.ancestry import was_never_polled

JUST_RESTARTED_SECONDS = 60
"""The uptime below which a replica's source may still count its connection from before the restart."""


def may_be_server(entry: ReportedReplica, source: Instance) -> bool:
    """Return whether a registration has what that of a replica has: a port and, on MySQL, a UUID."""
    return bool(entry.port and (entry.server_uuid or source.is_mariadb))


def without_binlog_readers(
    known: Mapping[InstanceKey, Instance], masters: Collection[InstanceKey]
) -> dict[InstanceKey, Instance]:
    """Move the addresses of readers from each source's ``replicas`` to its ``binlog_readers``.

    The unpolled instances there are removed, unless a server refers to them or they are in ``masters``.
    """
    by_source: defaultdict[InstanceKey, dict[InstanceKey, Instance]] = defaultdict(dict)
    for key, server in known.items():
        by_source[server.master_key][key] = server
    unread = {key: server for key, server in known.items() if was_never_polled(server)}
    result, readers = dict(known), set[InstanceKey]()
    for source in known.values():
        replicas = by_source[source.key]
        others = [key for key in source.replicas if key not in replicas]
        if not source.registered_replicas or not (others or source.unlisted_replicas):
            continue
        moved = _moved_replicas(source, [key for key in others if key not in unread])
        others = [key for key in others if key not in moved]
        evidence = _Evidence(source, [*replicas.values(), *moved.values()])
        found = tuple(
            key
            for key in others
            if evidence.rules_out_replica(key) or (key in unread and evidence.suggests_reader(unread[key]))
        )
        readers.update(unread.keys() & found)
        result[source.key] = replace(
            source,
            replicas=tuple(key for key in source.replicas if key not in found),
            binlog_readers=found,
            unlisted_replicas=evidence.unlisted,
        )
    if readers:
        readers -= {key for server in result.values() for key in (server.master_key, *server.replicas)}
    return {key: server for key, server in result.items() if key not in readers or key in masters}


def _moved_replicas(source: Instance, keys: Collection[InstanceKey]) -> dict[InstanceKey, Instance]:
    """Reconstruct from a dead source's last lists the replicas that a failover has since moved elsewhere."""
    if source.last_check_outcome is CheckOutcome.OK:
        return {}
    users = {thread.host: thread.user for thread in source.dump_threads}
    return {
        key: Instance(
            key=key,
            server_id=row.server_id,
            replication_user=users[key.hostname],
            uptime_seconds=JUST_RESTARTED_SECONDS,
        )
        for row in source.registered_replicas
        if (key := InstanceKey(row.hostname, row.port)) in keys and key.hostname in users
    }


def _address(server: Instance) -> str:
    return server.ip_address or server.key.hostname


class _Evidence:
    """The registrations and dump threads of a source that its known replicas do not account for."""

    def __init__(self, source: Instance, replicas: Collection[Instance]) -> None:
        self._source, rows = source, source.registered_replicas
        ids = {replica.server_id for replica in replicas}
        self._missing = [row for row in rows if row.server_id not in ids and may_be_server(row, source)]
        users = [server.replication_user for server in (source, *replicas) if server.replication_user]
        is_shared = len(users) == 1 or len(set(users)) < len(users)
        # Accounts prove nothing while no replica is known, or if each replica has its own.
        self._foreign = [thread for thread in source.dump_threads if is_shared and thread.user not in users]
        connected = sum(any(row.server_id == replica.server_id for row in rows) for replica in replicas)
        spare = len(source.dump_threads) - len(self._foreign) - connected
        self._has_spare_thread = spare > 0 or not self._foreign
        """Whether an undiscovered replica may be connected with the account that the known ones use."""
        restarted = {
            _address(server) for server in replicas if server.uptime_seconds < JUST_RESTARTED_SECONDS
        }
        own = Counter(thread.host for thread in source.dump_threads if thread not in self._foreign)
        self._is_explained = (
            source.last_check_outcome is not CheckOutcome.OK
            and 0 < len(self._missing) <= len(self._foreign)
            and restarted.issuperset(own - Counter(map(_address, replicas)))
        )
        """Whether restarted replicas can have left the spare threads, and readers the other rows.

        A spare thread may also be that of a replica behind the same address. So this is assumed only of a
        dead source, for which no later poll can tell.
        """
        self.unlisted = source.unlisted_replicas if self._has_spare_thread else 0

    def rules_out_replica(self, key: InstanceKey) -> bool:
        """Return whether no registration that a replica could have made leads to this address."""
        source = self._source
        named = [row for row in source.registered_replicas if InstanceKey(row.hostname, row.port) == key]
        if named:
            return not any(may_be_server(row, source) for row in named)
        return not self._missing and not self.unlisted

    def suggests_reader(self, address: Instance) -> bool:
        """Return whether no server replies there, and the client uses another account than the replicas."""
        if address.last_check_outcome.has_replied and not address.is_outside_networks:
            return False
        threads = [thread for thread in self._source.dump_threads if thread.host == address.key.hostname]
        is_foreign_host = bool(threads) and all(thread in self._foreign for thread in threads)
        return is_foreign_host or not self._has_spare_thread or (self._is_explained and not threads)
