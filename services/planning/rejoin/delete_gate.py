"""The delete gate: decides whether a server's data or relay log may be deleted.

Every condition needs positive evidence, so the default of each field of `DeleteFacts` is "unknown".
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum

from services.model.advice import Command
from services.model.gtid_text import format_gtids, parse_gtids
from services.model.identity import Identity
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.plurals import name_list, pluralize
from services.model.transactions import TransactionSet

_TOLERANCE_SECONDS = 1.0
"""The tolerance for comparing times, because binary logs and the store record whole seconds."""
MAX_WAITING_GROUPS = 3
"""On MariaDB, one group commit waits for its acknowledgement, one is written behind it, and one is queued."""
HAS_BINLOG_FILTER = "it has a binary log filter, so it may have data that was never replicated"
_MAX_LISTED = 5
_CONNECTION_DOUBTS = {
    False: "",
    True: "one connection committed several of them",
    None: "the connections that committed them could not be read from the old master's binary log",
}


class Condition(StrEnum):
    SAVED = "saved"
    RECORDED_SERVER = "recorded-server"
    UNACKNOWLEDGED = "unacknowledged"
    SAFE_PROMOTIONS = "safe-promotions"
    NO_REPLICAS = "no-replicas"
    NO_LOCAL_DATA = "no-local-data"
    COMPLETE_COPY = "complete-copy"
    NOT_PAUSED = "not-paused"


@dataclass(frozen=True, slots=True, kw_only=True)
class Promotion:
    """A change of master. ``title`` names it in messages."""

    title: str = "the failover"
    is_forced: bool = False
    is_lossless: bool = False
    may_have_lost_relay_log: bool = False
    was_undone: bool = False
    """Whether the current master lacks transactions that the promoted server had, as after a restore."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Writes:
    """Statistics about the extra transactions, read from the binary log."""

    count: int
    seconds_after_failover: float
    """The time from the start of the failover to the last extra transaction; negative if that was earlier."""
    share_a_connection: bool | None = False
    """None if the connection of any transaction could not be read."""
    commit_groups: int | None = None
    """The number of group commits. MariaDB logs these, but no connection for row-based transactions."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DeleteFacts:
    is_automatic: bool
    accepts_loss: bool = False

    server: Identity
    master_executed: TransactionSet
    extra: TransactionSet
    """Transactions that the server has executed or received, and that the master lacks."""
    reused: TransactionSet | None = None
    """Additional transactions of the server whose GTIDs the master may have reused."""
    may_hide_extra: bool = False
    """Whether the master may have reused GTIDs other than those in ``reused``."""
    saved: TransactionSet | None = None
    save_error: str = ""
    recorded: Identity | None = None
    """The identity of the server that was last seen at this address in the cluster."""

    writes: Writes | None = None
    max_waiting: int = 0
    """The maximum number of waiting commits, which is the old master's connection limit."""
    blocked: TransactionSet | None = None
    """The transactions that the old master wrote while every commit needed a replica's acknowledgement."""
    why_not_blocked: str = ""
    seen_waiting: TransactionSet | None = None
    """Transactions that were still waiting for an acknowledgement when the old master was fenced."""
    promotions: tuple[Promotion, ...] | None = None
    """Every promotion from the failover up to the current master."""

    unpolled_replicas: tuple[str, ...] | None = None
    """The replicas outside the cluster that the server's last poll lists."""

    local_tables: tuple[str, ...] | None = None
    """Tables that the server has and the donor lacks."""
    saved_tables: frozenset[str] = frozenset()
    """Tables that the saved transactions created, so that the file has all their rows."""
    is_empty: bool = False
    """Whether the server certainly has no user schema."""
    emptied_tables: tuple[str, ...] = ()
    """Tables that have rows on the server, and that an earlier CLONE may have left empty on the donor."""
    has_binlog_filter: bool = False
    copy_problems: tuple[str, ...] | None = None

    pauses: tuple[str, ...] | None = None
    running_rebuilds: int = 0
    max_rebuilds: int = 1


@dataclass(frozen=True, slots=True)
class DeleteDecision:
    """The conditions that do not hold, each with its reason."""

    refused: Mapping[Condition, str] = field(default_factory=dict)
    stated: Mapping[Condition, str] = field(default_factory=dict)
    """Failed conditions that do not stop a requested rebuild, but must be reported to the operator."""

    @property
    def is_allowed(self) -> bool:
        return not self.refused

    @property
    def reason(self) -> str:
        return "; ".join(self.refused.values())


def delete_gate(facts: DeleteFacts) -> DeleteDecision:
    """Return the failed conditions, split into those that forbid the deletion and those only reported."""
    failed = {condition: reason for condition, check in _CHECKS.items() if (reason := check(facts))}
    if facts.is_automatic:
        return DeleteDecision(refused=failed)
    failed.pop(Condition.NOT_PAUSED, None)
    if facts.emptied_tables:  # --accept-loss accepts an incomplete copy, but not the loss of the last one
        return DeleteDecision({Condition.NO_LOCAL_DATA: failed.pop(Condition.NO_LOCAL_DATA)}, failed)
    if facts.accepts_loss:
        return DeleteDecision(stated=failed)
    refused = unsaved_data(facts)
    if Condition.COMPLETE_COPY in failed:
        refused[Condition.COMPLETE_COPY] = failed[Condition.COMPLETE_COPY]
    return DeleteDecision(refused, {key: why for key, why in failed.items() if key not in refused})


def unsaved_data(facts: DeleteFacts) -> dict[Condition, str]:
    """Return the failed conditions which mean that the deletion may remove data that is kept nowhere else."""
    if facts.is_empty:
        return {}
    if facts.local_tables:
        unsaved = tuple(name for name in facts.local_tables if name not in facts.saved_tables)
        facts = replace(facts, local_tables=unsaved)
    conditions = (Condition.SAVED, Condition.NO_LOCAL_DATA)
    return {condition: reason for condition in conditions if (reason := _CHECKS[condition](facts))}


def why_not_repeat(facts: DeleteFacts, approved: str) -> str:
    """Return why a copy may not be repeated on the server that is at the target's address now, or "".

    ``approved`` is the `approval` of the first attempt. Data that it did not cover has not been saved.
    """
    name, _, extra = approved.rpartition(" ")
    is_same = name == facts.server.name
    covered = parse_gtids(extra if is_same else "", mariadb=isinstance(facts.extra, MariadbGtidSet))
    if approved and (new := facts.extra - covered):  # the journal of an earlier release has no approval
        return (
            f"it has gained transactions that the master lacks since the rebuild began: {format_gtids(new)}"
        )
    if not is_same and facts.local_tables != ():
        return "another server has taken its address, and may have tables that the donor lacks"
    return ""


def approval(facts: DeleteFacts) -> str:
    """Describe, for the journal, the server and the extra transactions that have passed the gate."""
    return f"{facts.server.name} {facts.extra.single_line()}"


def _check_saved(facts: DeleteFacts) -> str:
    if _subtract(facts.extra | facts.reused if facts.reused else facts.extra, facts.saved):
        return f"its extra transactions are not saved ({facts.save_error or 'they have changed'})"
    if facts.may_hide_extra:
        return "some extra transactions may not be saved, because the master may have reused their GTIDs"
    return ""


def _check_recorded_server(facts: DeleteFacts) -> str:
    server, recorded = facts.server, facts.recorded
    if recorded is None:
        return "there is no record of which cluster member was at this address"
    if server.name != recorded.name:
        return f"it is not the recorded server: it is {server.name}, but {recorded.name} was recorded"
    # A crash may remove transactions that no replica received, so compare only those that the master has.
    if forgotten := (recorded.executed & facts.master_executed) - server.executed:
        return f"it no longer has {format_gtids(forgotten)}, as after a power loss or a restore"
    if recorded.executed and not server.executed & facts.master_executed:
        return "it has no transaction in common with the master"
    return ""


def _check_unacknowledged(facts: DeleteFacts) -> str:
    doubt = _why_possibly_acknowledged(facts) if facts.extra else ""
    if facts.reused:
        doubt = f"the master may have reused the GTIDs {format_gtids(facts.reused)}"
    return f"its extra transactions may have been acknowledged ({doubt})" if doubt else ""


def _why_possibly_acknowledged(facts: DeleteFacts) -> str:
    writes = facts.writes
    if facts.blocked is None:
        return facts.why_not_blocked or "they are not known to come from a failed master"
    if later := facts.extra - facts.blocked:
        return f"{format_gtids(later)} may have been written after the failover"
    if writes is None:
        return "it is unknown when they were written"
    if writes.seconds_after_failover > _TOLERANCE_SECONDS and _subtract(facts.extra, facts.seen_waiting):
        return f"the last one was written {writes.seconds_after_failover:.0f} s after the failover began"
    return _why_not_all_waiting(writes, facts)


def _why_not_all_waiting(writes: Writes, facts: DeleteFacts) -> str:
    if writes.count > facts.max_waiting:
        return f"there are {writes.count}, but at most {facts.max_waiting} could have been waiting"
    if writes.share_a_connection is None and writes.commit_groups is not None:
        limit = MAX_WAITING_GROUPS + (facts.seen_waiting.count if facts.seen_waiting else 0)
        if writes.commit_groups <= limit:
            return ""
        return f"they form {writes.commit_groups} group commits, but at most {limit} could have been waiting"
    return _CONNECTION_DOUBTS[writes.share_a_connection]


def _check_safe_promotions(facts: DeleteFacts) -> str:
    if not facts.extra:
        return ""
    if facts.promotions is None:
        return "it is unknown how the current master was promoted, so it may lack acknowledged transactions"
    return next(filter(None, map(_why_promotion_unsafe, facts.promotions)), "")


def _why_promotion_unsafe(promotion: Promotion) -> str:
    if promotion.is_forced:
        return f"{promotion.title} was forced"
    if not promotion.is_lossless:
        return f"{promotion.title} was not lossless"
    if promotion.may_have_lost_relay_log:
        return f"a replica may have lost its relay log before {promotion.title}"
    if promotion.was_undone:
        return f"the master has lost transactions that {promotion.title} had preserved"
    return ""


def _check_no_replicas(facts: DeleteFacts) -> str:
    if facts.unpolled_replicas is None:
        return "it is unknown whether it has replicas"
    if not facts.unpolled_replicas:
        return ""
    return (
        f"it is the source of {name_list(facts.unpolled_replicas)}, which orchestray does not poll, and "
        "which could silently skip transactions later: stop replication there, and reload that server from "
        "the master; if it is only a binary log reader, disconnect it"
    )


def _check_no_local_data(facts: DeleteFacts) -> str:
    if facts.emptied_tables:
        return (
            f"it may have the only copy of tables that are empty on the donor "
            f"({name_list(facts.emptied_tables)}): reload them on the master, or truncate them on this "
            "server with sql_log_bin = 0"
        )
    if facts.has_binlog_filter:
        return HAS_BINLOG_FILTER
    if facts.local_tables is None:
        return "its tables could not be compared with the donor's"
    if not facts.local_tables:
        return ""
    names = ", ".join(facts.local_tables[:_MAX_LISTED])
    return f"it has {pluralize(len(facts.local_tables), 'table')} that the donor lacks ({names})"


def _check_complete_copy(facts: DeleteFacts) -> str:
    if facts.copy_problems is None:
        return "it is unknown whether the copy would be complete"
    return "; ".join(facts.copy_problems)


def _check_not_paused(facts: DeleteFacts) -> str:
    if facts.pauses is None:
        return "it is unknown whether a downtime or recovery switch applies"
    if facts.pauses:
        return "; ".join(facts.pauses)
    if facts.running_rebuilds >= facts.max_rebuilds:
        limit = f"RebuildConcurrencyMax ({facts.max_rebuilds}) is reached"
        return f"waiting for another rebuild: {limit} (list them with {Command('operations')})"
    return ""


def _subtract(transactions: TransactionSet, known: TransactionSet | None) -> TransactionSet:
    return transactions if known is None else transactions - known


_CHECKS: Mapping[Condition, Callable[[DeleteFacts], str]] = {
    Condition.SAVED: _check_saved,
    Condition.RECORDED_SERVER: _check_recorded_server,
    Condition.UNACKNOWLEDGED: _check_unacknowledged,
    Condition.SAFE_PROMOTIONS: _check_safe_promotions,
    Condition.NO_REPLICAS: _check_no_replicas,
    Condition.NO_LOCAL_DATA: _check_no_local_data,
    Condition.COMPLETE_COPY: _check_complete_copy,
    Condition.NOT_PAUSED: _check_not_paused,
}
