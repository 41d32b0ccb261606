"""Derives a server's replicas from SHOW REPLICAS and its process list. Performs no I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from services.model.keys import InstanceKey
from services.model.reported_replica import ReportedReplica
from services.mysql.connection import Row

__all__ = ["discovered_replicas", "registered_replicas"]


def discovered_replicas(
    registered: Iterable[Row],
    dump_threads: Sequence[Row],
    own_port: int,
    *,
    is_listed: bool = True,
    ignores_user: Callable[[str], bool] = lambda _user: False,
) -> tuple[InstanceKey, ...]:
    """Return the replica addresses, based on SHOW REPLICAS (``registered``) and the dump threads.

    A replica that reports a host and port gets that address. A replica that reports only a port gets the
    client address of the unmatched dump threads, provided that they all share one. As in orchestrator, each
    remaining dump thread is assumed to belong to a replica that listens on the same port as this server.

    Host names cannot be compared with IP addresses, and a server discovered under two names would look like
    two servers with one UUID, neither of which could be promoted. Dump threads are therefore ignored unless
    they outnumber the named replicas and it is clear which ones are extra. A second thread from a named
    replica's address is ignored too, because a replica that has just reconnected has two.

    ``is_listed`` means that SHOW REPLICAS succeeded. Every replica registers, so an unlisted dump thread then
    belongs to a binary log client. Replicas that connect as an ignored user are omitted, but SHOW REPLICAS
    includes user names only if the source is configured to show them.
    """
    named: set[InstanceKey] = set()
    ports: set[int] = set()
    for row in registered:
        host, port = str(row.get("Host") or ""), int(row.get("Port") or 0)
        if ignores_user(str(row.get("User") or "")):
            continue
        if host and port:
            named.add(InstanceKey(host, port))
        elif port:
            ports.add(port)
    if is_listed and not ports:
        return tuple(sorted(named))
    hosts = [_client_host(row) for row in dump_threads if not ignores_user(str(row.get("User") or ""))]
    named_hosts = [key.hostname for key in named]
    spare = [host for host in hosts if host and host not in named_hosts]
    unnamed = max(0, len(hosts) - len(named))
    if not spare and ports:
        spare = hosts[len(named) :]
    elif len(spare) > unnamed:
        spare = []
    origins = set(spare)
    if ports and len(origins) == 1:
        origin = origins.pop()
        return tuple(sorted(named | {InstanceKey(origin, port) for port in ports}))
    return tuple(sorted(named | {InstanceKey(host, own_port) for host in origins}))


def registered_replicas(rows: Iterable[Row]) -> tuple[ReportedReplica, ...]:
    """Return the replicas listed by SHOW REPLICAS, without duplicates: a poll runs the statement twice."""
    return tuple(sorted({_parse_row({name.lower(): value for name, value in row.items()}) for row in rows}))


def _parse_row(row: Row) -> ReportedReplica:
    return ReportedReplica(
        hostname=str(row.get("host") or ""),
        port=int(row.get("port") or 0),
        server_id=int(row.get("server_id") or 0),
        server_uuid=str(row.get("replica_uuid") or row.get("slave_uuid") or ""),
    )


def _client_host(row: Row) -> str:
    return str(row.get("Host") or "").rsplit(":", 1)[0]
