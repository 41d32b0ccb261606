"""Replicas as a recovery would find them, from polls of different moments.

Each server was polled at another time, so on a master that takes writes the replica that was polled last
seems to have the most. A receiver that runs has meanwhile received what other servers showed later. What a
server showed well before a replica was polled, and that replica did not have, it really lacks.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import cache

from services.model.coordinates import BinlogCoordinates
from services.model.gtid import GtidSet
from services.model.instance import Instance, ThreadState
from services.model.log_prefix import LogPrefix
from services.planning.holdings import none_of

__all__ = ["caught_up"]

_WithNews = Callable[[Instance, "Instance | None", Sequence[Instance]], Instance]
"""Takes a replica, its source and the other replicas that were polled later, or None and none."""
_SAME_MOMENT_SECONDS = 1.0
"""Polls that began within this time are taken for simultaneous: a receiver is given that long."""


def caught_up(master: Instance, replicas: Sequence[Instance]) -> tuple[Instance, ...]:
    """``replicas`` with what running receivers have got since their poll."""
    receiving = [one for one in replicas if _receives(one)]
    if not receiving:
        return tuple(replicas)
    none = none_of(master, replicas)
    with_news = _of_mysql(master) if isinstance(none, GtidSet) else _of_mariadb
    if isinstance(none, LogPrefix):
        with_news = _by_position
    found = []
    for replica in replicas:
        if _receives(replica):
            since = replica.checked_at - _SAME_MOMENT_SECONDS
            later = [one for one in receiving if one is not replica and one.checked_at > since]
            source = master if master.seen_at > since else None
            with contextlib.suppress(ValueError):  # planning says what cannot be read
                found.append(with_news(replica, source, later))
                continue
        found.append(replica)
    return tuple(found)


def _receives(replica: Instance) -> bool:
    is_ordinary = replica.is_last_check_valid and not replica.has_several_sources
    return is_ordinary and replica.receiver_state is ThreadState.RUNNING


def _keeps_up(replica: Instance) -> bool:
    is_running = replica.applier_state is ThreadState.RUNNING and not replica.sql_delay_seconds
    return is_running and replica.seconds_behind_master == 0


def _of_mysql(master: Instance) -> _WithNews:
    parse = cache(GtidSet.parse)  # replicas mostly have the same

    @cache
    def sent_to(executed: str, retrieved: str) -> GtidSet:
        """Of what another replica has: it may have transactions of its own, which were not sent."""
        return (parse(executed) | parse(retrieved)).only([master.server_uuid])

    def with_news(replica: Instance, source: Instance | None, later: Sequence[Instance]) -> Instance:
        executed, retrieved = parse(replica.executed_gtid_set), parse(replica.retrieved_gtid_set)
        sent = parse(source.executed_gtid_set) if source is not None else GtidSet.EMPTY
        for other in later:
            sent = sent | sent_to(other.executed_gtid_set, other.retrieved_gtid_set)
        news = sent - executed - retrieved
        if _keeps_up(replica) and (news or not executed >= retrieved):
            return replace(replica, executed_gtid_set=str(executed | retrieved | news))
        return replace(replica, retrieved_gtid_set=str(retrieved | news)) if news else replica

    return with_news


def _of_mariadb(replica: Instance, source: Instance | None, later: Sequence[Instance]) -> Instance:
    if not replica.using_mariadb_gtid or not replica.gtid_io_pos:
        return replica
    positions = [replica.gtid_io_pos, *(one.gtid_io_pos for one in later)]
    if source is not None:
        positions.append(source.gtid_binlog_state)
    furthest = _furthest(positions)
    if _keeps_up(replica):
        return replace(replica, gtid_io_pos=furthest, gtid_slave_pos=furthest)
    return replace(replica, gtid_io_pos=furthest)


def _furthest(positions: Iterable[str]) -> str:
    """Of each domain the transaction with the highest number: they grow along one history."""
    found: dict[int, tuple[int, int]] = {}
    for piece in filter(None, (part.strip() for text in positions for part in text.split(","))):
        domain, server, sequence = map(int, piece.split("-"))
        found[domain] = max(found.get(domain, (0, 0)), (sequence, server))
    return ",".join(f"{domain}-{server}-{number}" for domain, (number, server) in sorted(found.items()))


def _by_position(replica: Instance, source: Instance | None, later: Sequence[Instance]) -> Instance:
    places: list[BinlogCoordinates] = [replica.read_coordinates, *(one.read_coordinates for one in later)]
    if source is not None:
        places.append(source.self_coordinates)
    read = max(place for place in places if not place.is_empty) if replica.read_coordinates.log_file else None
    if read is None:
        return replica
    if _keeps_up(replica):
        return replace(replica, read_coordinates=read, exec_coordinates=read)
    return replace(replica, read_coordinates=read)
