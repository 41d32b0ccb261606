"""Decides whether transactions can be undone exactly, and verifies an undo. Any doubt means a copy."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from services.model.gtid import GtidSet
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.plurals import name_list, pluralize
from services.model.row_changes import Image, TableName, Transaction
from services.model.transactions import TransactionSet
from services.planning.rejoin.rewind_tables import ForeignKey, Table, change_problems, predict_table_problems

MAX_ROWS, MAX_BYTES = 10_000, 64 * 2**20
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
INNODB_BINLOG = "binlog_storage_engine is innodb instead of unset"
"""A dump of such a binary log cannot start at a file position."""
_MAX_LISTED = 20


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
    """The tables that the transactions change or, for a prediction, all user tables."""
    foreign_keys: tuple[ForeignKey, ...] = ()


def unsafe_settings(variables: Mapping[str, str]) -> Iterator[str]:
    for name, allowed in _REQUIRED.items():
        if variables.get(name, allowed[0]) not in allowed:
            yield f"{name} is {variables[name]} instead of {allowed[0]}"
    if variables.get("binlog_storage_engine", "").lower() == "innodb":
        yield INNODB_BINLOG


def lasting_obstacles(facts: ServerFacts) -> Iterator[str]:
    """Yield what prevents a rewind of this server, whatever its transactions."""
    if facts.missing_grant:
        yield f"orchestray's account lacks a privilege: on the master, {facts.missing_grant}"
    yield from unsafe_settings(facts.variables)
    if facts.has_filters:
        yield "it has binary log filters or replication filters"
    if facts.other_engines:  # a trigger or the same transaction may have changed one without a log entry
        yield f"it has tables that are not InnoDB: {name_list(facts.other_engines)}"


def refused_changes(facts: ServerFacts) -> Iterator[str]:
    """Yield what a transaction must not do on this server, as phrases that begin with a verb."""
    if facts.variables.get("binlog_row_value_options"):
        yield "updates part of a JSON value, because binlog_row_value_options is set"
    logs_cascades = facts.variables.get("innodb_native_foreign_keys") == "OFF"
    yield from predict_table_problems(facts.tables, () if logs_cascades else facts.foreign_keys)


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
    yield from gtid_problems(kept | extra)
    yield from _order_problems([transaction.gtid for transaction in transactions], extra, kept)
    yield from lasting_obstacles(facts)
    if facts.prepared_xa:
        yield "it has a prepared XA transaction"
    if facts.open_transactions:
        yield "it has an open transaction"
    changes = [change for transaction in transactions for change in transaction.changes]
    yield from change_problems(changes, facts.tables, facts.foreign_keys)


def gtid_problems(gtids: TransactionSet) -> Iterator[str]:
    # Even an old tagged GTID counts, because setting it again after the reset needs a further privilege.
    if isinstance(gtids, GtidSet) and any(source.tag for source in gtids.intervals()):
        yield "it has tagged GTIDs"
    if isinstance(gtids, MariadbGtidSet) and len({source.domain for source in gtids.intervals()}) > 1:
        yield "it has several GTID domains"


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


def why_undo_differs(extra: Sequence[Transaction], later: Sequence[Transaction]) -> str:
    """Check that one later transaction has restored each row. Its log shows the rows that it really found."""
    has_rows = any(transaction.changes for transaction in extra)
    if len(later) != int(has_rows):
        expected = "instead of one undo" if has_rows else "which needed no undo"
        return f"{pluralize(len(later), 'transaction')} followed the extra ones, {expected}"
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
    return ", ".join(texts[:_MAX_LISTED]) + more or "no rows"
