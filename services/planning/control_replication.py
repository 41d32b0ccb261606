"""Plans changes to a server's replication threads, source, delay and semi-sync settings."""

from __future__ import annotations

from services.model.holdings import has_unapplied_events
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.planning.compatibility import why_would_skip
from services.planning.control_subject import Subject, step
from services.planning.external_sources import detach_external_steps
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import DelayOptions, RelayLogOptions, SemiSyncOptions, Threads

_Steps = tuple[Step, ...]


def why_not_replica(subject: Subject) -> str:
    if subject.instance.external_channels:
        return "it is a master: use SQL statements to change its channel to the external source"
    return "" if subject.instance.is_replica else "it is not a replica"


def why_not_start(subject: Subject) -> str:
    source = subject.source
    return why_not_replica(subject) or (why_would_skip(subject.instance, source) if source else "")


def running_threads(instance: Instance) -> Threads:
    """Return the running threads, for a step to restart. A connecting IO thread counts as running."""
    stopped = (ThreadState.STOPPED, ThreadState.NO_THREAD)
    receives = instance.receiver_state not in stopped
    if instance.applier_state in stopped:
        return Threads.RECEIVER if receives else Threads.DEFAULT
    return Threads.BOTH if receives else Threads.APPLIER


def threads_to_keep(replica: Instance) -> Threads:
    """Return the threads to start after a move: the running ones, and an IO thread stopped by an error."""
    receives = replica.receiver_state is not ThreadState.STOPPED or bool(replica.last_io_errno)
    if replica.applier_state is ThreadState.STOPPED:
        return Threads.RECEIVER if receives else Threads.NONE
    return Threads.DEFAULT if receives else Threads.APPLIER


def start(subject: Subject) -> _Steps:
    """Plan START REPLICA. A replica with a semi-sync priority gets replica-side semi-sync only."""
    instance = subject.instance
    steps = [step(instance, StepKind.START_REPLICATION, "start replication")]
    is_source_down = subject.source is not None and subject.source.last_check_outcome.is_connection_failure
    if is_source_down and instance.applier_state is ThreadState.STOPPED and has_unapplied_events(instance):
        what = (
            "start replication to apply its relay log; its IO thread cannot connect while its source is down"
        )
        steps = [step(instance, StepKind.START_REPLICATION, what, threads=Threads.APPLIER)]
    if instance.semi_sync_priority > 0 and instance.semi_sync_available:
        on = instance.promotion_rule != "must_not"
        if on != instance.semi_sync_replica_enabled:
            steps.insert(0, _semi_sync_replica_step(instance, on=on))
        if instance.semi_sync_master_enabled:
            steps.insert(0, disable_source_step(instance))
    return tuple(steps)


def stop(subject: Subject) -> _Steps:
    return (step(subject.instance, StepKind.STOP_REPLICATION, "stop replication"),)


def restart(subject: Subject) -> _Steps:
    """Plan a restart. With MariaDB GTID, restart the threads in turn: stopping both loses the relay log."""
    instance = subject.instance
    if instance.using_mariadb_gtid and instance.replication_running:
        return (
            step(instance, StepKind.RESTART_RECEIVER, "restart the IO thread"),
            step(instance, StepKind.RESTART_APPLIER, "restart the SQL thread"),
        )
    return (*stop(subject), *start(subject))


def stop_after_relay_log(subject: Subject) -> _Steps:
    """Plan a stop after the relay log is applied. As in orchestrator, a delayed replica stops at once."""
    instance = subject.instance
    if instance.sql_delay_seconds:
        return stop(subject)
    return (_apply_relay_log_step(instance, applies_all=True), *stop(subject))


def _apply_relay_log_step(instance: Instance, *, applies_all: bool = False) -> Step:
    what = "stop the IO thread, and apply the relay log"
    threads = running_threads(instance)
    undo = "start the IO thread again" if threads.has_receiver else ""
    kind = StepKind.EXECUTE_RETRIEVED
    return step(
        instance, kind, what, options=RelayLogOptions(applies_all=applies_all), threads=threads, undo=undo
    )


def reset(subject: Subject) -> _Steps:
    instance = subject.instance
    forget = step(instance, StepKind.FORGET_SOURCE, "reset its replication settings and credentials")
    if not instance.is_replica:
        return tuple(detach_external_steps(instance, subject.cluster)) or (forget,)
    return (_apply_relay_log_step(instance), forget)


def reset_notes(subject: Subject) -> tuple[str, ...]:
    lost = "the replication account and TLS settings will be lost; use detach-replica to keep them"
    return (lost,) if subject.instance.is_replica else ()


def why_not_detach(subject: Subject) -> str:
    if subject.instance.is_replica and subject.instance.master_key.is_detached:
        return f"instance already detached: {subject.instance.key}"
    return why_not_replica(subject)


def detach(subject: Subject) -> _Steps:
    instance = subject.instance
    source = instance.master_key
    return (
        *_preserve_relay_log_steps(instance),
        step(instance, StepKind.DETACH, f"set its source to the invalid host //{source}", source=source),
    )


def why_not_reattach(subject: Subject) -> str:
    instance = subject.instance
    if instance.is_replica and not instance.master_key.is_detached:
        return f"instance does not seem to be detached: {instance.key}"
    return why_not_replica(subject)


def reattach(subject: Subject) -> _Steps:
    instance = subject.instance
    source = InstanceKey(instance.master_key.hostname.lstrip("/"), instance.master_key.port)
    what = f"replicate from {source} again"
    return (step(instance, StepKind.REATTACH, what, source=source, threads=Threads.BOTH),)


def _preserve_relay_log_steps(instance: Instance) -> _Steps:
    """Return a step that applies the relay log, unless MySQL keeps it (GTID with a running SQL thread)."""
    if instance.using_oracle_gtid and instance.applier_state is ThreadState.RUNNING:
        return ()
    return (_apply_relay_log_step(instance),)


def why_not_delay(subject: Subject) -> str:
    if subject.number is None:
        return f"{subject.argument!r} is not a number of seconds"
    return why_not_replica(subject)


def delay(subject: Subject) -> _Steps:
    instance, seconds = subject.instance, subject.number
    what = f"set a delay of {seconds} s" if seconds else "remove the delay"
    options, threads = DelayOptions(seconds or 0), running_threads(instance)
    return (step(instance, StepKind.SET_DELAY, what, options=options, threads=threads),)


def change_credentials(subject: Subject) -> _Steps:
    instance = subject.instance
    what = "set the configured replication credentials"
    return (step(instance, StepKind.SET_ACCOUNT, what, threads=running_threads(instance)),)


def semi_sync_source_on(subject: Subject) -> _Steps:
    what = "enable source-side semi-sync"
    return (step(subject.instance, StepKind.SEMI_SYNC_SOURCE_ON, what),)


def semi_sync_source_off(subject: Subject) -> _Steps:
    return (disable_source_step(subject.instance),)


def disable_source_step(instance: Instance) -> Step:
    return step(instance, StepKind.SEMI_SYNC_SOURCE_OFF, "disable source-side semi-sync")


def set_semi_sync_replica(subject: Subject) -> _Steps:
    return set_replica_semi_sync(subject.instance, on=True)


def semi_sync_replica_off(subject: Subject) -> _Steps:
    return set_replica_semi_sync(subject.instance, on=False)


def set_replica_semi_sync(instance: Instance, *, on: bool) -> _Steps:
    switch = _semi_sync_replica_step(instance, on=on)
    if instance.receiver_state in (ThreadState.STOPPED, ThreadState.NO_THREAD):
        return (switch,)
    what = "restart the IO thread so that the setting takes effect"
    return (switch, step(instance, StepKind.RESTART_RECEIVER, what))


def _semi_sync_replica_step(instance: Instance, *, on: bool) -> Step:
    what = f"turn replica-side semi-sync {'on' if on else 'off'}"
    return step(instance, StepKind.SEMI_SYNC_REPLICA, what, options=SemiSyncOptions(enabled=on))
