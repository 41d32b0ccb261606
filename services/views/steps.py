"""The steps of a recovery in as few words as a chart has room for."""

from __future__ import annotations

from services.planning.plan import Step, StepKind
from services.views.words import Names, capital

__all__ = ["in_brief"]

_FOLLOW = "Replicate from {source}"
_TEXTS = {
    StepKind.STOP_RECEIVER: "Stop receiving",
    StepKind.DRAIN: "Execute what it received",
    StepKind.COVER: "Get what it lacks from {source}",
    StepKind.DIAL_OLD_MASTER: "Knock on the old master once more",
    StepKind.SEMI_SYNC_SOURCE: "Semi-sync as the old master had it",
    StepKind.RECORD_DURABILITY: "Record its semi-sync replicas",
    StepKind.FENCE: "Fence the old master",
    StepKind.DEPOSE: "Leave it behind, read-only at first contact",
    StepKind.OPEN: "Open for writes",
    StepKind.DETACH: "Detach it from the old master",
    StepKind.FORGET_SOURCE: "Forget the old master",
    StepKind.VERIFY: "See that it is writable, and the others replicate",
    StepKind.CHECK_TAKEOVER: "See that it has everything",
    StepKind.SWITCH: "Close {source}, open this one",
    **dict.fromkeys(
        (StepKind.REPOINT, StepKind.MOVE, StepKind.MOVE_BELOW, StepKind.MOVE_UP, StepKind.FOLLOW), _FOLLOW
    ),
}


def in_brief(step: Step, name: Names) -> str:
    text = _TEXTS.get(step.kind)
    if text is None or ("{source}" in text and not step.source.names_a_server):
        return capital(step.what)
    return text.format(source=name(step.source))
