"""Which replicas of a semi-sync master acknowledge: enough of them, or exactly as many as it waits for.

Replicas with the priority 0 (``DetectSemiSyncEnforcedQuery``) never do. Of the others those go first that
have the highest priority, then the better promotion rule.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.planning.failover.orphans import NO_ROUNDS, Rounds
from services.planning.operations.control_replication import semi_sync_replica_off, semi_sync_replica_on
from services.planning.operations.control_subject import Subject, step
from services.planning.operations.move_checks import Servers
from services.planning.plan import Plan, Step
from services.planning.semi_sync.replica_selection import by_preference
from services.planning.step_kinds import StepKind

__all__ = ["plan_semi_sync"]


def plan_semi_sync(master: InstanceKey, servers: Servers, before: Rounds = NO_ROUNDS, *, exact: bool) -> Plan:
    """``exact``: switch it off on all others too. The successor is the master itself."""
    known = servers.known(master)
    able = [
        one
        for one in servers.replicas_of(master)
        if one.is_last_check_valid and one.replication_running and (one.key, master) not in before.failed
    ]
    ordered = by_preference(one for one in able if one.semi_sync_priority > 0)
    wanted = known.awaited_acknowledgements
    if exact:
        chosen, rest = ordered[:wanted], ordered[wanted:]
        on = [one for one in chosen if not one.semi_sync_replica_enabled]
        others = (*rest, *(one for one in able if one.semi_sync_priority == 0))
        # With too few that may acknowledge, the master would wait for ever once the others do not.
        off = [one for one in others if one.semi_sync_replica_enabled and len(chosen) == wanted]
    else:
        missing = max(0, wanted - known.semi_sync_master_clients)
        on, off = [one for one in ordered if not one.semi_sync_replica_enabled][:missing], []
    waiting = [one for one in ordered if one.semi_sync_master_enabled] if on or off else []
    steps = tuple(_in_stages(waiting, on, off, known))
    return Plan(
        name="recover",
        subject=master,
        steps=steps,
        successor=master,
        left_out={} if steps else {master: _why_nothing(known, ordered)},
    )


def _in_stages(
    waiting: Sequence[Instance], on: Sequence[Instance], off: Sequence[Instance], master: Instance
) -> Iterable[Step]:
    """First those that are to acknowledge, so that there are never too few."""
    what = "disable source-side semi-sync"
    release = "release commits that wait for an acknowledgement"
    stages = [
        [step(one, StepKind.SEMI_SYNC_SOURCE_OFF, what) for one in waiting],
        *_switched([semi_sync_replica_on(Subject(instance=one)) for one in on]),
        [step(master, StepKind.RELEASE_WRITES, release, source=on[0].key)] if on else [],
        *_switched([semi_sync_replica_off(Subject(instance=one)) for one in off]),
    ]
    number = 0
    for stage, together in enumerate(filter(None, stages), 1):
        for one in together:
            number += 1
            yield replace(one, number=number, stage=stage, required=False)


def _switched(changes: Sequence[tuple[Step, ...]]) -> tuple[list[Step], list[Step]]:
    """The setting everywhere, then the restarts of the receivers, which take it over."""
    return [steps[0] for steps in changes], [one for steps in changes for one in steps[1:]]


def _why_nothing(master: Instance, ordered: Sequence[Instance]) -> str:
    if not ordered:
        return (
            "no replica that replicates may acknowledge: DetectSemiSyncEnforcedQuery gives none of them a "
            "priority above 0"
        )
    if len(ordered) < master.awaited_acknowledgements:
        return (
            f"it waits for {master.awaited_acknowledgements} replicas, and DetectSemiSyncEnforcedQuery gives "
            f"only {len(ordered)} that replicate a priority above 0"
        )
    return (
        f"it waits for {master.awaited_acknowledgements} replicas and has "
        f"{master.semi_sync_master_clients}, and semi-sync is as it should be on all that replicate"
    )
