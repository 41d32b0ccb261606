"""Finds the replicas of a server in what it reports. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from services.model.keys import InstanceKey
from services.model.reported_replica import ReportedReplica
from services.mysql.connection import Row

__all__ = ["discovered_replicas", "registered_replicas"]


def _ignores_none(_user: str) -> bool:
    return False


def discovered_replicas(
    registered: Iterable[Row],
    dump_threads: Sequence[Row],
    own_port: int,
    *,
    is_listed: bool = True,
    ignores_user: Callable[[str], bool] = _ignores_none,
) -> tuple[InstanceKey, ...]:
    """The addresses of the replicas, from SHOW REPLICAS (``registered``) and from the dump threads.

    A replica that reports host and port has this address. One that reports only its port has the address from
    which all other dump threads come, if that is a single one. Each remaining dump thread is assumed to be of
    a replica with this server's own port, as orchestrator does.

    Names and addresses cannot be compared. So no dump thread remains if there are no more of them than named
    replicas, or if it is unclear which belong to these. A second thread from the address of a named replica
    does not count either: a replica that has just reconnected has two. A server found under a second name
    would look like two servers with one uuid, and neither could be promoted.

    ``is_listed``: SHOW REPLICAS was not refused. Every replica registers, so a dump thread without an entry
    there is that of a binlog reader.
    Replicas of ignored users are left out; SHOW REPLICAS shows users only if the source is configured to.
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
    """The identities in SHOW REPLICAS, with the host and port that they report; each once, although the
    statement runs twice in a poll."""
    return tuple(sorted({_registered({name.lower(): value for name, value in row.items()}) for row in rows}))


def _registered(row: Row) -> ReportedReplica:
    return ReportedReplica(
        hostname=str(row.get("host") or ""),
        port=int(row.get("port") or 0),
        server_id=int(row.get("server_id") or 0),
        server_uuid=str(row.get("replica_uuid") or row.get("slave_uuid") or ""),
    )


def _client_host(row: Row) -> str:
    return str(row.get("Host") or "").rsplit(":", 1)[0]
