"""Computes the desired ``mysql_servers`` rows of a cluster's ProxySQL hostgroups from the current rows.

When orchestray takes a row out of service, it adds a marker to the row's comment. Any later leader can then
tell from the proxy which rows to restore, and rows that an administrator disabled stay disabled.

ProxySQL's own monitor (``mysql_replication_hostgroups``) ignores a server that is OFFLINE_SOFT in all its
rows, and leaves rows alone that agree with ``read_only``. Both can therefore manage the same hostgroups.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from services.integrations.publish.masters import PublishedMaster
from services.model.keys import InstanceKey

ONLINE, OFFLINE_SOFT, OFFLINE_HARD, SHUNNED = "ONLINE", "OFFLINE_SOFT", "OFFLINE_HARD", "SHUNNED"
_STAND_IN = "[reader by orchestray until a replica is back]"
_DRAINING = "[removed by orchestray once unused]"
_READER_SETTINGS = re.compile(r" ?\[as a reader:((?: [a-z_]+=[0-9]{1,9})+)\]")
_HOLD_MARKER = re.compile(r" ?\[held by orchestray(?:, weight ([0-9]{1,9}))?\]$")


@dataclass(frozen=True, slots=True)
class Hostgroups:
    writer: int
    reader: int | None = None
    is_monitored: bool = False
    """True if the pair is listed in ``mysql_replication_hostgroups``."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerRow:
    """A ``mysql_servers`` row. ``key`` is the address in the proxy; ``others`` holds pass-through columns."""

    hostgroup: int
    key: InstanceKey
    status: str = ONLINE
    weight: int = 1
    comment: str = ""
    others: Mapping[str, str] = field(default_factory=dict)
    is_spare: bool = False
    """Whether ProxySQL shuns it, in the runtime only, to limit the number of a group's writers."""


Rows = Sequence[ServerRow]
Names = Mapping[InstanceKey, InstanceKey]
"""Maps each address that the proxy uses to the key of the known server."""


def configured_rows(runtime: Rows, memory: Rows, group_writers: Collection[int] = ()) -> list[ServerRow]:
    """Return the runtime rows, with the statuses that an administrator set according to the memory table.

    The runtime alone is ambiguous: ProxySQL also shuns servers, and briefly shows deleted rows OFFLINE_HARD.
    ``group_writers`` are the writer hostgroups of Galera clusters and replication groups.
    """

    def configured(row: ServerRow) -> ServerRow:
        if row.status == SHUNNED and row.hostgroup in group_writers:
            return replace(row, is_spare=True)
        return replace(row, status=ONLINE) if row.status.startswith(SHUNNED) else row

    rows = {(row.hostgroup, row.key): configured(row) for row in runtime if row.status != OFFLINE_HARD}
    rows |= {(row.hostgroup, row.key): row for row in memory if row.status in (OFFLINE_HARD, SHUNNED)}
    return list(rows.values())


def find_owning_cluster(
    rows: Rows, groups: Hostgroups, names: Names, claims: Sequence[PublishedMaster]
) -> PublishedMaster | str:
    """Return the master of the cluster whose servers are in these hostgroups, or an error message.

    Global settings may give all clusters the same hostgroup, but its clients must never switch clusters.
    """
    rows = [row for row in rows if row.status != OFFLINE_HARD] or rows
    deciding = _rows_in(rows, groups.writer) or _rows_in(rows, groups.reader)
    if not deciding:
        return f"hostgroup {groups.writer} is empty: add the master of its cluster to mysql_servers"
    servers = {names.get(row.key) for row in deciding}
    owner = next((master for master in claims if all(server in master.names for server in servers)), None)
    listed = ", ".join(str(row.key) for row in deciding[:5])
    return owner or (
        f"hostgroup {deciding[0].hostgroup} contains {listed}, but no cluster configured for that hostgroup "
        "does: correct mysql_servers or ClusterSettings"
    )


def hold_writers(
    rows: Rows, groups: Hostgroups, names: Names, master: InstanceKey, *, by_weight: bool = False
) -> list[ServerRow]:
    """Return the rows with all writers paused. Open transactions continue, and new ones wait in the proxy."""
    if not groups.is_monitored:
        return [_hold(row, by_weight=by_weight) if row.hostgroup == groups.writer else row for row in rows]
    return [_hold(row) if _belongs_to(row, groups, names, master) else row for row in rows]


def release_writers(rows: Rows, groups: Hostgroups, names: Names, master: InstanceKey) -> list[ServerRow]:
    """Return the rows with the paused writers back in service."""
    return [
        _release(row) if row.hostgroup == groups.writer or _belongs_to(row, groups, names, master) else row
        for row in rows
    ]


def _belongs_to(row: ServerRow, groups: Hostgroups, names: Names, server: InstanceKey) -> bool:
    return row.hostgroup in (groups.writer, groups.reader) and names.get(row.key) == server


def route_to_master(rows: Rows, groups: Hostgroups, names: Names, master: PublishedMaster) -> list[ServerRow]:
    """Return the rows with the master as the only writer. Old writers serve reads once they replicate."""
    writers = _released_writers(rows, groups, names, master.key)
    old_writers = [row for row in writers if row.status == ONLINE and names.get(row.key) != master.key]
    kept = [row for row in writers if row not in old_writers]
    readers = list(map(_with_reader_settings, _rows_in(rows, groups.reader)))
    if all(names.get(row.key) != master.key for row in kept):
        own = next((row for row in rows if names.get(row.key) == master.key), None)
        kept.append(_writer_row(groups, master.key, own, model=(*old_writers, *writers, own, *readers)))
    staying = _reader_rows(readers, old_writers, groups, names, master) if groups.reader is not None else []
    removed = {row.key: row for row in readers if all(other.key != row.key for other in staying)}
    return [
        *(row for row in rows if row.hostgroup not in (groups.writer, groups.reader)),
        *(_remembering(row, _release(removed[row.key])) if row.key in removed else row for row in kept),
        *staying,
    ]


def _released_writers(rows: Rows, groups: Hostgroups, names: Names, master: InstanceKey) -> Rows:
    """Return the writer rows. A successor that the monitor copied from the readers inherits from the old one.

    Only a held writer is a model: any other may be a deposed master that the monitor has added again.
    """
    before = _rows_in(rows, groups.writer)
    writers = [_release(row) for row in before]
    held = [row for row in before if _HOLD_MARKER.search(row.comment) and names.get(row.key) != master]
    if not groups.is_monitored or not held:
        return writers
    return [
        _remembering(_writer_row(groups, master, row, model=[_release(held[0])]), row)
        if names.get(row.key) == master and row.status == ONLINE
        else row
        for row in writers
    ]


def _remembering(writer: ServerRow, reader: ServerRow) -> ServerRow:
    """Note in a writer's comment how its reader row differed, so that any later leader can restore it."""
    own, former = ({"weight": str(row.weight), **row.others} for row in (writer, reader))
    settings = "".join(
        f" {name}={value}" for name, value in former.items() if own[name] != value and value.isdigit()
    )
    comment = _READER_SETTINGS.sub("", writer.comment)
    return replace(writer, comment=f"{comment} [as a reader:{settings}]".lstrip() if settings else comment)


def _with_reader_settings(row: ServerRow) -> ServerRow:
    noted = _READER_SETTINGS.search(row.comment)
    if noted is None:
        return row
    settings = dict(pair.split("=") for pair in noted[1].split())
    return replace(
        row,
        weight=int(settings.get("weight", row.weight)),
        comment=row.comment.replace(noted[0], "").lstrip(),
        others={name: settings.get(name, value) for name, value in row.others.items()},
    )


def hold_readers(rows: Rows, groups: Hostgroups, names: Names, master: PublishedMaster) -> list[ServerRow]:
    """Return the rows with unfit readers out of service, unless they are the last ones and have valid data.

    If only held or unreachable readers are left, the master stands in.
    """
    # The fit readers may be outside this hostgroup, such as a replica for backups.
    pool = {names.get(row.key) for row in _rows_in(rows, groups.reader) if _release(row).status == ONLINE}
    fit = master.readers if pool & master.readers else master.lagging
    released = fit - {master.key} - (master.writable if groups.is_monitored else frozenset())
    rows = [
        _release(row) if row.hostgroup == groups.reader and names.get(row.key) in released else row
        for row in rows
    ]
    online = {names.get(row.key) for row in _rows_in(rows, groups.reader) if row.status == ONLINE}
    held = (master.barred | master.excluded | master.lagging - fit) - {master.key}
    if not online & {master.key, *fit}:
        held = master.barred
    rows = [
        _hold(row) if row.hostgroup == groups.reader and names.get(row.key) in held else row for row in rows
    ]
    own = [row for row in rows if _belongs_to(row, groups, names, master.key)]
    usable = online - held - master.unreachable
    is_stranded = not usable and any(
        _HOLD_MARKER.search(row.comment) for row in _rows_in(rows, groups.reader)
    )
    if (
        is_stranded
        and master.is_verified
        and groups.reader is not None
        and [row.hostgroup for row in own] == [groups.writer]
    ):
        row = _with_reader_settings(_release(own[0]))
        rows.append(replace(row, hostgroup=groups.reader, comment=f"{row.comment} {_STAND_IN}".strip()))
    return rows


def _reader_rows(
    before: Rows, old_writers: Rows, groups: Hostgroups, names: Names, master: PublishedMaster
) -> list[ServerRow]:
    """Build the reader rows. A new master stays a reader only if the old one was, or if there is no other."""
    assert groups.reader is not None
    readers = {row.key: row for row in before}
    was_reader = any(row.key in readers and _is_reader(readers[row.key]) for row in old_writers)
    for writer in old_writers:
        readers[writer.key] = _hold(
            readers.get(writer.key) or replace(_with_reader_settings(writer), hostgroup=groups.reader)
        )
    # ProxySQL's monitor would turn a writable replica back into a second writer.
    serving = {
        master.key,
        *(master.readers - master.writable if groups.is_monitored else master.readers),
    }
    rows = [_release(row) if names.get(row.key) in serving else row for row in readers.values()]
    leaving = [
        row
        for row in rows
        if names.get(row.key) == master.key
        and row.status == ONLINE
        and (row.comment.endswith(_STAND_IN) or (old_writers and not was_reader))
    ]
    staying = [row for row in rows if row not in leaving]
    if any(row.status == ONLINE and names.get(row.key) in serving for row in staying):
        return staying
    return [
        *staying,
        *(replace(row, comment=f"{_strip_marker(row.comment)} {_STAND_IN}".strip()) for row in leaving),
    ]


def is_draining(row: ServerRow) -> bool:
    """Return whether the row counts as deleted, and only remains for its open transactions."""
    return row.status == OFFLINE_SOFT and row.comment.endswith(_DRAINING)


def with_draining_readers(
    current: Rows, wanted: Rows, readers: Collection[int], in_use: Collection[tuple[int, InstanceKey]]
) -> list[ServerRow]:
    """Add the reader rows that ``wanted`` lacks as OFFLINE_SOFT, until they have no connection in use.

    Deleting a row at once would disconnect every client that is inside a transaction on it.
    """
    kept, draining = {(row.hostgroup, row.key) for row in wanted}, []
    for row in current:
        place = row.hostgroup, row.key
        if place in kept:
            continue
        if is_draining(row):
            draining += [row] if place in in_use or row.hostgroup not in readers else []
        elif row.hostgroup in readers:
            comment = f"{_strip_marker(_release(row).comment)} {_DRAINING}".lstrip()
            draining.append(replace(row, status=OFFLINE_SOFT, comment=comment))
    return [*wanted, *draining]


def _is_reader(row: ServerRow) -> bool:
    row = _release(row)
    return row.status == ONLINE and not row.comment.endswith(_STAND_IN)


def _strip_marker(comment: str) -> str:
    return comment.removesuffix(_STAND_IN).rstrip()


def _writer_row(
    groups: Hostgroups, key: InstanceKey, own: ServerRow | None, *, model: Sequence[ServerRow | None]
) -> ServerRow:
    """Build the writer row for a new master.

    Limits and TLS settings come from the first ``model`` row. An address that the proxy already uses is kept.
    """
    template = next(row for row in model if row is not None)
    server_columns = {name: value for name, value in (own or template).others.items() if name == "gtid_port"}
    return ServerRow(
        hostgroup=groups.writer,
        key=own.key if own else key,
        weight=template.weight or 1,
        comment=_strip_marker(_release(own).comment) if own else "",
        others={**template.others, **server_columns},
    )


def _rows_in(rows: Rows, hostgroup: int | None) -> list[ServerRow]:
    return [row for row in rows if row.hostgroup == hostgroup]


def _hold(row: ServerRow, *, by_weight: bool = False) -> ServerRow:
    row = _release(row)
    if row.status != ONLINE:
        return row
    comment = f"{row.comment} " if row.comment else ""
    if by_weight:
        return replace(row, weight=0, comment=f"{comment}[held by orchestray, weight {row.weight}]")
    return replace(row, status=OFFLINE_SOFT, comment=f"{comment}[held by orchestray]")


def _release(row: ServerRow) -> ServerRow:
    mark = _HOLD_MARKER.search(row.comment)
    if mark is None:
        return row
    row = replace(row, comment=row.comment[: mark.start()])
    if mark[1]:
        return replace(row, weight=int(mark[1]))
    return replace(row, status=ONLINE) if row.status == OFFLINE_SOFT else row
