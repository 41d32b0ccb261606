"""Decides from the servers' true state whether a scenario requires a failover. Uses no product code."""

from __future__ import annotations

from tests.simulation.recoveries.imperfect_cluster import ImperfectCluster
from tests.simulation.recoveries.servers import Server
from tests.trials.scenario import DEATHS, MASTER, NOT_APPLYING, RESTARTS, Condition, Fault

MASTER_FAILS = DEATHS | RESTARTS | {Fault.ISOLATED_WITH_VICTIM}


def why_refusal_is_allowed(cluster: ImperfectCluster) -> str:
    """Return why the failover may be refused, or "" if a safe promotion exists. Call this just before the
    fault.

    An acknowledged write is on as many replicas as the wait count. So a candidate is safe if fewer
    acknowledging replicas than that either fail with the master, or hold transactions that it cannot get.
    """
    scenario, master = cluster.scenario, cluster[MASTER]
    direct = [server for server in cluster.servers if server.source is master and server.is_up]
    survivors = [replica for replica in direct if replica is not cluster.named.get(scenario.victim)]
    banned = cluster.with_condition(*NOT_APPLYING, Condition.FILTERED, Condition.MUST_NOT)
    eligible = [
        replica for replica in survivors if replica not in banned and master.source in (None, replica)
    ]
    if not eligible:
        return "no surviving replica is eligible"
    if set(survivors) <= set(cluster.with_condition(Condition.DOWNTIMED)):
        return "all surviving replicas are downtimed"
    if scenario.durability != "lossless":
        return ""
    for candidate in eligible:
        missing = master.logged & ~_obtainable(cluster, candidate, survivors)
        at_risk = [
            replica
            for replica in direct
            if replica.acknowledges and (replica not in survivors or replica.holds & missing)
        ]
        if len(at_risk) < scenario.wait_count:
            return ""
    return "acknowledged writes may be out of reach"


def _obtainable(cluster: ImperfectCluster, candidate: Server, survivors: list[Server]) -> int:
    has = candidate.holds
    for donor in survivors:
        if not donor.is_filtered and not donor.purged & ~has:
            has |= donor.executed if donor in cluster.with_condition(*NOT_APPLYING) else donor.holds
    return has
