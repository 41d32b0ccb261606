"""What becomes of scheduled events when the master changes.

A replica has every replicated event disabled, whether or not it is enabled on the master. So the events to
enable are taken from the last poll of the old master.
"""

from __future__ import annotations

from services.model.durability_policy import DurabilityPolicy, awaits_reopening
from services.model.instance import Instance
from services.model.scheduled_event import ScheduledEvent
from services.planning.operations.control_subject import step
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import EventOptions

__all__ = ["events_warning", "moving_events", "restarting_events", "stopping_events"]

_NAMED_AT_MOST = 5


def moving_events(old: Instance, new: Instance, policy: DurabilityPolicy) -> tuple[Step, ...]:
    """For the end of a promotion: the new master must be able to commit."""
    events = _running_on(old)
    if not policy.moves_events or not events:
        return ()
    what = f"enable the scheduled events of {old.key}: {_listed(events)}"
    return (step(new, StepKind.ENABLE_EVENTS, what, options=EventOptions(tuple(events)), required=False),)


def restarting_events(master: Instance, policy: DurabilityPolicy) -> tuple[Step, ...]:
    if not policy.moves_events or not master.scheduled_events:
        return ()
    return (step(master, StepKind.START_SCHEDULER, "start the event scheduler", required=False),)


def stopping_events(old: Instance, *, required: bool) -> tuple[Step, ...]:
    if not old.events_may_ignore_read_only:
        return ()
    what = "stop the event scheduler: its events could write despite read_only"
    return (step(old, StepKind.STOP_SCHEDULER, what, required=required, undo="start it again"),)


def events_warning(master: Instance, policy: DurabilityPolicy) -> str:
    """Empty if all events that run on the master would run on its successor."""
    events = _running_on(master)
    if events and not policy.moves_events:
        return (
            f"the scheduled events of {master.key} stop when another server takes over ({_listed(events)}): "
            "set MoveScheduledEvents"
        )
    if master.event_scheduler and not master.sees_all_events and not events:
        option = "" if policy.moves_events else ", and set MoveScheduledEvents"
        return (
            f"the event scheduler runs on {master.key}, and any scheduled events stop when another server "
            f"takes over: grant EVENT ON *.* to orchestray's account{option}"
        )
    return ""


def _running_on(master: Instance) -> tuple[ScheduledEvent, ...]:
    """The scheduler of a master that has just booted read-only is yet to be started."""
    return master.scheduled_events if master.event_scheduler or awaits_reopening(master) else ()


def _listed(events: tuple[ScheduledEvent, ...]) -> str:
    more = len(events) - _NAMED_AT_MOST
    return ", ".join(map(str, events[:_NAMED_AT_MOST])) + (f" and {more} more" if more > 0 else "")
