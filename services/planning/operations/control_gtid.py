"""Plans that concern single transactions of one server, or how it finds its place in its source."""

from __future__ import annotations

from services.model.gtid import GtidSet, GtidSyntaxError
from services.model.instance import Instance, ThreadState
from services.model.rejoin_state import own_transactions, why_not_comparable
from services.planning.operations.control_replication import running_threads, why_not_replica
from services.planning.operations.control_subject import Subject, step
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import Threads

__all__ = [
    "disable",
    "enable",
    "inject",
    "note_on_data",
    "reset",
    "skip",
    "why_not_disable",
    "why_not_enable",
    "why_not_inject",
    "why_not_reset",
    "why_not_skip",
]

_INJECTED_AT_MOST = 10_000
_Steps = tuple[Step, ...]


def _uses_gtid(instance: Instance) -> bool:
    return instance.using_oracle_gtid or instance.using_mariadb_gtid


def why_not_enable(subject: Subject) -> str:
    instance, source = subject.instance, subject.source
    reason = why_not_replica(subject)
    if reason:
        return reason
    if _uses_gtid(instance):
        return f"{instance.key} already uses GTID"
    if source is None:
        return f"its source {instance.master_key} is not known"
    if instance.is_mariadb != source.is_mariadb:
        return f"its source {source.key} has GTIDs of another kind"
    return "" if instance.is_mariadb else _why_no_auto_position(instance, source)


def _why_no_auto_position(instance: Instance, source: Instance) -> str:
    for one in (instance, source):
        if one.gtid_mode != "ON":
            return f"gtid_mode is {one.gtid_mode or 'OFF'} on {one.key}: it has to be ON"
    lacking = GtidSet.parse(source.gtid_purged) - GtidSet.parse(instance.executed_gtid_set)
    return f"{source.key} has purged transactions that it does not have: {lacking}" if lacking else ""


def enable(subject: Subject) -> _Steps:
    instance = subject.instance
    what = f"replicate from {instance.master_key} by GTID"
    threads = running_threads(instance)
    return (step(instance, StepKind.USE_GTID, what, source=instance.master_key, threads=threads),)


def why_not_disable(subject: Subject) -> str:
    reason = why_not_replica(subject)
    if reason or _uses_gtid(subject.instance):
        return reason
    return f"{subject.instance.key} is not using GTID"


def disable(subject: Subject) -> _Steps:
    instance = subject.instance
    what = f"replicate from {instance.master_key} by file and position, from where it has executed"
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
    what = f"skip the transaction that failed, and only that one: {instance.last_sql_error}"
    return (
        step(instance, StepKind.SKIP_TRANSACTION, what),
        step(instance, StepKind.START_REPLICATION, "start replication"),
    )


def _errant(subject: Subject) -> str:
    """Of a deposed master: all that its successor has not. Raises GtidSyntaxError."""
    if subject.successor is None:
        return subject.instance.gtid_errant
    return str(own_transactions(subject.instance, subject.successor))


def _why_nothing_errant(subject: Subject) -> str:
    instance, successor = subject.instance, subject.successor
    if instance.is_mariadb:
        return "MariaDB has positions, not sets: no transaction can be told from the others"
    if not instance.supports_oracle_gtid:
        return f"gtid requested for operation, but gtid is not supported by {instance.key}"
    reason = why_not_comparable(instance, successor) if successor is not None else ""
    try:
        if reason or _errant(subject):
            return reason
    except GtidSyntaxError as error:
        return str(error)
    if successor is None:
        return "it has no errant transactions"
    return f"it has no transaction that {successor.key} lacks: `orchestray -c rejoin -i {instance.key}`"


def note_on_data(subject: Subject) -> tuple[str, ...]:
    """Of a deposed master, which is to replicate next."""
    if subject.successor is None:
        return ()
    return (
        f"what these transactions changed stays in the data of {subject.instance.key}: undo it there before "
        "`orchestray -c rejoin`, or clone the server",
    )


def _will_not_operate(command: str, subject: Subject, reason: str) -> str:
    """Scripts compare the words before the reason."""
    return f"{command} will not operate on {subject.instance.key}: {reason}" if reason else ""


def why_not_reset(subject: Subject) -> str:
    return _will_not_operate("gtid-errant-reset-master", subject, _why_not_reset(subject))


def _why_not_reset(subject: Subject) -> str:
    """Its binary logs are wiped: nobody may need them, and nothing else may execute meanwhile."""
    instance = subject.instance
    reason = _why_nothing_errant(subject)
    if reason:
        return reason
    replicas = sorted(
        {*instance.replicas, *(one.key for one in subject.cluster if one.master_key == instance.key)}
    )
    if replicas:
        return f"its binary logs would be wiped, and {', '.join(map(str, replicas))} replicate from it"
    if not instance.read_only:
        return "it takes writes, which could come while its binary logs are wiped: make it read-only first"
    if instance.has_several_sources:
        return "it has several sources, and what the others send could be executed meanwhile"
    return ""


def reset(subject: Subject) -> _Steps:
    instance = subject.instance
    errant, threads = _errant(subject), running_threads(instance)
    what = f"reset the binary logs, and remove from the executed GTID set: {errant}"
    steps = [step(instance, StepKind.FORGET_ERRANT, what, gtid_set=errant, threads=threads)]
    if instance.is_replica:
        stop = step(instance, StepKind.STOP_REPLICATION, "stop replication", threads=threads)
        steps.insert(0, stop)
    if threads is not Threads.DEFAULT:
        steps.append(step(instance, StepKind.START_REPLICATION, "start replication"))
    return tuple(steps)


def _writable_master(subject: Subject) -> Instance | None:
    """The cluster's; of two co-masters the one that takes writes."""
    candidates = subject.cluster if subject.successor is None else (subject.successor,)
    return next(
        (
            one
            for one in sorted(candidates, key=lambda one: (one.replication_depth, one.key))
            if one.is_last_check_valid and not one.read_only and (one.is_co_master or not one.is_replica)
        ),
        None,
    )


def why_not_inject(subject: Subject) -> str:
    return _will_not_operate("gtid-errant-inject-empty", subject, _why_not_inject(subject))


def _why_not_inject(subject: Subject) -> str:
    reason = _why_nothing_errant(subject)
    if reason:
        return reason
    number = GtidSet.parse(_errant(subject)).count
    if number > _INJECTED_AT_MOST:
        return (
            f"it has {number} errant transactions, and at most {_INJECTED_AT_MOST} are injected: "
            "gtid-errant-reset-master, or a new copy of the data, takes less time"
        )
    master = _writable_master(subject)
    if master is None:
        return "its cluster has no master that takes writes"
    return "" if master.supports_oracle_gtid else f"gtid_mode is OFF on the master {master.key}"


def inject(subject: Subject) -> _Steps:
    master, errant = _writable_master(subject), _errant(subject)
    assert master is not None
    number = GtidSet.parse(errant).count
    what = f"commit {number} empty transactions in place of {errant}"
    return (step(master, StepKind.INJECT_EMPTY, what, gtid_set=errant),)
