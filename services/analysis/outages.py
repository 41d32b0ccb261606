"""The command that ends an outage from which orchestray does not recover by itself."""

from __future__ import annotations

from services.analysis.facts import Facts

__all__ = ["way_out"]


def way_out(facts: Facts) -> str:
    """For a cluster's master whose finding is not actionable; "" if it may be taking writes as usual."""
    master = facts.instance
    if facts.is_valid and facts.is_read_only_master:
        return (
            f"{master.key} is the master and is read-only; unless that is intended, make it writable with "
            f"`orchestray -c set-writeable -i {master.key}`"
        )
    if facts.is_valid or master.last_check_outcome.is_answer or master.maintenance or not facts.count_valid:
        return ""
    command = f"orchestray -c force-master-failover -i {master.key}"
    return (
        f"if {master.key} is really down, fail over with `{command}`; if that is refused, "
        f"`{command} --accept-loss` fails over even if transactions are lost"
    )
