"""Compares a deposed master with its successor, and advises how it can rejoin the cluster."""

from __future__ import annotations

from services.model.abilities import Feature
from services.model.advice import NO_ADVICE, Advice, Command, Prose, joined
from services.model.binlog_gap import why_behind_gap, without_unlogged_history
from services.model.channel import ThreadState, is_relay_log_error
from services.model.gtid import GtidSet, GtidSyntaxError
from services.model.gtid_text import format_gtids, parse_gtids
from services.model.instance import Instance
from services.model.keys import NO_KEY
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.plurals import pluralize
from services.model.records.cluster_record import MemberState, Role
from services.model.tags import INCOMPLETE_COPY
from services.model.transactions import TransactionSet

_CANNOT_READ_BINLOG = frozenset({1236, 13114})


def why_not_comparable(deposed: Instance, master: Instance) -> str:
    """Return why the transactions of two servers cannot be compared, or "" if they can."""
    if deposed.is_mariadb != master.is_mariadb:
        return f"{deposed.key} and {master.key} use different GTID formats"
    without = [server for server in (deposed, master) if not server.is_mariadb and server.gtid_mode != "ON"]
    if without:
        return f"{without[0].key} does not use GTID, so extra transactions on {deposed.key} are unknown"
    return ""


def executed_or_retrieved(server: Instance) -> TransactionSet:
    executed = parse_gtids(server.executed, mariadb=server.is_mariadb)
    return executed | parse_gtids(server.retrieved_gtid_set or server.gtid_io_pos, mariadb=server.is_mariadb)


def transactions_missing_on_successor(deposed: Instance, master: Instance) -> TransactionSet:
    """Return the deposed master's transactions that its successor lacks. Raises GtidSyntaxError."""
    theirs = parse_gtids(master.executed, mariadb=master.is_mariadb)
    held = executed_or_retrieved(deposed)
    missing = without_unlogged_history(missing_on_successor(held, deposed.server_id, theirs), held, master)
    return missing | (held & reused_gtids(deposed, master))


def missing_on_successor(held: TransactionSet, server_id: int, theirs: TransactionSet) -> TransactionSet:
    """Subtract a successor's transactions, including those that its MariaDB GTID state only implies."""
    if isinstance(held, MariadbGtidSet) and isinstance(theirs, MariadbGtidSet):
        theirs = theirs.with_history_before(server_id, held)
    return held - theirs


def reused_gtids(server: Instance, master: Instance) -> TransactionSet:
    """Return the GTIDs recorded as identifying different transactions on the server and on the master."""
    member = master.cluster_record.member(server.key)
    text = member.orphaned_gtids if member is not None and member.are_gtids_reused else ""
    return parse_gtids(text, mariadb=master.is_mariadb)


def errant_or_extra_gtids(server: Instance, master: Instance | None) -> str:
    """Return a server's errant transactions. If a failover left it behind, compare it with ``master``."""
    if master is None or why_not_comparable(server, master):
        return server.gtid_errant
    if master.cluster_name == server.cluster_name:
        return _own_writes_of_mariadb_replica(server, master) if server.is_mariadb else server.gtid_errant
    try:
        ours, theirs = (parse_gtids(host.executed, mariadb=host.is_mariadb) for host in (server, master))
    except GtidSyntaxError:
        return server.gtid_errant
    return str(ours - theirs)


def _own_writes_of_mariadb_replica(replica: Instance, master: Instance) -> str:
    """Return what the replica wrote and its master lacks. Others' GTIDs may only be newer than its poll."""
    is_ordinary = replica.is_replica and not (replica.is_co_master or replica.in_group)
    if not is_ordinary or not master.seen_at or f"-{replica.server_id}-" not in replica.gtid_binlog_state:
        return ""
    try:
        extra = MariadbGtidSet.parse(str(transactions_missing_on_successor(replica, master)))
    except GtidSyntaxError:
        return ""
    return str(extra - extra.without([replica.server_id]))


def needs_purged_logs(server: Instance, source: Instance) -> bool:
    """Return whether ``source`` has purged, or never logged, transactions that the server lacks."""
    if why_not_comparable(server, source):
        return False
    if why_behind_gap(server, source):
        return True
    texts = (source.gtid_purged or source.gtid_binlog_start, server.executed, server.retrieved_gtid_set)
    try:
        purged, executed, retrieved = (parse_gtids(text, mariadb=server.is_mariadb) for text in texts)
    except GtidSyntaxError:
        return False
    if isinstance(purged, MariadbGtidSet):  # a replica may know only the last GTID of each domain
        executed = MariadbGtidSet.reached(server.executed, purged | MariadbGtidSet.parse(source.executed))
    return bool(purged - executed - retrieved)


def unsent_transactions(replica: Instance, master: Instance) -> GtidSet:
    """Return the GTIDs that a MySQL replica lacks, and that the master has in no binary log.

    Loading a dump adds such GTIDs, and running replicas notice only when they reconnect. The master's own
    GTIDs are left out, because a running replica may have received them since its poll.
    """
    if replica.key == master.key or not master.foreign_purged or not replica.using_oracle_gtid:
        return GtidSet.EMPTY
    try:
        held = GtidSet.parse(replica.executed_gtid_set) | GtidSet.parse(replica.retrieved_gtid_set)
        return GtidSet.parse(master.foreign_purged) - held
    except GtidSyntaxError:
        return GtidSet.EMPTY


def is_refused_by_source(replica: Instance) -> bool:
    return replica.last_io_errno in _CANNOT_READ_BINLOG and replica.is_last_check_valid


def has_unreadable_relay_log(replica: Instance) -> bool:
    """Return whether the SQL thread has stopped at a damaged relay log that GTIDs allow to fetch again."""
    is_stopped = replica.applier_state is ThreadState.STOPPED
    is_damaged = is_stopped and is_relay_log_error(replica.last_sql_errno or 0, replica.last_sql_error)
    return is_damaged and replica.uses_gtid


def purged_logs_advice(replica: Instance, source: Instance | None) -> Advice:
    """Describe a replica that has stopped because its source purged binary logs; "" for any other server."""
    if not is_refused_by_source(replica) or source is None or not needs_purged_logs(replica, source):
        return NO_ADVICE
    return Advice(f"{replica.key} {describe_needed_logs(replica, source)}", rebuild_advice(replica))


def describe_needed_logs(server: Instance, source: Instance) -> str:
    """Say which logs a server lacks if `needs_purged_logs` holds, in a phrase that follows its name."""
    gap = why_behind_gap(server, source).removeprefix(f"{server.key} ")
    return gap or f"needs binary logs that {source.key} has purged"


def rebuild_command(server: Instance, donor: Instance | None = None) -> Command:
    options = "--confirm --accept-loss" if server.needs_accept_loss else "--confirm"
    return Command("rebuild", server.key, options, NO_KEY if donor is None else donor.key)


def rebuild_advice(server: Instance, donor: Instance | None = None) -> str:
    advice = Prose("replace its data with ", rebuild_command(server, donor))
    if server.needs_accept_loss:
        return Prose(advice, " (CLONE leaves non-InnoDB tables empty: reload them, or convert them first)")
    return advice


def unfinished_rebuild_advice(server: Instance) -> Advice:
    return Advice(
        f"the rebuild of {server.key} is not complete",
        "see ",
        Command("operations"),
        "; if it failed, ",
        rebuild_advice(server),
    )


def copy_completion_commands(server: Instance) -> str:
    """Return the commands that declare a copy complete. A failed rebuild leaves a tag and a downtime."""
    commands = (
        (server.has_incomplete_copy, Command("untag", server.key, f"--tag {INCOMPLETE_COPY}")),
        (server.is_being_rebuilt, Command("end-downtime", server.key)),
    )
    return joined((Prose(command) for is_needed, command in commands if is_needed), " and ")


def why_gtid_state_incomplete(had: TransactionSet, ours: TransactionSet, theirs: TransactionSet) -> str:
    """Return why a server would execute transactions twice, or "" if it would not.

    A reset, or a crash without ``sync_binlog``, can remove executed transactions from its GTID state. ``had``
    is its set when last polled as a master, ``ours`` its current set, and ``theirs`` the successor's set.
    """
    lacking = (had & theirs) - _with_implied(ours, theirs)
    if lacking:
        return f"its GTID state is missing the previously executed transactions {format_gtids(lacking)}"
    return "" if ours or not (had or theirs) else "its executed GTID set is empty"


def _with_implied(held: TransactionSet, history: TransactionSet) -> TransactionSet:
    """Add what a MariaDB position implies. A copy without binary logs knows only each domain's last GTID."""
    return MariadbGtidSet.reached(str(held), history) if isinstance(history, MariadbGtidSet) else held


def rejoin_advice(deposed: Instance, master: Instance, mismatch: str = "", first: str = "") -> Advice:
    """Explain to an operator whether the deposed master can replicate from its successor, and what to do.

    ``mismatch`` is a difference in version or settings, which rules out both a rejoin and a rebuild.
    ``first`` is a clause about what must precede a rebuild.
    """
    key, new, rebuild = deposed.key, master.key, rebuild_advice(deposed) + first
    if deposed.is_being_rebuilt:
        return unfinished_rebuild_advice(deposed).also(first)
    if mismatch:
        return Advice(
            f"{key} cannot replicate from {new}, because {mismatch}", f"upgrade or reconfigure {key} first"
        )
    why = why_not_comparable(deposed, master)
    try:
        own = None if why else transactions_missing_on_successor(deposed, master)
    except GtidSyntaxError as error:
        own, why = None, f"the transactions of {key} and {new} cannot be compared: {error}"
    if own is None:
        return Advice(why, f"compare their data, or clone {key} from {new}")
    if not own and (why := _why_rebuild_needed(deposed, master)):
        return Advice(f"{key} {why}", rebuild)
    if not own:
        advice = Prose(Command("rejoin", key), f" makes it a replica of {new}")
        if is_restored_master(deposed, master):  # rejoin refuses a copy that lacks what the server once had
            advice = Prose(
                "its data was replaced; if that copy is complete and was taken after the failover, ",
                advice,
                "; otherwise ",
                rebuild,
            )
        return Advice(f"{key} has no transaction that {new} lacks", advice)
    choices = _extra_transactions_advice(deposed, master, rebuild)
    return Advice(
        f"{key} has {pluralize(own.count, 'transaction')} that {new} lacks: {format_gtids(own)}", choices
    )


def _why_rebuild_needed(deposed: Instance, master: Instance) -> str:
    """Explain why a server without extra transactions cannot simply replicate. It is empty if it can."""
    if needs_purged_logs(deposed, master):
        return describe_needed_logs(deposed, master)
    if master.executed and not deposed.executed:
        return "has no transactions, so it may have been reinstalled"
    is_restored = _lacks_own_transactions(deposed, master)
    lost = "no longer has transactions that it wrote, as after a power loss or a restore, and would skip them"
    return lost if is_restored else ""


def written_with_id_of(server: Instance, master: Instance) -> TransactionSet:
    """Return the master's transactions that carry the server's server_id, which a replica never applies."""
    if master.is_mariadb:
        executed = MariadbGtidSet.parse(master.executed)
        return executed - executed.without([server.server_id])
    uuids = master.cluster_record.uuids_of(server.server_id)
    if server.server_uuid not in dict(master.cluster_record.writers):  # perhaps a master before discovery
        uuids.append(server.server_uuid)
    if not any(uuid and uuid in master.executed_gtid_set for uuid in uuids):
        return GtidSet.EMPTY
    return GtidSet.parse(master.executed_gtid_set).only(uuids)


def skipped_transactions(server: Instance, master: Instance) -> str:
    """Return the GTIDs that a server lacks and cannot replicate, as they carry its own server_id."""
    may_write = not server.read_only and (server.is_co_master or not server.is_replica)
    if may_write or server.server_id == master.server_id or why_not_comparable(server, master):
        return ""
    skipped: TransactionSet = GtidSet.EMPTY
    if not server.is_mariadb:
        if written := written_with_id_of(server, master):
            skipped = written - executed_or_retrieved(server)
    elif f"-{server.server_id}-" in server.gtid_binlog_state:
        # Its position passes over skipped events. A missing entry proves nothing, as a reset removes it.
        ours, theirs = (MariadbGtidSet.parse(host.gtid_binlog_state) for host in (server, master))
        own = ours - ours.without([server.server_id])
        skipped = (theirs - theirs.without([server.server_id])).in_domains_of(own) - own
    return format_gtids(skipped) if skipped else ""


def _lacks_own_transactions(server: Instance, master: Instance) -> bool:
    theirs = parse_gtids(master.executed, mariadb=master.is_mariadb)
    lacking = theirs - _with_implied(executed_or_retrieved(server), theirs)
    if isinstance(lacking, MariadbGtidSet):
        return lacking != lacking.without([server.server_id])
    return bool(skipped_transactions(server, master))


def is_restored_master(server: Instance, master: Instance) -> bool:
    """Return whether a former master has lost transactions, and has not replicated since."""
    member = master.cluster_record.member(server.key)
    return member is not None and member.role is Role.MASTER and member.state is MemberState.UNVERIFIED


def _extra_transactions_advice(deposed: Instance, master: Instance, rebuild: str) -> str:
    """List the choices. Changing GTID sets is offered only if the server could rejoin afterwards."""
    key, new = deposed.key, master.key
    needs_rebuild = reused_gtids(deposed, master) or _why_rebuild_needed(deposed, master)
    if master.external_channels:  # empty transactions would make the master skip the source's real ones
        return Prose(
            f"{new} fetches those of its external source while that source is reachable; if any remain, "
            "save those that you need, then ",
            rebuild,
        )
    advice = Prose("save any that you need, then ", rebuild)
    if deposed.is_replica or needs_rebuild or is_restored_master(deposed, master):
        return advice
    if all(feature is not Feature.REWIND for feature, _ in deposed.missing_feature_privileges):
        advice += Prose("; ", Command("rewind", key, "--dry-run"), " shows whether it can do without a copy")
    if deposed.is_mariadb:
        return advice
    # Changing only the GTID sets would leave rows that vanish when the server is promoted and replaced again.
    return Prose(
        advice,
        f"; or undo their changes on {key} by hand, and only then use gtid-errant-inject-empty or "
        "gtid-errant-reset-master, followed by rejoin",
    )
