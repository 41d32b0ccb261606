"""Plans GTID operations on one server: switching auto-positioning, skipping, and fixing errant GTIDs."""

from __future__ import annotations

from services.model.advice import Command, Prose
from services.model.gtid import GtidSet, GtidSyntaxError
from services.model.instance import Instance, ThreadState
from services.model.rejoin_state import transactions_missing_on_successor, why_not_comparable
from services.model.tags import SKIPPED_TRANSACTION
from services.planning.control_replication import running_threads, why_not_replica
from services.planning.control_subject import Subject, step
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import Threads

_MAX_INJECTED = 10_000
_Steps = tuple[Step, ...]


def why_not_enable(subject: Subject) -> str:
    instance, source = subject.instance, subject.source
    reason = why_not_replica(subject)
    if reason:
        return reason
    if instance.uses_gtid:
        return f"{instance.key} already uses GTID"
    if source is None:
        return f"its source {instance.master_key} has not been discovered"
    if instance.is_mariadb != source.is_mariadb:
        return f"its source {source.key} uses an incompatible GTID format (MySQL versus MariaDB)"
    return "" if instance.is_mariadb else _why_no_auto_position(instance, source)


def _why_no_auto_position(instance: Instance, source: Instance) -> str:
    for server in (instance, source):
        if server.gtid_mode != "ON":
            return f"gtid_mode is {server.gtid_mode or 'OFF'} on {server.key}, but must be ON"
    lacking = GtidSet.parse(source.gtid_purged) - GtidSet.parse(instance.executed_gtid_set)
    return f"{source.key} has purged transactions that the replica needs: {lacking}" if lacking else ""


def enable(subject: Subject) -> _Steps:
    instance = subject.instance
    what = f"replicate from {instance.master_key} by GTID"
    threads = running_threads(instance)
    return (step(instance, StepKind.USE_GTID, what, source=instance.master_key, threads=threads),)


def why_not_disable(subject: Subject) -> str:
    reason = why_not_replica(subject)
    if reason or subject.instance.uses_gtid:
        return reason
    return f"{subject.instance.key} is not using GTID"


def disable(subject: Subject) -> _Steps:
    instance = subject.instance
    what = f"replicate from {instance.master_key} by file and position, starting at the executed position"
    threads = running_threads(instance)
    return (step(instance, StepKind.USE_POSITION, what, source=instance.master_key, threads=threads),)


def why_not_skip(subject: Subject) -> str:
    instance = subject.instance
    reason = why_not_replica(subject)
    if reason:
        return reason
    if instance.applier_state is ThreadState.RUNNING:
        return "SQL thread is running"
    return "" if instance.last_sql_errno or instance.last_sql_error else "no SQL error to skip"


def skip(subject: Subject) -> _Steps:
    instance = subject.instance
    what = f"skip only the failed transaction: {instance.last_sql_error}"
    return (
        step(instance, StepKind.SKIP_TRANSACTION, what),
        step(instance, StepKind.START_REPLICATION, "start replication"),
    )


def skip_notes(subject: Subject) -> tuple[str, ...]:
    replica = subject.instance
    tagged = (
        f"the data of {replica.key} may then differ from its master's, so it is tagged "
        f"{SKIPPED_TRANSACTION}: until it is rebuilt or untagged, it is no donor for a rebuild, and is "
        "promoted only if no other replica has all acknowledged writes"
    )
    peers = (peer for peer in subject.cluster if peer.master_key == replica.master_key)
    if any(peer.is_last_check_valid and peer.replication_running for peer in peers):
        return (tagged,)
    return tagged, "no other replica is replicating: until one has this transaction, a failover loses it"


def _errant_gtids(subject: Subject) -> str:
    """Return the errant GTIDs: for a deposed master, those the new master lacks. Raises GtidSyntaxError."""
    if subject.successor is None:
        return subject.instance.gtid_errant
    return str(transactions_missing_on_successor(subject.instance, subject.successor))


def _why_no_errant_gtids(subject: Subject) -> str:
    instance, successor = subject.instance, subject.successor
    if instance.is_mariadb:
        return "MariaDB tracks GTID positions rather than sets, so errant transactions cannot be isolated"
    if not instance.supports_oracle_gtid:
        return f"gtid requested for operation, but gtid is not supported by {instance.key}"
    reason = why_not_comparable(instance, successor) if successor is not None else ""
    try:
        if reason or _errant_gtids(subject):
            return reason
    except GtidSyntaxError as error:
        return str(error)
    if successor is None:
        return "it has no errant transactions"
    return Prose(f"{successor.key} already has all its transactions: run ", Command("rejoin", instance.key))


def errant_data_notes(subject: Subject) -> tuple[str, ...]:
    """Return a warning, for a deposed master, that the errant changes to its data are not reverted."""
    if subject.successor is None:
        return ()
    return (
        Prose(
            f"the changes made by these transactions remain on {subject.instance.key}: revert them "
            "there before ",
            Command("rejoin"),
            ", or clone the server",
        ),
    )


def _with_refusal_prefix(command: str, subject: Subject, reason: str) -> str:
    """Prefix a refusal with the fixed wording that scripts match on."""
    return f"{command} will not operate on {subject.instance.key}: {reason}" if reason else ""


def why_not_reset(subject: Subject) -> str:
    return _with_refusal_prefix("gtid-errant-reset-master", subject, _why_not_reset(subject))


def _why_not_reset(subject: Subject) -> str:
    """Return why the binary logs cannot be reset: a replica needs them, or a write could interfere."""
    instance = subject.instance
    reason = _why_no_errant_gtids(subject)
    if reason:
        return reason
    replicas = sorted(
        {*instance.replicas, *(server.key for server in subject.cluster if server.master_key == instance.key)}
    )
    if replicas:
        return f"its binary logs would be deleted, but it has replicas: {', '.join(map(str, replicas))}"
    if not instance.read_only:
        return "it is writable, so a write could arrive during the binary log reset: set it read-only first"
    if instance.has_several_sources:
        return "it is a multi-source replica, so another channel could apply transactions during the reset"
    return ""


def reset(subject: Subject) -> _Steps:
    instance = subject.instance
    errant, threads = _errant_gtids(subject), running_threads(instance)
    what = f"reset the binary logs, and remove these GTIDs from the executed set: {errant}"
    steps = [step(instance, StepKind.FORGET_ERRANT, what, gtid_set=errant, threads=threads)]
    if instance.is_replica:
        stop = step(instance, StepKind.STOP_REPLICATION, "stop replication", threads=threads)
        steps.insert(0, stop)
    if threads is not Threads.DEFAULT:
        steps.append(step(instance, StepKind.START_REPLICATION, "start replication"))
    return tuple(steps)


def _writable_master(subject: Subject) -> Instance | None:
    candidates = subject.cluster if subject.successor is None else (subject.successor,)
    return next(
        (
            peer
            for peer in sorted(candidates, key=lambda peer: (peer.replication_depth, peer.key))
            if peer.is_last_check_valid and not peer.read_only and (peer.is_co_master or not peer.is_replica)
        ),
        None,
    )


def why_not_inject(subject: Subject) -> str:
    return _with_refusal_prefix("gtid-errant-inject-empty", subject, _why_not_inject(subject))


def _why_not_inject(subject: Subject) -> str:
    reason = _why_no_errant_gtids(subject)
    if reason:
        return reason
    number = GtidSet.parse(_errant_gtids(subject)).count
    if number > _MAX_INJECTED:
        return (
            f"it has {number} errant transactions, but at most {_MAX_INJECTED} can be injected: "
            "use gtid-errant-reset-master or rebuild the server, which is faster"
        )
    master = _writable_master(subject)
    if master is None:
        return "its cluster has no writable master"
    return "" if master.supports_oracle_gtid else f"gtid_mode is OFF on the master {master.key}"


def inject(subject: Subject) -> _Steps:
    master, errant = _writable_master(subject), _errant_gtids(subject)
    assert master is not None
    number = GtidSet.parse(errant).count
    what = f"commit {number} empty transactions in place of {errant}"
    return (step(master, StepKind.INJECT_EMPTY, what, gtid_set=errant),)
