"""The log messages for a server that is first polled, fails a check, or is reachable again."""

from __future__ import annotations

from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey


class OutcomeMessages:
    def __init__(self) -> None:
        self._refusing: set[InstanceKey] = set()

    def after_poll(self, known: Instance, merged: Instance) -> str:
        """Describe a change in the poll outcome. Return an empty string if there is nothing new."""
        key, outcome = merged.key, merged.last_check_outcome
        # Two probes poll a server while it is reassigned. If it dies then, one probe's reset
        # connection can be reported after the other's refused connection.
        is_same_death = key in self._refusing and outcome in (CheckOutcome.REFUSED, CheckOutcome.LOST)
        if is_same_death or outcome is known.last_check_outcome:
            return ""
        if outcome is CheckOutcome.REFUSED:
            self._refusing.add(key)
        else:
            self._refusing.discard(key)
        if outcome is not CheckOutcome.OK:
            return f"{key}: {merged.last_check_error}"
        return f"{key}: reachable again" if known.seen_at else _first_poll_message(merged)

    def forget(self, key: InstanceKey) -> None:
        self._refusing.discard(key)


def _first_poll_message(instance: Instance) -> str:
    role = f"replica of {instance.master_key}" if instance.master_key.is_server_address else "master"
    access = "read-only" if instance.read_only else "writable"
    return f"{instance.key}: {instance.flavor} {instance.version}, {role}, {access}"
