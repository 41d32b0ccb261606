"""Decides whether transactions can be undone exactly, and verifies an undo. Any doubt means a copy."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from services.model.gtid import GtidSet
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.plurals import name_list, pluralize
from services.model.row_changes import Image, RowChange, TableName, Transaction
from services.model.transactions import TransactionSet

__all__ = [
    "MAX_BYTES",
    "MAX_ROWS",
    "ForeignKey",
    "ServerFacts",
    "Table",
    "describe_changes",
    "lasting_obstacles",
    "ordered_gtids",
    "tag_problems",
    "unsafe_settings",
    "why_not_undoable",
    "why_undo_differs",
]

MAX_ROWS, MAX_BYTES = 10_000, 64 * 2**20
_SYSTEM_SCHEMAS = frozenset({"mysql", "sys", "performance_schema", "information_schema"})
_PLAIN_NAME = re.compile(r"[A-Za-z0-9_]+")
"""MySQL 5.7 and MariaDB encode any other character in their list of foreign keys."""
_REQUIRED = {
    "sync_binlog": ("1",),
    "innodb_flush_log_at_trx_commit": ("1",),
    "binlog_format": ("ROW", "MIXED"),
    "binlog_row_image": ("FULL",),
    "binlog_checksum": ("CRC32",),
    "binlog_encryption": ("OFF",),
    "encrypt_binlog": ("OFF",),
    "log_bin_compress": ("OFF",),
    "slave_run_triggers_for_rbr": ("NO", "YES", "LOGGING"),
}
"""The values that a rewind needs, the recommended one first. A server may lack some of these variables."""
_MAX_LISTED = 20


@dataclass(frozen=True, slots=True)
class Table:
    kind: str  # TABLE_TYPE
    columns: tuple[str, ...]
    has_key: bool
    timestamps: tuple[str, ...] = ()
    """The columns of type TIMESTAMP."""
    expressions: tuple[str, ...] = ()
    """Those of its generated columns and functional indexes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ForeignKey:
    """A foreign key that changes child rows, which the binary log does not show."""

    parent: TableName
    columns: tuple[str, ...]
    acts_on_delete: bool
    acts_on_update: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerFacts:
    variables: Mapping[str, str]
    missing_grant: str = ""
    has_filters: bool = False
    prepared_xa: int = 0
    open_transactions: int = 0
    other_engines: tuple[str, ...] = ()
    """The user tables that are not InnoDB."""
    tables: Mapping[TableName, Table] = field(default_factory=dict)
    """The tables that the transactions change."""
    foreign_keys: tuple[ForeignKey, ...] = ()


def unsafe_settings(variables: Mapping[str, str]) -> Iterator[str]:
    for name, allowed in _REQUIRED.items():
        if variables.get(name, allowed[0]) not in allowed:
            yield f"{name} is {variables[name]} instead of {allowed[0]}"


def lasting_obstacles(facts: ServerFacts) -> Iterator[str]:
    """Yield what prevents a rewind of this server, whatever its transactions."""
    if facts.missing_grant:
        yield f"orchestray's account lacks a privilege: on the master, {facts.missing_grant}"
    yield from unsafe_settings(facts.variables)
    if facts.has_filters:
        yield "it has binary log filters or replication filters"
    if facts.other_engines:  # a trigger or the same transaction may have changed one without a log entry
        yield f"it has tables that are not InnoDB: {name_list(facts.other_engines)}"


def why_not_undoable(
    transactions: Sequence[Transaction], extra: TransactionSet, kept: TransactionSet, facts: ServerFacts
) -> str:
    """Return the first condition that fails, or "".

    ``transactions`` is all that the server has logged from its first extra transaction on.
    """
    return next(_obstacles(transactions, extra, kept, facts), "")


def _obstacles(
    transactions: Sequence[Transaction], extra: TransactionSet, kept: TransactionSet, facts: ServerFacts
) -> Iterator[str]:
    yield from _order_problems([transaction.gtid for transaction in transactions], extra, kept)
    yield from tag_problems(kept)
    yield from lasting_obstacles(facts)
    if facts.prepared_xa:
        yield "it has a prepared XA transaction"
    if facts.open_transactions:
        yield "it has an open transaction"
    changes: dict[TableName, list[RowChange]] = {}
    for change in (change for transaction in transactions for change in transaction.changes):
        changes.setdefault(change.table, []).append(change)
    for name, rows in changes.items():
        yield from _table_problems(name, facts.tables.get(name))
        yield from _cascade_problems(name, rows, facts)


def tag_problems(gtids: TransactionSet) -> Iterator[str]:
    """Even an old tagged GTID counts, because setting it again after the reset needs a further privilege."""
    if isinstance(gtids, GtidSet) and any(source.tag for source in gtids.intervals()):
        yield "it has tagged GTIDs"


def _order_problems(gtids: Sequence[str], extra: TransactionSet, kept: TransactionSet) -> Iterator[str]:
    """The extra transactions must be the end of the log, or a shared one could depend on them."""
    if isinstance(extra, GtidSet):
        logged = GtidSet.parse(",".join(gtids))
        if shared := logged - extra:
            yield f"the master also has {shared.single_line()}, which follows an extra transaction"
        if extra - logged:
            yield "some extra transactions are not in its binary logs"
        return
    assert isinstance(kept, MariadbGtidSet) and isinstance(extra, MariadbGtidSet)
    if len({source.domain for source in (kept | extra).intervals()}) > 1:
        yield "it has several GTID domains"
    if not kept:
        yield "it has no transaction in common with the master"
        return
    for gtid in gtids:
        if not extra.contains(MariadbGtidSet.parse(f"{gtid}..{_sequence_of(gtid)}")):
            yield f"the master also has {gtid}, which follows an extra transaction"
    for number, gtid in enumerate(gtids, _sequence_of(ordered_gtids(kept)[-1]) + 1):
        if _sequence_of(gtid) != number:
            yield f"its GTIDs are not consecutive at {gtid}"
    if extra - MariadbGtidSet.parse(",".join(gtids)):
        yield "some extra transactions are not in its binary logs"


def _sequence_of(gtid: str) -> int:
    return int(gtid.rpartition("-")[2])


def ordered_gtids(state: MariadbGtidSet) -> list[str]:
    """Return the last GTID of each server in a single domain. The final one is the domain's position."""
    ends = ((runs[-1][1] - 1, source) for source, runs in state.intervals().items())
    ordered = sorted(ends, key=lambda end: end[0])
    return [f"{source.domain}-{source.server}-{number}" for number, source in ordered]


def _table_problems(name: TableName, table: Table | None) -> Iterator[str]:
    if name.schema.lower() in _SYSTEM_SCHEMAS:
        yield f"the transactions change the system table {name}"
    if not all(map(_PLAIN_NAME.fullmatch, name)):
        yield f"the name {name} has special characters, which can hide its foreign keys"
    if table is None:
        yield f"the table {name} is missing, or orchestray's account cannot see it"
    elif table.kind != "BASE TABLE":
        yield f"{name} is {'a sequence' if table.kind == 'SEQUENCE' else table.kind.lower()}"
    elif not table.has_key:
        yield f"{name} has no primary key"
    elif "FTS_DOC_ID" in table.columns:
        yield f"{name} has the column FTS_DOC_ID, whose values InnoDB does not accept twice"
    elif _depends_on_time_zone(table):
        yield f"{name} has a generated column or a functional index that depends on the time zone"


def _depends_on_time_zone(table: Table) -> bool:
    """The undo would compute other index entries than the client did, and no event shows those."""
    text = " ".join(table.expressions).lower()
    words = ("from_unixtime", "unix_timestamp", *(column.lower() for column in table.timestamps))
    return any(re.search(rf"(?<!\w){re.escape(word)}(?!\w)", text) for word in words)


def _cascade_problems(name: TableName, rows: Sequence[RowChange], facts: ServerFacts) -> Iterator[str]:
    """Nothing else detects a cascade: its changes are in no event, so the verification would pass."""
    folded = TableName(name.schema.lower(), name.name.lower())
    for key in facts.foreign_keys:
        if (key.parent.schema.lower(), key.parent.name.lower()) != folded:
            continue
        if key.acts_on_delete and any(row.after is None for row in rows):
            yield f"the transactions delete rows of {name}, and a foreign key cascades from it"
        columns = facts.tables[name].columns
        if key.acts_on_update and any(_may_change(row, key.columns, columns) for row in rows):
            yield f"the transactions update a key of {name}, and a foreign key cascades from it"


def _may_change(row: RowChange, referenced: Sequence[str], columns: Sequence[str]) -> bool:
    if row.before is None or row.after is None:
        return False
    names = [column.lower() for column in columns]
    wanted = {column.lower() for column in referenced}
    if len(names) != len(row.before) or not wanted or not wanted <= set(names):  # hidden columns
        return True
    return any(
        old != new for name, old, new in zip(names, row.before, row.after, strict=True) if name in wanted
    )


def why_undo_differs(extra: Sequence[Transaction], later: Sequence[Transaction]) -> str:
    """Check that one later transaction has restored each row. Its log shows the rows that it really found."""
    if len(later) != 1:
        return f"{pluralize(len(later), 'transaction')} followed the extra ones, instead of one undo"
    balance = Counter[tuple[TableName, Image]]()
    for change in (change for transaction in (*extra, *later) for change in transaction.changes):
        for image, sign in ((change.before, -1), (change.after, 1)):
            if image is not None:
                balance[change.table, image] += sign
    differing = sorted({str(table) for (table, _), count in balance.items() if count})
    return f"the undo has not restored the rows of {name_list(differing)}" if differing else ""


def describe_changes(transactions: Iterable[Transaction]) -> str:
    """List the tables with their numbers of inserted, updated and deleted rows."""
    counts: dict[TableName, Counter[str]] = {}
    for change in (change for transaction in transactions for change in transaction.changes):
        verb = "inserted" if change.before is None else "deleted" if change.after is None else "updated"
        counts.setdefault(change.table, Counter())[verb] += 1
    texts = []
    for table, own in sorted(counts.items()):
        rows = (f"{pluralize(count, 'row')} {verb}" for verb, count in sorted(own.items()))
        texts.append(f"{table} ({', '.join(rows)})")
    more = f" and {len(texts) - _MAX_LISTED} more" if len(texts) > _MAX_LISTED else ""
    return ", ".join(texts[:_MAX_LISTED]) + more
