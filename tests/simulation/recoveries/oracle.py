"""Whether a failover must happen, from the scenario and the servers' true state. Uses no product code."""

from __future__ import annotations

from tests.simulation.recoveries.imperfect_cluster import ImperfectCluster
from tests.simulation.recoveries.servers import Server
from tests.trials.scenario import DEATHS, MASTER, NOT_APPLYING, RESTARTS, Condition, Fault

__all__ = ["MASTER_FAILS", "why_refusal_is_allowed"]

MASTER_FAILS = DEATHS | RESTARTS | {Fault.ISOLATED_WITH_VICTIM}


def why_refusal_is_allowed(cluster: ImperfectCluster) -> str:
    """Empty if a safe promotion exists. Call it right before the fault.

    An acknowledged write is on as many replicas as the wait count. So a candidate is safe if fewer
    acknowledging replicas than that either fail with the master, or hold something that it cannot get.
    """
    scenario, master = cluster.scenario, cluster[MASTER]
    direct = [one for one in cluster.servers if one.source is master and one.is_up]
    survivors = [one for one in direct if one is not cluster.named.get(scenario.victim)]
    banned = cluster.having(*NOT_APPLYING, Condition.FILTERED, Condition.MUST_NOT)
    eligible = [one for one in survivors if one not in banned and master.source in (None, one)]
    if not eligible:
        return "no surviving replica is eligible"
    if set(survivors) <= set(cluster.having(Condition.DOWNTIMED)):
        return "all surviving replicas are downtimed"
    if scenario.durability != "lossless":
        return ""
    for candidate in eligible:
        missing = master.logged & ~_obtainable(cluster, candidate, survivors)
        at_risk = [
            one for one in direct if one.acknowledges and (one not in survivors or one.holds & missing)
        ]
        if len(at_risk) < scenario.wait_count:
            return ""
    return "acknowledged writes may be out of reach"


def _obtainable(cluster: ImperfectCluster, candidate: Server, survivors: list[Server]) -> int:
    has = candidate.holds
    for donor in survivors:
        if not donor.is_filtered and not donor.purged & ~has:
            has |= donor.executed if donor in cluster.having(*NOT_APPLYING) else donor.holds
    return has
