"""Plans a rewind: an old master undoes the transactions that only it has, and joins as a replica."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from services.model.advice import Command, Prose
from services.model.coordinates import NO_COORDINATES, BinlogCoordinates
from services.model.gtid_text import parse_gtids
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.rejoin_state import executed_or_retrieved, why_not_comparable
from services.model.transactions import TransactionSet
from services.planning.control_replication import disable_source_step
from services.planning.control_subject import step
from services.planning.plan import Plan, Refusal, in_sequence
from services.planning.rejoin.delete_evidence import has_restarted_since
from services.planning.rejoin.rebuild import steps_after_copy
from services.planning.rejoin.rejoin import RejoinRules, extra_transactions, plan_rejoin
from services.planning.rejoin.rewind_checks import (
    INNODB_BINLOG,
    gtid_problems,
    ordered_gtids,
    unsafe_settings,
)
from services.planning.relocation.move_checks import MoveRefusedError, Servers
from services.planning.step_kinds import StepKind
from services.planning.step_options import ReadOnlyOptions, RewindOptions

REWIND = "rewind"
REWINDING = (StepKind.UNDO_TRANSACTIONS, StepKind.VERIFY_UNDO, StepKind.RESET_POSITION)
"""The steps during which the server's data does not match its GTIDs."""


def plan_rewind(
    key: InstanceKey,
    master_key: InstanceKey,
    servers: Servers,
    rules: RejoinRules,
    start: BinlogCoordinates = NO_COORDINATES,
) -> Plan | Refusal:
    """Plan a rewind as far as the polls decide it. The first extra transaction begins at ``start``."""
    try:
        target, master = servers.server(key), servers.server(master_key)
        if reason := next(_obstacles(target, master, servers), ""):
            return Refusal.because(reason)
        extra, logged = extra_transactions(target, master), _logged_by(target)
        kept = logged - extra
        rewound = _with_gtids(target, kept)
        after = Servers((rewound if peer.key == key else peer for peer in servers), servers.policy)
        if isinstance(rejoin := plan_rejoin(key, master_key, after, rules), Refusal):
            return Refusal.because(f"it could not rejoin afterwards: {rejoin.reason}")
        joining = steps_after_copy(rewound, master, after, rules, 0)
    except MoveRefusedError as error:
        return Refusal.because(str(error))
    options = RewindOptions(start, extra.single_line(), kept.single_line())
    texts = (
        f"undo {extra.single_line()} in one transaction",
        "verify that each changed row is as it was before",
        "delete its binary logs, and set its GTIDs to those that the master has too",
    )
    steps = (
        step(target, StepKind.SET_READ_ONLY, "set it read-only", options=ReadOnlyOptions(all_accounts=True)),
        *([disable_source_step(target)] if target.semi_sync_master_enabled else []),
        *(step(target, kind, what, options=options) for kind, what in zip(REWINDING, texts, strict=True)),
        *joining,
    )
    return Plan(
        name=REWIND,
        subject=key,
        steps=in_sequence(steps),
        checks=("it has no source and no replicas, and no other server has its transactions",),
        notes=(f"all binary logs on {key} will be deleted",),
    )


def _logged_by(server: Instance) -> TransactionSet:
    text = server.gtid_binlog_state if server.is_mariadb else server.executed_gtid_set
    return parse_gtids(text, mariadb=server.is_mariadb)


def _with_gtids(server: Instance, kept: TransactionSet) -> Instance:
    if isinstance(kept, MariadbGtidSet):
        return replace(server, gtid_binlog_state=str(kept), gtid_slave_pos="".join(ordered_gtids(kept)[-1:]))
    return replace(server, executed_gtid_set=str(kept), gtid_purged=str(kept))


def _obstacles(target: Instance, master: Instance, servers: Servers) -> Iterator[str]:
    key = target.key
    if key == master.key or target.in_group or target.channels or target.is_replica:
        yield f"{key} is not an old master without replication channels"
    if reason := why_not_comparable(target, master):
        yield reason
    if target.has_incomplete_copy:
        yield f"{key} has incomplete data"
    if not target.read_only:
        yield f"{key} is writable"
    extra = extra_transactions(target, master)
    if not extra:
        yield Prose(f"{key} has no extra transactions: run ", Command("rejoin", key))
    yield from polled_obstacles(target)
    for peer in (peer for peer in servers if peer.key not in (key, master.key)):
        if peer.is_mariadb == target.is_mariadb and executed_or_retrieved(peer) & extra:
            yield f"{peer.key} has some of these transactions too, and {key} could reuse their GTIDs"


def polled_obstacles(server: Instance) -> Iterator[str]:
    """Yield the lasting obstacles that a poll shows. They can be known while the server is the master."""
    if server.external_channels:
        yield "it has an external replication channel"
    if server.has_innodb_binlog:  # before its extra transactions are read, which would fail less clearly
        yield INNODB_BINLOG
    if server.has_skipped_transaction:
        yield "it has skipped a transaction, so its data may differ elsewhere"
    if server.event_scheduler and (server.scheduled_events or not server.sees_all_events):
        unseen = "" if server.scheduled_events else " that orchestray's account cannot see"
        yield (
            f"scheduled events{unseen} may write there: once it is replaced, run SET GLOBAL "
            "event_scheduler = OFF there, or set that in the option file, together with the key "
            "MoveScheduledEvents, which starts the scheduler on the master"
        )
    yield from gtid_problems(_logged_by(server))


def why_crash_unsafe(failed: Instance | None, returned: Instance) -> str:
    """Return why the data may not match the binary log. ``failed`` is the last poll before the failover."""
    if failed is None or failed.master_settings is None:
        return "its settings before it was replaced are not on record"
    if failed.read_only and not has_restarted_since(failed, returned):
        return "it was already read-only when it was replaced, so it may have crashed with other settings"
    before = dict(failed.master_settings) | {"binlog_row_image": failed.binlog_row_image}
    if failed.binlog_filters:
        return "it had a binary log filter"
    return next((f"before it failed, {text}" for text in unsafe_settings(before)), "")
