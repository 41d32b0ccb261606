"""Plans the handover of scheduled events to a new master.

Replicated events are always disabled on a replica, whatever their status on the master. The events to enable
are therefore taken from the last poll of the old master.
"""

from __future__ import annotations

from services.model.durability_policy import DurabilityPolicy, is_pending_writable
from services.model.instance import Instance
from services.model.plurals import name_list
from services.model.scheduled_event import ScheduledEvent
from services.planning.control_subject import step
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import EventOptions


def enable_events_steps(old: Instance, new: Instance, policy: DurabilityPolicy) -> tuple[Step, ...]:
    """Plan to enable the events on the new master. This must run last, when the new master can commit."""
    events = _active_events(old)
    if not policy.moves_events or not events:
        return ()
    what = f"enable the scheduled events of {old.key}: {name_list(events)}"
    return (step(new, StepKind.ENABLE_EVENTS, what, options=EventOptions(tuple(events)), required=False),)


def start_scheduler_steps(master: Instance, policy: DurabilityPolicy) -> tuple[Step, ...]:
    if not policy.moves_events or not master.scheduled_events:
        return ()
    return (step(master, StepKind.START_SCHEDULER, "start the event scheduler", required=False),)


def stop_scheduler_steps(old: Instance, *, required: bool) -> tuple[Step, ...]:
    if not old.events_may_ignore_read_only:
        return ()
    what = "stop the event scheduler: its events could write despite read_only"
    return (step(old, StepKind.STOP_SCHEDULER, what, required=required, undo="start it again"),)


def events_warning(master: Instance, policy: DurabilityPolicy) -> str:
    """Return a warning if a promotion would stop any of the master's scheduled events, otherwise ""."""
    events = _active_events(master)
    if events and not policy.moves_events:
        return (
            f"the scheduled events of {master.key} stop when another server takes over "
            f"({name_list(events)}): set MoveScheduledEvents"
        )
    if master.event_scheduler and not master.sees_all_events and not events:
        option = "" if policy.moves_events else ", and set MoveScheduledEvents"
        return (
            f"the event scheduler runs on {master.key}, and any scheduled events stop when another server "
            f"takes over: grant EVENT ON *.* to orchestray's account{option}"
        )
    return ""


def _active_events(master: Instance) -> tuple[ScheduledEvent, ...]:
    """Return the master's active events, including those that will start once it is writable after a boot."""
    return master.scheduled_events if master.event_scheduler or is_pending_writable(master) else ()
