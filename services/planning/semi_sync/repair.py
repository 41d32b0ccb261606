"""Plans the repair that gives a master at least, or exactly, as many semi-sync replicas as its wait count.

Replicas with priority 0 in ``DetectSemiSyncEnforcedQuery`` are never chosen. The others are ordered by
highest priority, and then by promotion rule.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.plurals import name_list
from services.model.receiver_restarts import may_restart_receiver
from services.planning.control_replication import disable_source_step, set_replica_semi_sync
from services.planning.control_subject import step
from services.planning.plan import Plan, Step, StepList
from services.planning.relocation.move_checks import Servers
from services.planning.relocation.orphans import NO_ROUNDS, EarlierRounds
from services.planning.semi_sync.replica_selection import sort_by_preference
from services.planning.step_kinds import StepKind


def plan_semi_sync(
    master: InstanceKey, servers: Servers, before: EarlierRounds = NO_ROUNDS, *, exact: bool
) -> Plan:
    """Plan a repair whose successor is the master. ``exact`` also disables semi-sync on extra replicas."""
    known = servers.known(master)
    wanted = known.required_ack_count
    is_short = known.semi_sync_master_clients < wanted
    running = [
        peer
        for peer in servers.replicas_of(master)
        if peer.is_last_check_valid and peer.replication_running and (peer.key, master) not in before.failed
    ]
    spared = {
        peer.key
        for peer in running
        if not may_restart_receiver(
            peer, known, servers, restores_commits=is_short and not peer.semi_sync_replica_enabled
        )
    }
    able = [peer for peer in running if peer.semi_sync_replica_enabled or peer.key not in spared]
    ordered = sort_by_preference(replica for replica in able if replica.semi_sync_priority > 0)
    if exact:
        chosen, rest = ordered[:wanted], ordered[wanted:]
        on = [replica for replica in chosen if not replica.semi_sync_replica_enabled]
        others = [*rest, *(replica for replica in able if replica.semi_sync_priority == 0)]
        others = [replica for replica in others if replica.key not in spared]
        # Disable none if too few replicas are eligible, or the master would wait forever.
        off = [replica for replica in others if replica.semi_sync_replica_enabled and len(chosen) == wanted]
    else:
        missing = max(0, wanted - known.semi_sync_master_clients)
        on, off = [replica for replica in ordered if not replica.semi_sync_replica_enabled][:missing], []
    waiting = [replica for replica in ordered if replica.semi_sync_master_enabled] if on or off else []
    steps = _staged_steps(waiting, on, off, known, is_short=is_short)
    return Plan(
        name="recover",
        subject=master,
        steps=steps,
        successor=master,
        left_out={} if steps else {master: _why_no_steps(known, ordered, spared)},
    )


def _staged_steps(
    waiting: Sequence[Instance],
    on: Sequence[Instance],
    off: Sequence[Instance],
    master: Instance,
    *,
    is_short: bool,
) -> tuple[Step, ...]:
    """Return the steps in stages, enabling semi-sync before disabling it so that there is no shortage."""
    release = "release commits that are waiting for an acknowledgement"
    stages = [
        [replace(disable_source_step(replica), required=False) for replica in waiting],
        *_switch_stages(on, enabled=True, restores_commits=is_short),
        [step(master, StepKind.RELEASE_WRITES, release, source=on[0].key, required=False)] if on else [],
        *_switch_stages(off, enabled=False, restores_commits=False),
    ]
    steps = StepList()
    for stage in stages:
        steps.add_stage(stage)
    return tuple(steps.made)


def _switch_stages(
    replicas: Sequence[Instance], *, enabled: bool, restores_commits: bool
) -> list[list[Step]]:
    """Change the setting and restart the IO thread. Optional restarts take turns, and end at a failure."""
    changes = [set_replica_semi_sync(replica, on=enabled) for replica in replicas]
    if not restores_commits:
        return [[replace(part, required=part is not change[0])] for change in changes for part in change]
    return [
        [replace(change[0], required=False) for change in changes],
        [replace(restart, required=False) for change in changes for restart in change[1:]],
    ]


def _why_no_steps(master: Instance, ordered: Sequence[Instance], spared: Collection[InstanceKey]) -> str:
    if spared:
        return (
            f"the IO threads of {name_list(sorted(spared))} are not restarted, because a login is not stored "
            "or a replica did not reconnect: follow that finding"
        )
    if not ordered:
        return "DetectSemiSyncEnforcedQuery gives no running replica a priority above 0, so none is eligible"
    if len(ordered) < master.required_ack_count:
        return (
            f"its wait count is {master.required_ack_count}, but DetectSemiSyncEnforcedQuery gives "
            f"only {len(ordered)} of the running replicas a priority above 0"
        )
    return (
        f"its wait count is {master.required_ack_count} and its semi-sync client count is "
        f"{master.semi_sync_master_clients}, but all running replicas are already configured correctly"
    )
