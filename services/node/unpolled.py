"""Warns operators about servers whose polls are overdue."""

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
    """Yield one health warning that names the first few servers whose polls are overdue."""
    missed = unpolled_keys(inventory, settings, now)
    if missed:
        more = len(missed) - _NAMED_AT_MOST
        names = ", ".join(map(str, missed[:_NAMED_AT_MOST])) + (f" and {more} more" if more > 0 else "")
        yield (
            f"these servers were not polled for {inventory.policy.missed_seconds:g} s, so a failure would "
            f"go unnoticed: {names} (this clears when their probes report; if not, check this host's load)"
        )
