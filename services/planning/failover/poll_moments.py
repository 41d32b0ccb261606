"""Estimates the current state of the replicas from polls that were taken at different times.

Under write load, the replica that was polled last appears to be the most advanced. A running IO thread is
therefore assumed to have received the transactions seen in later polls of other servers. A replica counts as
lacking a transaction only if another server had that transaction well before the replica was polled.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Sequence
from functools import cache

from msgspec.structs import replace

from services.model.coordinates import BinlogCoordinates
from services.model.gtid import GtidSet
from services.model.holdings import empty_set_for
from services.model.instance import Instance, ThreadState
from services.model.log_prefix import LogPrefix
from services.model.rejoin_state import unsent_transactions

_Advancer = Callable[[Instance, "Instance | None", Sequence[Instance]], Instance]
"""Advances a replica, given its source (None if polled earlier) and the replicas that were polled later."""
_POLL_TOLERANCE_SECONDS = 1.0
"""Polls this close together count as simultaneous, which gives an IO thread time to receive an event."""


def extrapolate_replicas(master: Instance, replicas: Sequence[Instance]) -> tuple[Instance, ...]:
    """Return the replicas, adding the transactions that running IO threads have received since their poll."""
    receiving = [replica for replica in replicas if _is_receiving(replica)]
    if not receiving:
        return tuple(replicas)
    none = empty_set_for(master, replicas)
    advance = _mysql_advancer(master) if isinstance(none, GtidSet) else _advance_mariadb
    if isinstance(none, LogPrefix):
        advance = _advance_by_position
    estimates = []
    for replica in replicas:
        if _is_receiving(replica):
            since = replica.checked_at - _POLL_TOLERANCE_SECONDS
            later = [peer for peer in receiving if peer is not replica and peer.checked_at > since]
            source = master if master.seen_at > since else None
            with contextlib.suppress(ValueError):  # the planner reports unparsable values
                estimates.append(advance(replica, source, later))
                continue
        estimates.append(replica)
    return tuple(estimates)


def are_in_step(master: Instance, replicas: Sequence[Instance]) -> bool:
    """Return whether each replica has no lag, and has received all that any server had well before its poll.

    `extrapolate_replicas` then estimates that they have everything, wherever their positions are.
    """
    seen = [(master.seen_at, master.self_coordinates)]
    seen += [(replica.checked_at, replica.read_coordinates) for replica in replicas]
    with contextlib.suppress(ValueError):  # positions that cannot be compared
        for replica in replicas:
            if not _is_receiving(replica) or not _has_no_lag(replica) or replica.replication_lag_seconds:
                return False
            since, own = replica.checked_at - _POLL_TOLERANCE_SECONDS, replica.read_coordinates
            if any(at <= since and _is_after(position, own) for at, position in seen):
                return False
        return True
    return False


def _is_after(position: BinlogCoordinates, other: BinlogCoordinates) -> bool:
    return position.log_pos > other.log_pos if position.log_file == other.log_file else other < position


def _is_receiving(replica: Instance) -> bool:
    is_ordinary = replica.is_last_check_valid and not replica.has_several_sources
    return is_ordinary and replica.receiver_state is ThreadState.RUNNING


def _has_no_lag(replica: Instance) -> bool:
    is_running = replica.applier_state is ThreadState.RUNNING and not replica.sql_delay_seconds
    return is_running and replica.seconds_behind_master == 0


def _mysql_advancer(master: Instance) -> _Advancer:
    parse = cache(GtidSet.parse)  # most replicas have identical sets

    origins = [
        master.server_uuid,
        *(uuid for channel in master.external_channels for uuid in channel.origins),
    ]

    @cache
    def sent_to(executed: str, retrieved: str) -> GtidSet:
        """Return the transactions that a replica got from the master, which excludes its errant ones."""
        return (parse(executed) | parse(retrieved)).only(origins)

    def advance(replica: Instance, source: Instance | None, later: Sequence[Instance]) -> Instance:
        executed, retrieved = parse(replica.executed_gtid_set), parse(replica.retrieved_gtid_set)
        sent = parse(source.executed_gtid_set) if source is not None else GtidSet.EMPTY
        for other in later:
            sent = sent | sent_to(other.executed_gtid_set, other.retrieved_gtid_set)
        received = (sent - executed - retrieved).without(master.cluster_record.uuids_of(replica.server_id))
        received = received and received - unsent_transactions(replica, master)
        if _has_no_lag(replica) and (received or not executed >= retrieved):
            return replace(replica, executed_gtid_set=str(executed | retrieved | received))
        return replace(replica, retrieved_gtid_set=str(retrieved | received)) if received else replica

    return advance


def _advance_mariadb(replica: Instance, source: Instance | None, later: Sequence[Instance]) -> Instance:
    if not replica.using_mariadb_gtid or not replica.gtid_io_pos:
        return replica
    positions = [replica.gtid_io_pos, *(peer.gtid_io_pos for peer in later)]
    if source is not None:
        positions.append(source.gtid_binlog_state)
    furthest = _latest_position(positions)
    if _has_no_lag(replica):
        return replace(replica, gtid_io_pos=furthest, gtid_slave_pos=furthest)
    return replace(replica, gtid_io_pos=furthest)


def _latest_position(positions: Iterable[str]) -> str:
    """Merge MariaDB positions by taking the highest sequence number, and so the latest GTID, per domain."""
    latest: dict[int, tuple[int, int]] = {}
    for piece in filter(None, (part.strip() for text in positions for part in text.split(","))):
        domain, server, sequence = map(int, piece.split("-"))
        latest[domain] = max(latest.get(domain, (0, 0)), (sequence, server))
    return ",".join(f"{domain}-{server}-{number}" for domain, (number, server) in sorted(latest.items()))


def _advance_by_position(replica: Instance, source: Instance | None, later: Sequence[Instance]) -> Instance:
    places: list[BinlogCoordinates] = [replica.read_coordinates, *(peer.read_coordinates for peer in later)]
    if source is not None:
        places.append(source.self_coordinates)
    read = max(place for place in places if not place.is_empty) if replica.read_coordinates.log_file else None
    if read is None:
        return replica
    if _has_no_lag(replica):
        return replace(replica, read_coordinates=read, exec_coordinates=read)
    return replace(replica, read_coordinates=read)
