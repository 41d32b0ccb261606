"""What ProxySQL's hostgroups should hold for a cluster: rows of ``mysql_servers`` in, rows out.

A row that orchestray takes out of service gets a mark in its comment. So the proxy itself remembers what has
to be put back, whichever node acts next, and a row that a person took out of service stays so.

ProxySQL's own monitor (``mysql_replication_hostgroups``) ignores a server that is OFFLINE_SOFT in all its
rows, and changes nothing where the rows agree with ``read_only``. So both can work on the same hostgroups.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from services.integrations.publish.masters import PublishedMaster
from services.model.keys import InstanceKey

__all__ = [
    "OFFLINE_HARD",
    "OFFLINE_SOFT",
    "SHUNNED",
    "Hostgroups",
    "ServerRow",
    "as_configured",
    "held",
    "led_to",
    "owner_of",
    "released",
]

ONLINE, OFFLINE_SOFT, OFFLINE_HARD, SHUNNED = "ONLINE", "OFFLINE_SOFT", "OFFLINE_HARD", "SHUNNED"
_STAND_IN = "[reader by orchestray until a replica is back]"
_MARK = re.compile(r" ?\[held by orchestray(?:, weight ([0-9]{1,9}))?\]$")


@dataclass(frozen=True, slots=True)
class Hostgroups:
    writer: int
    reader: int | None = None
    is_monitored: bool = False
    """The pair is in ``mysql_replication_hostgroups``."""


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


def as_configured(runtime: Rows, memory: Rows) -> list[ServerRow]:
    """The runtime, with the statuses that only the memory shows to be an administrator's.

    The proxy also shuns servers by itself, and keeps deleted rows as OFFLINE_HARD for a while.
    """
    rows = {
        (row.hostgroup, row.key): replace(row, status=ONLINE) if row.status.startswith(SHUNNED) else row
        for row in runtime
        if row.status != OFFLINE_HARD
    }
    rows |= {(row.hostgroup, row.key): row for row in memory if row.status in (OFFLINE_HARD, SHUNNED)}
    return list(rows.values())


def owner_of(
    rows: Rows, groups: Hostgroups, names: Names, claims: Sequence[PublishedMaster]
) -> PublishedMaster | str:
    """Of the clusters whose settings name these hostgroups, the one whose servers are there; else why none.

    Settings for all clusters name one hostgroup, and its clients must never reach another cluster.
    """
    rows = [row for row in rows if row.status != OFFLINE_HARD] or rows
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


def held(
    rows: Rows, groups: Hostgroups, names: Names, master: InstanceKey, *, by_weight: bool = False
) -> list[ServerRow]:
    """No writer gets new work: transactions that have begun go on, all others wait in the proxy."""
    if not groups.is_monitored:
        return [_held(row, by_weight=by_weight) if row.hostgroup == groups.writer else row for row in rows]
    return [_held(row) if _is_of(row, groups, names, master) else row for row in rows]


def released(rows: Rows, groups: Hostgroups, names: Names, master: InstanceKey) -> list[ServerRow]:
    """Undoes `held`."""
    return [
        _released(row) if row.hostgroup == groups.writer or _is_of(row, groups, names, master) else row
        for row in rows
    ]


def _is_of(row: ServerRow, groups: Hostgroups, names: Names, server: InstanceKey) -> bool:
    return row.hostgroup in (groups.writer, groups.reader) and names.get(row.key) == server


def led_to(rows: Rows, groups: Hostgroups, names: Names, master: PublishedMaster) -> list[ServerRow]:
    """The master is the only writer. Former writers are readers, in service once they replicate."""
    writers = [_released(row) for row in _in(rows, groups.writer)]
    formers = [row for row in writers if row.status == ONLINE and names.get(row.key) != master.key]
    kept = [row for row in writers if row not in formers]
    readers = _in(rows, groups.reader)
    if all(names.get(row.key) != master.key for row in kept):
        own = next((row for row in rows if names.get(row.key) == master.key), None)
        kept.append(_writer(groups, master.key, own, model=(*formers, *writers, own, *readers)))
    return [
        *(row for row in rows if row.hostgroup not in (groups.writer, groups.reader)),
        *kept,
        *(_readers(readers, formers, groups, names, master) if groups.reader is not None else ()),
    ]


def _readers(
    before: Rows, formers: Rows, groups: Hostgroups, names: Names, master: PublishedMaster
) -> list[ServerRow]:
    """A new master stays a reader only if the old one was, or while there is no other."""
    assert groups.reader is not None
    readers = {row.key: row for row in before}
    was_reader = any(row.key in readers and _is_reader(readers[row.key]) for row in formers)
    for former in formers:
        readers[former.key] = _held(readers.get(former.key) or replace(former, hostgroup=groups.reader))
    # The monitor would make a writable replica a second writer again.
    serving = {
        master.key,
        *(master.replicating - master.writable if groups.is_monitored else master.replicating),
    }
    rows = [_released(row) if names.get(row.key) in serving else row for row in readers.values()]
    leaving = [
        row
        for row in rows
        if names.get(row.key) == master.key
        and row.status == ONLINE
        and (row.comment.endswith(_STAND_IN) or (formers and not was_reader))
    ]
    staying = [row for row in rows if row not in leaving]
    if any(row.status == ONLINE and names.get(row.key) in serving for row in staying):
        return staying
    return [
        *staying,
        *(replace(row, comment=f"{_plain(row.comment)} {_STAND_IN}".strip()) for row in leaving),
    ]


def _is_reader(row: ServerRow) -> bool:
    row = _released(row)
    return row.status == ONLINE and not row.comment.endswith(_STAND_IN)


def _plain(comment: str) -> str:
    return comment.removesuffix(_STAND_IN).rstrip()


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
        comment=_plain(_released(own).comment) if own else "",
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
