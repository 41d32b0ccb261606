"""Plans single-server operations on replication, binary logs, GTIDs and ``read_only``."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from services.cluster_record.write_gate import WriteDecision, WriteReason, write_gate
from services.model.instance import Instance
from services.model.memory_tables import RECONCILE_MEMORY_TABLES
from services.model.topology.merging import has_lossless_settings
from services.planning import control_replication
from services.planning.control_subject import Subject, step
from services.planning.operations import control_gtid, control_logs, memory_tables, standby
from services.planning.plan import Plan, Refusal, Step, in_sequence
from services.planning.semi_sync.policy_situation import has_other_writer
from services.planning.semi_sync.waiting_commits import (
    RECONNECT_REPLICAS,
    is_reachable_while_waiting,
    reconnect_steps,
    replicas_to_reconnect,
)
from services.planning.step_kinds import StepKind
from services.planning.step_options import KillOptions, ReadOnlyOptions
from services.planning.writable_steps import writable_step


def _no_objection(_subject: Subject) -> str:
    return ""


def _no_notes(_subject: Subject) -> tuple[str, ...]:
    return ()


@dataclass(frozen=True, slots=True)
class Control:
    """The description, preconditions and steps of a single-server operation."""

    what: str
    why_not: Callable[[Subject], str]
    steps: Callable[[Subject], tuple[Step, ...]]
    checks: tuple[str, ...] = ()
    """The preconditions that are known to hold when ``why_not`` returns an empty string."""
    notes: Callable[[Subject], tuple[str, ...]] = _no_notes
    warning: Callable[[Subject], str] = _no_objection
    ends_waits: bool = False
    """Whether it is meant for a master whose waiting commits can keep its polls from succeeding."""


def plan_control(name: str, subject: Subject) -> Plan | Refusal:
    """Plan a single-server operation. ``name`` must be a key of CONTROLS."""
    control, instance = CONTROLS[name], subject.instance
    unblocks = control.ends_waits and (
        instance.may_be_waiting_for_ack or is_reachable_while_waiting(instance)
    )
    reason = ("" if unblocks else _why_unreachable(instance)) or control.why_not(subject)
    if reason:
        return Refusal.because(f"{instance.key}: {reason}")
    steps = in_sequence(control.steps(subject))
    checks = (f"{instance.key} is reachable", *control.checks)
    notes = control.notes(subject)
    return Plan(
        name=name,
        subject=instance.key,
        steps=steps,
        checks=checks,
        notes=notes,
        warning=control.warning(subject),
    )


def _why_unreachable(instance: Instance) -> str:
    if instance.is_last_check_valid:
        return ""
    words = instance.last_check_outcome.orchestrator_error_text
    return f"it is unreachable{f' ({words})' if words else ''}: {instance.last_check_error}"


def _why_not_reconnect(subject: Subject) -> str:
    master = subject.instance
    if master.key in subject.policy.deposed or has_other_writer(master, subject.cluster):
        return "it has been replaced or another server is writable, so its commits must not be released"
    if not master.semi_sync_master_enabled:
        return "source-side semi-sync is disabled, so no commit waits: use restart-replica on a replica"
    if not replicas_to_reconnect(master, subject.cluster):
        return (
            "no semi-sync replica can be reconnected: each is unreachable, stopped, in maintenance, refused "
            "by its source or without a stored login, as `orchestray show` explains"
        )
    return ""


def _reconnect_steps(subject: Subject) -> tuple[Step, ...]:
    replicas = replicas_to_reconnect(subject.instance, subject.cluster)
    return reconnect_steps(subject.instance, replicas, is_automatic=False)


def _read_only_steps(subject: Subject) -> tuple[Step, ...]:
    instance, all_accounts = subject.instance, subject.policy.use_super_read_only
    what = "set read-only, if possible for privileged accounts too" if all_accounts else "set read-only"
    steps = [step(instance, StepKind.SET_READ_ONLY, what, options=ReadOnlyOptions(all_accounts=all_accounts))]
    if instance.semi_sync_priority > 0 and instance.semi_sync_master_enabled:
        steps.append(control_replication.disable_source_step(instance))
    return tuple(steps)


def _why_fenced(subject: Subject) -> str:
    key = subject.instance.key
    if key not in subject.policy.deposed:
        return ""
    return (
        "it is a deposed master and would be set read-only again immediately; to reuse the server, "
        f"stop fencing it first: /api/end-deposal/{key.hostname}/{key.port}"
    )


def _ask_write_gate(subject: Subject) -> WriteDecision:
    return write_gate(WriteReason.REQUEST, subject.instance, subject.instance, subject.cluster, override=True)


def _writable_steps(subject: Subject) -> tuple[Step, ...]:
    return make_writable_steps(subject.instance, _ask_write_gate(subject))


def _promote_standby_steps(subject: Subject) -> tuple[Step, ...]:
    return (
        *standby.detach_steps(subject),
        *make_writable_steps(subject.instance, standby.ask_write_gate(subject)),
    )


def _gate_warning(subject: Subject) -> str:
    instance = subject.instance
    if not instance.read_only:
        return ""
    is_reset = instance.durability.is_protected and not has_lossless_settings(instance)
    lapse = f"{instance.key} commits without lossless semi-sync until DurabilityPolicy can restore it"
    return "; ".join(filter(None, (_ask_write_gate(subject).warning, lapse if is_reset else "")))


def make_writable_steps(instance: Instance, gate: WriteDecision) -> tuple[Step, ...]:
    steps = [writable_step(gate, "make writable")]
    if instance.semi_sync_priority > 0 and not instance.semi_sync_master_enabled:
        what = "enable source-side semi-sync"
        steps.insert(0, step(instance, StepKind.SEMI_SYNC_SOURCE_ON, what))
    return tuple(steps)


def _why_invalid_connection_id(subject: Subject) -> str:
    return "" if subject.number else f"{subject.argument!r} is not a connection id"


def _kill_query(subject: Subject) -> tuple[Step, ...]:
    what = f"kill the query of connection {subject.number}"
    return (step(subject.instance, StepKind.KILL_QUERY, what, options=KillOptions(subject.number or 0)),)


_why_not_replica, _replication = control_replication.why_not_replica, control_replication
_DETACH = Control(
    "Detach a replica by making its source host invalid", _replication.why_not_detach, _replication.detach
)
_REATTACH = Control(
    "Restore the source host of a detached replica", _replication.why_not_reattach, _replication.reattach
)

CONTROLS: Mapping[str, Control] = {
    "start-replica": Control("Start replication", _replication.why_not_start, _replication.start),
    "stop-replica": Control("Stop replication", _why_not_replica, _replication.stop),
    "restart-replica": Control("Restart replication", _replication.why_not_start, _replication.restart),
    "stop-replica-nice": Control(
        "Stop replication after applying the relay log", _why_not_replica, _replication.stop_after_relay_log
    ),
    "reset-replica": Control(
        "Reset the replication settings of an instance",
        _no_objection,
        _replication.reset,
        notes=_replication.reset_notes,
    ),
    "detach-replica": _DETACH,
    "detach-replica-master-host": _DETACH,
    "reattach-replica": _REATTACH,
    "reattach-replica-master-host": _REATTACH,
    "delay-replication": Control(
        "Set the delay of a replica", _replication.why_not_delay, _replication.delay
    ),
    "change-master-credentials": Control(
        "Reapply the replication credentials of a replica", _why_not_replica, _replication.change_credentials
    ),
    "enable-semi-sync-master": Control(
        "Enable source-side semi-sync", _no_objection, _replication.semi_sync_source_on
    ),
    "disable-semi-sync-master": Control(
        "Disable source-side semi-sync", _no_objection, _replication.semi_sync_source_off, ends_waits=True
    ),
    RECONNECT_REPLICAS: Control(
        "Reconnect the replicas for which the commits of a master wait",
        _why_not_reconnect,
        _reconnect_steps,
        ("a semi-sync replica is retrying its connection, or may have lost it unnoticed",),
        ends_waits=True,
    ),
    "enable-semi-sync-replica": Control(
        "Enable replica-side semi-sync", _no_objection, _replication.set_semi_sync_replica
    ),
    "disable-semi-sync-replica": Control(
        "Disable replica-side semi-sync", _no_objection, _replication.semi_sync_replica_off
    ),
    "enable-gtid": Control(
        "Switch a replica to GTID",
        control_gtid.why_not_enable,
        control_gtid.enable,
        ("its source has not purged any transaction that the replica needs",),
    ),
    "disable-gtid": Control(
        "Switch a replica to file and position", control_gtid.why_not_disable, control_gtid.disable
    ),
    "skip-query": Control(
        "Skip the transaction at which a replica stopped",
        control_gtid.why_not_skip,
        control_gtid.skip,
        ("its SQL thread stopped with an error",),
        notes=control_gtid.skip_notes,
    ),
    "gtid-errant-reset-master": Control(
        "Remove errant transactions from the executed GTID set, and delete the binary logs",
        control_gtid.why_not_reset,
        control_gtid.reset,
        ("it has errant transactions", "no server replicates from it", "it is read-only"),
        notes=control_gtid.errant_data_notes,
    ),
    "gtid-errant-inject-empty": Control(
        "Inject empty transactions on the master for the errant GTIDs of an instance",
        control_gtid.why_not_inject,
        control_gtid.inject,
        ("it has errant transactions", "its cluster has a writable master"),
        notes=control_gtid.errant_data_notes,
    ),
    RECONCILE_MEMORY_TABLES: Control(
        "Reconcile the errant transactions in which a restarted server emptied its MEMORY tables",
        memory_tables.why_not_reconcile,
        memory_tables.reconcile,
        ("its master is reachable",),
        warning=memory_tables.reconcile_warning,
    ),
    "flush-binary-logs": Control("Rotate the binary log", control_logs.why_no_binary_log, control_logs.flush),
    "purge-binary-logs": Control(
        "Purge the binary logs before a given file",
        control_logs.why_not_purge,
        control_logs.purge,
        notes=control_logs.purge_notes,
    ),
    "kill-query": Control("Kill the query of a connection", _why_invalid_connection_id, _kill_query),
    "set-read-only": Control("Set an instance read-only", _no_objection, _read_only_steps),
    "promote-standby": Control(
        "Detach a standby cluster from its external source, and make its master writable",
        lambda subject: _why_fenced(subject) or standby.why_not_promote(subject),
        _promote_standby_steps,
        warning=standby.warning,
    ),
    "set-writeable": Control(
        "Make an instance writable", _why_fenced, _writable_steps, warning=_gate_warning
    ),
}
"""The single-server operations, keyed by API name."""
