"""Short labels for the steps of a recovery, sized to fit the timeline chart."""

from __future__ import annotations

from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.views.words import ShortNames, capitalize_first

_FOLLOW = "Replicate from {source}"
_TEXTS = {
    StepKind.STOP_RECEIVER: "Stop the IO thread",
    StepKind.DRAIN: "Apply the relay log",
    StepKind.FETCH_MISSING: "Fetch missing transactions from {source}",
    StepKind.RECHECK_OLD_MASTER: "Recheck the old master",
    StepKind.SEMI_SYNC_SOURCE: "Copy the old master's semi-sync settings",
    StepKind.RECORD_DURABILITY: "Record its semi-sync replicas",
    StepKind.FENCE: "Fence the old master",
    StepKind.DEPOSE: "Record it as deposed",
    StepKind.MAKE_WRITABLE: "Make writable",
    StepKind.DETACH: "Detach it from the old master",
    StepKind.FORGET_SOURCE: "Reset its replication settings",
    StepKind.VERIFY: "Verify that it is writable and its replicas are connected",
    StepKind.CHECK_TAKEOVER: "Verify that it has caught up",
    StepKind.SWITCH: "Set {source} read-only, catch up, make writable",
    **dict.fromkeys(
        (StepKind.REPOINT, StepKind.MOVE, StepKind.MOVE_BELOW, StepKind.MOVE_UP, StepKind.FOLLOW), _FOLLOW
    ),
}


def step_label(step: Step, name: ShortNames) -> str:
    text = _TEXTS.get(step.kind)
    if text is None or ("{source}" in text and not step.source.is_server_address):
        return capitalize_first(step.what)
    return text.format(source=name(step.source))
