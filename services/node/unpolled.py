"""A warning for operators about servers that are not polled although they should be."""

from __future__ import annotations

from collections.abc import Iterable

from services.config import Settings
from services.model.keys import InstanceKey
from services.monitoring.inventory import Inventory
from services.policies.polling import watch_policy

__all__ = ["unpolled_keys", "unpolled_servers"]

_NAMED_AT_MOST = 5


def unpolled_keys(inventory: Inventory, settings: Settings, now: float) -> tuple[InstanceKey, ...]:
    return inventory.polls.overdue(now, watch_policy(settings).longest_interval)


def unpolled_servers(inventory: Inventory, settings: Settings, now: float) -> Iterable[str]:
    """For `health_warnings`: one sentence with the first few names."""
    missed = unpolled_keys(inventory, settings, now)
    if missed:
        more = len(missed) - _NAMED_AT_MOST
        names = ", ".join(map(str, missed[:_NAMED_AT_MOST])) + (f" and {more} more" if more > 0 else "")
        yield (
            f"not polled for {inventory.policy.missed_seconds:g} s, so a failure would go unnoticed: {names}"
            " (ends when their probes report again; if it does not, check the load of this host)"
        )
