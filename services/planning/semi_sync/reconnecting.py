"""Plans to reconnect the replicas of a restarted master, which by default retry only once a minute."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from services.cluster_record.write_gate import WriteReason, write_gate
from services.model.channel import NETWORK_ERRNOS
from services.model.durability_policy import is_excluded_from_automation
from services.model.instance import Instance, ThreadState
from services.model.receiver_restarts import lacks_stored_login
from services.planning.control_subject import step
from services.planning.plan import Plan, Step, StepList
from services.planning.semi_sync.transitions import Transition
from services.planning.step_kinds import StepKind

RETRY_SECONDS = 60


def awaits_reconnect(replica: Instance, master: Instance, *, is_paused: bool = False) -> bool:
    is_stranded = _was_left_stopped(replica) and not is_paused
    return replica.master_key == master.key and (replica.receiver_state is ThreadState.OTHER or is_stranded)


def reconnect_step(replica: Instance) -> Step:
    return step(
        replica, StepKind.RESTART_RECEIVER, "restart its IO thread instead of waiting for its next attempt"
    )


def reconnect_before_repair(master: Instance, cluster: Sequence[Instance]) -> Iterator[Plan]:
    """Yield a plan for the replicas of a master that restarted read-only and may be made writable.

    They reconnect together, because the repair starts as soon as the first of them replicates.
    """
    has_restarted = master.uptime_seconds < RETRY_SECONDS or master.cluster_record.has_different_start_time(
        master.started_at
    )
    if not master.read_only or not has_restarted:
        return
    steps = StepList()
    steps.add_stage(
        [
            replace(reconnect_step(replica), required=False)
            for replica in cluster
            if replica.is_last_check_valid
            and not is_excluded_from_automation(replica)
            and not lacks_stored_login(replica, master)
            and awaits_reconnect(replica, master, is_paused=True)  # a stopped one may be a DBA's doing
        ]
    )
    if steps.made and write_gate(WriteReason.READ_ONLY_ROOT, master, master, cluster).is_granted:
        yield Plan(name=Transition.RECONNECT.value, subject=master.key, steps=tuple(steps.made))


def _was_left_stopped(replica: Instance) -> bool:
    """Return whether an aborted failover left a MariaDB replica stopped, to preserve its relay log."""
    is_stopped = replica.receiver_state is replica.applier_state is ThreadState.STOPPED
    return replica.using_mariadb_gtid and is_stopped and replica.last_io_errno in NETWORK_ERRNOS
