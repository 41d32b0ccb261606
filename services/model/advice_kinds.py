"""Identifies advice to the code that acts on it. The API and the metrics show these values."""

from __future__ import annotations

from enum import StrEnum


class AdviceKind(StrEnum):
    NONE = ""

    # why a failure is not recovered
    AHEAD = "ahead"
    BACKEND = "backend"
    BLOCKED = "blocked"
    BUSY = "busy"
    CURRENT_DELAY = "now"
    DISABLED = "disabled"
    DISPUTED = "disputed"
    DONE = "done"
    DOWNTIME = "downtime"
    EVIDENCE = "evidence"
    FAILED = "failed"
    FILTER = "filter"
    FRAGMENT = "fragment"
    HELD = "held"
    HOLD_DOWN = "hold-down"
    IDENTITY = "identity"
    IGNORED = "ignored"
    LEFT = "left"
    MASTER = "master"
    OBSERVE = "observe"
    ONLY_REPORTED = "kind"
    POLICY = "policy"
    POLL = "poll"
    POLLED = "polled"
    PRIORITIES = "priorities"
    PRIVILEGES = "privileges"
    RELATIVES = "relatives"
    REPLICAS = "replicas"
    SILENT = "silent"
    SWITCH = "switch"
    SWITCHOVER = "switchover"
    TRIED = "tried"
    UNKNOWN = "unknown"
    UNREAD = "unread"

    # faults of the node itself
    LOGIN = "login"
    STORE = "store"
    NO_LEADER = "no-acting-node"

    # the conditions of the write gate
    ROLE = "role"
    IDENTITY_AND_DATA = "identity and data"
    EXCLUSIVITY = "exclusivity"
    NO_GROUP = "no group"

    PLAN_CHANGED = "plan-changed"
    LOSS_NOT_ACCEPTED = "loss-not-accepted"
    PLANNED = "planned"
    """A step of the setup plan covers it. Its fix is safe only in the plan's order."""

    def __str__(self) -> str:
        return self.value


NODE_FAULTS = (AdviceKind.LOGIN, AdviceKind.STORE, AdviceKind.NO_LEADER)
