"""Pure functions that compare successive polls of a server and describe the changes for operators."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from services.model.advice import Advice
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey


@dataclass(frozen=True, slots=True, kw_only=True)
class Changes:
    """The changes caused by a batch of probe reports, and the follow-up actions that they require."""

    discovered: frozenset[InstanceKey] = frozenset()
    renamed: tuple[tuple[InstanceKey, InstanceKey], ...] = ()
    """Renamed servers, as (old name, new name) pairs."""
    dropped: frozenset[InstanceKey] = frozenset()
    """Servers removed from polling because their replication user is ignored."""
    poll_now: frozenset[InstanceKey] = frozenset()
    """The sources and replicas of servers that have just failed. Polling them may reveal the cause."""
    recheck: frozenset[InstanceKey] = frozenset()
    """Servers that need a full poll now, because the semi-sync clients of a master have changed."""
    tracked: tuple[Instance, ...] = ()
    """Masters whose record of acknowledging replicas has changed and must be stored."""
    affects_analysis: bool = False
    urgent: frozenset[InstanceKey] = frozenset()
    """Sources that have failed, and replicas that may have evidence of that. A recovery may be due."""
    polled: tuple[Instance, ...] = ()
    """The updated state of the servers that were polled successfully."""
    blocked: tuple[Instance, ...] = ()
    """Servers whose polls hang behind commits that wait for a semi-sync replica."""
    moved: tuple[Instance, ...] = ()
    """Servers on which only volatile fields, such as positions and timestamps, have changed."""
    messages: tuple[tuple[InstanceKey, str], ...] = ()
    """Messages for operators, each paired with the server that it concerns."""

    @property
    def has_significant_changes(self) -> bool:
        """Return whether anything other than volatile fields has changed."""
        return self.affects_analysis or bool(self.polled or self.messages or self.dropped or self.renamed)


def has_just_failed(known: Instance, merged: Instance) -> bool:
    """Return whether the server just became unreachable or its IO thread just stopped."""
    if merged.last_check_outcome.is_connection_failure and not known.last_check_outcome.is_connection_failure:
        return True
    return known.receiver_state is ThreadState.RUNNING and merged.receiver_state is not ThreadState.RUNNING


def confirming_polls(changes: Changes, known: Mapping[InstanceKey, Instance]) -> frozenset[InstanceKey]:
    """Return those of ``poll_now`` that can show a source to be dead. A dead replica's source is not one."""
    failed = (known[key] for key in changes.urgent if key in known)
    suspected = {server.master_key for server in failed if server.last_check_outcome.has_replied}

    def has_failed_source(key: InstanceKey) -> bool:
        source = known.get(known[key].master_key) if key in known else None
        return source is not None and source.last_check_outcome.is_connection_failure

    return frozenset(key for key in changes.poll_now if key in suspected or has_failed_source(key))


def has_changed_state(known: Instance, merged: Instance) -> bool:
    return (
        known.master_key != merged.master_key
        or known.receiver_state is not merged.receiver_state
        or known.applier_state is not merged.applier_state
        or known.commit_wait != merged.commit_wait
        or known.read_only is not merged.read_only
        or known.last_check_outcome is not merged.last_check_outcome
    )


def partial_failure(instance: Instance) -> str:
    """Return the error of a poll that otherwise succeeded, such as the failure of a configured query."""
    return instance.last_check_error if instance.last_check_outcome is CheckOutcome.OK else ""


def privileges_message(known: Instance, merged: Instance) -> str:
    """Describe a change in the account's missing privileges. Return an empty string if there is none."""
    if merged.lacking_privileges == known.lacking_privileges:
        return ""
    if not merged.lacking_privileges:
        return f"{merged.key}: the account now has all required privileges"
    cause = f"{merged.key}: failover may fail: the account lacks {merged.lacking_privileges}"
    return Advice(cause, merged.missing_grant)
