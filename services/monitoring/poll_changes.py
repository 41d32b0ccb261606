"""What one more poll of a server changes, and the messages for operators about it. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey

__all__ = [
    "Changes",
    "has_changed_state",
    "is_worse",
    "outcome_message",
    "partial_failure",
    "privileges_message",
]


@dataclass(frozen=True, slots=True, kw_only=True)
class Changes:
    """What some reports of probes changed, and what has to be done about it."""

    discovered: frozenset[InstanceKey] = frozenset()
    """Servers that were not known before."""
    renamed: tuple[tuple[InstanceKey, InstanceKey], ...] = ()
    """Servers that have another name from now on: the name before, and the new one."""
    dropped: frozenset[InstanceKey] = frozenset()
    """Servers that are not polled any more: they replicate as a user that is ignored."""
    poll_now: frozenset[InstanceKey] = frozenset()
    """Source and replicas of servers that have just failed: they may show why."""
    recheck: frozenset[InstanceKey] = frozenset()
    """Servers that need a full poll now, because the semi-sync clients of a master have changed."""
    tracked: tuple[Instance, ...] = ()
    """Masters whose record of acknowledging replicas has changed and must be stored."""
    affects_analysis: bool = False
    polled: tuple[Instance, ...] = ()
    """Servers that answered, as they are known now."""
    blocked: tuple[Instance, ...] = ()
    """Servers whose polls hang behind commits that wait for a semi-sync replica."""
    moved: tuple[Instance, ...] = ()
    """Servers that are as they were, but for positions, times and the like."""
    messages: tuple[tuple[InstanceKey, str], ...] = ()
    """For operators, each about a server."""

    @property
    def has_news(self) -> bool:
        """Whether there is more than servers that moved."""
        return self.affects_analysis or bool(self.polled or self.messages or self.dropped or self.renamed)


def is_worse(known: Instance, merged: Instance) -> bool:
    """It has just stopped answering, or its receiver has just stopped: its neighbours are polled at once."""
    if merged.last_check_outcome.is_silence and not known.last_check_outcome.is_silence:
        return True
    return known.receiver_state is ThreadState.RUNNING and merged.receiver_state is not ThreadState.RUNNING


def has_changed_state(known: Instance, merged: Instance) -> bool:
    return (
        known.master_key != merged.master_key
        or known.receiver_state is not merged.receiver_state
        or known.applier_state is not merged.applier_state
        or known.commit_wait != merged.commit_wait
        or known.read_only is not merged.read_only
        or known.last_check_outcome is not merged.last_check_outcome
    )


def _introduction(instance: Instance) -> str:
    role = f"replica of {instance.master_key}" if instance.master_key.names_a_server else "master"
    access = "read-only" if instance.read_only else "writable"
    return f"{instance.key}: {instance.flavor} {instance.version}, {role}, {access}"


def outcome_message(known: Instance, merged: Instance) -> str:
    """Empty if the last poll ended like the one before."""
    if known.last_check_outcome is merged.last_check_outcome:
        return ""
    if merged.last_check_outcome.name != "OK":
        return f"{merged.key}: {merged.last_check_error}"
    return f"{merged.key}: reachable again" if known.seen_at else _introduction(merged)


def partial_failure(instance: Instance) -> str:
    """What failed in a poll that succeeded as a whole, such as a query of the configuration."""
    return instance.last_check_error if instance.last_check_outcome is CheckOutcome.OK else ""


def privileges_message(known: Instance, merged: Instance) -> str:
    """Empty if nothing has changed."""
    if merged.lacking_privileges == known.lacking_privileges:
        return ""
    if not merged.lacking_privileges:
        return f"{merged.key}: the account has all privileges now"
    return f"{merged.key}: failover may fail: the account lacks {merged.lacking_privileges}"
