"""Lets a master commit without its last semi-sync replica before planned work stops that replica."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from services.model.durability_policy import DurabilityPolicy
from services.model.instance import Instance
from services.model.receiver_restarts import may_restart_receiver
from services.model.records.durability_record import NO_RECORD, Protection
from services.planning.control_replication import set_replica_semi_sync
from services.planning.control_subject import step
from services.planning.plan import SemiSync, Step
from services.planning.semi_sync.blocking_check import is_acknowledging
from services.planning.semi_sync.commit_holders import clients_of
from services.planning.semi_sync.replica_selection import record_durability_step
from services.planning.step_kinds import StepKind
from services.planning.step_options import BlockedOptions


def awaits_suspension(
    server: Instance, master: Instance, cluster: Sequence[Instance], policy: DurabilityPolicy
) -> bool:
    """Return whether semi-sync is enabled with no replica but this server, and the policy may disable it."""
    if not policy.is_managed or not policy.may_continue or policy.is_paused or master.durability == NO_RECORD:
        return False
    direct = [peer for peer in cluster if peer.master_key == master.key]
    has_others = any(is_acknowledging(peer) for peer in direct if peer.key != server.key)
    return master.semi_sync_master_enabled and not has_others and not clients_of(master, direct).unknown


def must_prepare_stop(
    replica: Instance, master: Instance, cluster: Sequence[Instance], policy: DurabilityPolicy
) -> bool:
    """Return whether commits depend on this replica alone, although the policy may do without it."""
    is_needed = replica.master_key == master.key and is_acknowledging(replica)
    return is_needed and awaits_suspension(replica, master, cluster, policy)


def suspension_steps(master: Instance) -> tuple[Step, Step]:
    """Plan to end the protection. The record comes first, so that no failover relies on it any longer."""
    return (
        record_durability_step(master, replace(master.durability, protection=Protection.SUSPENDED)),
        step(master, StepKind.SEMI_SYNC_SOURCE_OFF, "disable semi-sync, and commit without replicas"),
    )


def steps_before_stop(master: Instance, cluster: Sequence[Instance]) -> list[Step]:
    """Plan to end the protection without a pause, while the last semi-sync replica is still connected.

    Disabling semi-sync waits up to a second for the thread that receives acknowledgements, and MySQL commits
    nothing meanwhile. That thread goes idle once the replica has reconnected without semi-sync: on MariaDB
    within a second, and on MySQL within two.
    """
    record, disable = suspension_steps(master)
    replica = next(peer for peer in cluster if peer.master_key == master.key and is_acknowledging(peer))
    is_safe = replica.replication_running and not replica.maintenance
    if not is_safe or not may_restart_receiver(replica, master, cluster, restores_commits=False):
        return [record, disable]
    impatient = replace(SemiSync.of(master), timeout_ms=1)
    stop_waiting = step(master, StepKind.SEMI_SYNC_SOURCE, "stop waiting for replicas", semi_sync=impatient)
    what, idle = (
        "check that no commit is acknowledged for a second",
        BlockedOptions(needs_waiting_commits=False),
    )
    detaching = (
        *set_replica_semi_sync(replica, on=False),
        # With the setting back on, the policy knows after a restart that no DBA has disabled it.
        set_replica_semi_sync(replica, on=True)[0],
        *[step(master, StepKind.CONFIRM_BLOCKED, what, options=idle)] * (1 if master.is_mariadb else 2),
    )
    return [record, stop_waiting, *(replace(one, required=False) for one in detaching), disable]
