"""What ProxySQL's hostgroups should hold for a cluster: rows of ``mysql_servers`` in, rows out.

A row that orchestray takes out of service gets a mark in its comment. So the proxy itself remembers what has
to be put back, whichever node acts next, and a row that a person took out of service stays so.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from services.publish.masters import PublishedMaster
from services.topology.keys import InstanceKey

__all__ = ["OFFLINE_SOFT", "Hostgroups", "ServerRow", "held", "led_to", "owner_of", "released"]

ONLINE, OFFLINE_SOFT = "ONLINE", "OFFLINE_SOFT"
_MARK = re.compile(r" ?\[held by orchestray(?:, weight ([0-9]{1,9}))?\]$")


@dataclass(frozen=True, slots=True)
class Hostgroups:
    writer: int
    reader: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerRow:
    """``key`` is the server as the proxy names it; ``others`` are the columns that are only carried over."""

    hostgroup: int
    key: InstanceKey
    status: str = ONLINE
    weight: int = 1
    comment: str = ""
    others: Mapping[str, str] = field(default_factory=dict)


Rows = Sequence[ServerRow]
Names = Mapping[InstanceKey, InstanceKey]
"""The known server for each name that the proxy uses."""


def owner_of(
    rows: Rows, groups: Hostgroups, names: Names, claims: Sequence[PublishedMaster]
) -> PublishedMaster | str:
    """Of the clusters whose settings name these hostgroups, the one whose servers are there; else why none.

    Settings for all clusters name one hostgroup, and its clients must never reach another cluster.
    """
    deciding = _in(rows, groups.writer) or _in(rows, groups.reader)
    if not deciding:
        return f"hostgroup {groups.writer} is empty: add the master of its cluster to mysql_servers"
    servers = {names.get(row.key) for row in deciding}
    owner = next((one for one in claims if all(server in one.names for server in servers)), None)
    listed = ", ".join(str(row.key) for row in deciding[:5])
    return owner or (
        f"hostgroup {deciding[0].hostgroup} has {listed}, and no cluster that is configured for it does: "
        "correct mysql_servers, or ClusterSettings"
    )


def held(rows: Rows, groups: Hostgroups, *, by_weight: bool = False) -> list[ServerRow]:
    """No writer gets new work: transactions that have begun go on, all others wait in the proxy."""
    return [_held(row, by_weight=by_weight) if row.hostgroup == groups.writer else row for row in rows]


def released(rows: Rows, groups: Hostgroups) -> list[ServerRow]:
    """Undoes `held`."""
    return [_released(row) if row.hostgroup == groups.writer else row for row in rows]


def led_to(rows: Rows, groups: Hostgroups, names: Names, master: PublishedMaster) -> list[ServerRow]:
    """The master is the only writer. Former writers are readers, in service once they replicate."""
    writers = [_released(row) for row in _in(rows, groups.writer)]
    readers = {row.key: row for row in _in(rows, groups.reader)}
    kept = [row for row in writers if names.get(row.key) == master.key]
    if not kept:
        own = next((row for row in rows if names.get(row.key) == master.key), None)
        kept = [_writer(groups, master.key, own, model=(*writers, own, *readers.values()))]
    for former in writers:
        if former not in kept and groups.reader is not None:
            readers[former.key] = _held(readers.get(former.key) or replace(former, hostgroup=groups.reader))
    serving = {master.key, *master.replicating}
    return [
        *(row for row in rows if row.hostgroup not in (groups.writer, groups.reader)),
        *kept,
        *(_released(row) if names.get(row.key) in serving else row for row in readers.values()),
    ]


def _writer(
    groups: Hostgroups, key: InstanceKey, own: ServerRow | None, *, model: Sequence[ServerRow | None]
) -> ServerRow:
    """Limits and TLS as the first of ``model`` has them; the name by which the proxy knows the server."""
    like = next(row for row in model if row is not None)
    of_server = {name: value for name, value in (own or like).others.items() if name == "gtid_port"}
    return ServerRow(
        hostgroup=groups.writer,
        key=own.key if own else key,
        weight=like.weight or 1,
        comment=_released(own).comment if own else "",
        others={**like.others, **of_server},
    )


def _in(rows: Rows, hostgroup: int | None) -> list[ServerRow]:
    return [row for row in rows if row.hostgroup == hostgroup]


def _held(row: ServerRow, *, by_weight: bool = False) -> ServerRow:
    row = _released(row)
    if row.status != ONLINE:
        return row
    comment = f"{row.comment} " if row.comment else ""
    if by_weight:
        return replace(row, weight=0, comment=f"{comment}[held by orchestray, weight {row.weight}]")
    return replace(row, status=OFFLINE_SOFT, comment=f"{comment}[held by orchestray]")


def _released(row: ServerRow) -> ServerRow:
    mark = _MARK.search(row.comment)
    if mark is None:
        return row
    row = replace(row, comment=row.comment[: mark.start()])
    return replace(row, weight=int(mark[1])) if mark[1] else replace(row, status=ONLINE)
