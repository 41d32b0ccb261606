"""Plans how to end a wait for acknowledgements once its cause has gone, and what to restore afterwards.

By default a replica retries once a minute, and TCP backs off further with each lost packet. Meanwhile the
clients that give up fill the master. The steps observe the servers again, so the polls may be outdated.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from services.model.channel import HOST_BLOCKED, is_transient_error
from services.model.commit_wait import is_waiting_for_ack
from services.model.durability_policy import (
    DurabilityPolicy,
    is_excluded_from_automation,
    why_cannot_acknowledge,
)
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.receiver_restarts import lacks_stored_login
from services.model.records.cluster_record import Role
from services.planning.control_subject import step
from services.planning.plan import Step, StepList
from services.planning.semi_sync.blocking_check import is_acknowledging
from services.planning.semi_sync.policy_situation import has_other_writer
from services.planning.step_kinds import StepKind
from services.planning.step_options import BlockedOptions

RECONNECT_REPLICAS = "reconnect-replicas"
_RETURNED_SECONDS = 120.0
"""A host cache is cleared only this soon after a hang, so that ``max_connect_errors`` keeps working."""


def is_reachable_while_waiting(master: Instance) -> bool:
    """Return whether a session can be expected, even if waiting commits keep the polls from succeeding."""
    is_blocked = master.may_be_waiting_for_ack and master.last_check_outcome.has_replied
    return master.is_last_check_valid or is_blocked or _may_have_full_pool(master)


def _may_have_full_pool(master: Instance) -> bool:
    is_silent = master.last_check_outcome in (CheckOutcome.SILENT, CheckOutcome.STALLED)
    return is_silent and master.has_thread_pool and master.semi_sync_master_enabled


def due_reconnects(
    master: Instance,
    cluster: Sequence[Instance],
    policy: DurabilityPolicy,
    spared: Collection[InstanceKey] = (),
) -> tuple[Step, ...]:
    """Return the policy's next attempt. The running IO threads of ``spared`` are left alone."""
    if not (policy.is_managed and master.semi_sync_master_enabled and is_reachable_while_waiting(master)):
        return ()
    if master.is_last_check_valid and not is_waiting_for_ack(master.commit_wait):
        return ()
    own = master.cluster_record.member(master.key)
    is_writer = not master.read_only and own is not None and own.role is Role.MASTER
    if not is_writer or master.in_group or policy.is_paused or is_excluded_from_automation(master):
        return ()
    if has_other_writer(master, cluster):
        return ()
    replicas = [
        replica
        for replica in replicas_to_reconnect(master, cluster, policy)
        if not is_excluded_from_automation(replica)
        and not (replica.key in spared and replica.receiver_state is ThreadState.RUNNING)
    ]
    # Whether a silent master is dead is for the witness test to find out.
    return reconnect_steps(master, () if _may_have_full_pool(master) else replicas, is_automatic=True)


def is_widening_due(master: Instance, cluster: Sequence[Instance], policy: DurabilityPolicy) -> bool:
    """Return whether the policy tries to end this master's silence by widening its thread pool."""
    return _may_have_full_pool(master) and bool(due_reconnects(master, cluster, policy))


def replicas_to_reconnect(
    master: Instance, cluster: Sequence[Instance], policy: DurabilityPolicy | None = None
) -> list[Instance]:
    """Return the replicas that could release the commits, including those that ``policy`` would enlist."""
    direct = [server for server in cluster if server.master_key == master.key]
    # Otherwise the commits wait for a replica that is not connected, and the connected ones have done theirs.
    suspects_running = sum(map(is_acknowledging, direct)) >= master.required_ack_count

    def could_release(replica: Instance) -> bool:
        if replica.receiver_state is ThreadState.RUNNING:
            return suspects_running and replica.semi_sync_replica_status
        may_join = policy is not None and not why_cannot_acknowledge(replica, master, policy)
        is_retrying = replica.receiver_state is ThreadState.OTHER and is_transient_error(
            replica.last_io_errno
        )
        return is_retrying and (replica.semi_sync_replica_enabled or may_join)

    return [
        replica
        for replica in direct
        if replica.is_last_check_valid
        and not (replica.maintenance or replica.is_retired or lacks_stored_login(replica, master))
        and could_release(replica)
    ]


def reconnect_steps(
    master: Instance, replicas: Sequence[Instance], *, is_automatic: bool
) -> tuple[Step, ...]:
    steps = StepList()
    if master.has_thread_pool:
        what = "if commits wait in its thread pool, let it start more threads until they are released"
        steps.add_stage([step(master, StepKind.WIDEN_THREAD_POOL, what)])
    if replicas and is_automatic:
        options = BlockedOptions(needs_waiting_commits=True)
        steps.add_stage([step(master, StepKind.CONFIRM_BLOCKED, "check that commits wait", options=options)])
    what = "restart its IO thread unless it is receiving, and raise max_connections if the master is full"
    steps.add_stage(
        [
            step(peer, StepKind.RECONNECT_RECEIVER, what, source=master.key, required=False)
            for peer in replicas
        ]
    )
    # MySQL takes the transactions that a replica skips as acknowledged. The policy has its own plan for this.
    for peer in replicas if master.is_mariadb and not is_automatic else ():
        what = "release the commits if they still wait, although it has received them"
        steps.add_stage([step(peer, StepKind.RELEASE_IF_SILENT, what, source=master.key, required=False)])
    return tuple(steps.made)


def limit_restorations(cluster: Sequence[Instance]) -> Iterator[Step]:
    """Yield a step for each server with raised limits. It only undoes our change, so no pause stops it."""
    for server in cluster:
        if (
            server.has_raised_limits
            and server.is_last_check_valid
            and not is_waiting_for_ack(server.commit_wait)
        ):
            yield step(server, StepKind.RESTORE_LIMITS, "restore its connection limits", required=False)


def may_block_hosts(server: Instance) -> bool:
    """Return whether the server has just ended a hang, in which it may have come to block hosts."""
    if server.last_check_errno == HOST_BLOCKED:
        return bool(server.seen_at)
    is_recent = bool(server.returned_at) and server.checked_at - server.returned_at < _RETURNED_SECONDS
    return is_recent and server.last_check_outcome.has_replied
