"""Decides whether the extra transactions of a deposed master were provably never acknowledged."""

from __future__ import annotations

from services.planning.acknowledgers import clients_of
from services.planning.eligibility import PromotionPolicy
from services.planning.frozen import Frozen
from services.topology.instance import CheckOutcome, Instance
from services.topology.lossless import lossless_settings
from services.topology.merging import has_lossless_settings

__all__ = ["has_restarted_since", "why_unproven"]


def has_restarted_since(failed: Instance, returned: Instance) -> bool:
    return abs(returned.started_at - failed.started_at) > 1


def why_unproven(frozen: Frozen, policy: PromotionPolicy, returned: Instance) -> str:
    """Empty if the successor has all that the old master confirmed before its restart, or else before now.

    ``frozen`` and ``policy`` are those of the failover. ``returned`` is the old master's next poll.
    """
    failed = frozen.failed
    if policy.forced:
        return "the failover was forced"
    if gap := lossless_settings(failed):
        return f"it was not lossless: {gap}"
    if not failed.started_at:
        return "it is unknown whether it has restarted"
    has_restarted = has_restarted_since(failed, returned)
    if has_restarted and failed.last_check_outcome is CheckOutcome.REFUSED:
        return ""
    clients = clients_of(failed, (*frozen.reachable, *frozen.unreachable))
    unstopped = [str(one.key) for one in frozen.unreachable if clients.may_include(one)]
    if len(unstopped) >= max(1, failed.semi_sync_master_wait_count):
        return f"it may have kept running, and {', '.join(unstopped)} may have acknowledged for it"
    is_still_blocked = (
        has_lossless_settings(returned) and returned.semi_sync_master_no_tx == failed.semi_sync_master_no_tx
    )
    return "" if has_restarted or is_still_blocked else "its semi-sync was disabled after the failover"
