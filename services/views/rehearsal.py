"""Describes a simulated failure of the master, alone or with other servers, and suggests improvements."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.model.lossless import unsafe_settings
from services.model.topology.snapshot import TopologyChanges
from services.model.topology.tree import Topology
from services.planning.plan import Refusal
from services.recovery.failover.outlook import Outlook
from services.views.succession import FailoverPrediction
from services.views.words import ShortNames, format_duration

_SLOW_SECONDS = 2


@dataclass(frozen=True, slots=True)
class Improvement:
    text: str
    detail: str


def with_failed_servers(topology: Topology, dead: Iterable[InstanceKey]) -> Topology:
    """Return a copy of the topology in which the given servers are unreachable."""
    failed = {
        key: replace(
            topology.instances[key], last_check_outcome=CheckOutcome.REFUSED, is_last_check_valid=False
        )
        for key in dead
        if key in topology.instances
    }
    return topology.after(TopologyChanges(now=topology.now, instances=failed)) if failed else topology


def describe_verdict(found: FailoverPrediction) -> str:
    if found.outcome == "none":
        return "No replica would be promoted."
    return (
        f"{found.name} would take over."
        if found.key.is_server_address
        else "The group would elect a new primary."
    )


def describe_data_loss(outlook: Outlook, found: FailoverPrediction) -> str:
    """Describe the data that a failover would lose or, if no replica would be promoted, the reason."""
    master, rehearsal = outlook.supposed.master, outlook.supposed.rehearsal
    if found.outcome == "none":
        return f"{found.reason[:1].upper()}{found.reason[1:]}."
    if found.outcome == "safe":
        return "Nothing that was acknowledged would be lost."
    if rehearsal is not None and rehearsal.loss.at_least:
        return f"{found.loss[:1].upper()}{found.loss[1:]}: no reachable replica has them."
    if master is not None and master.semi_sync_master_enabled and rehearsal is not None:
        why = rehearsal.loss.unprotected
        return f"Acknowledged writes could be lost: {why}."
    return "The latest writes could be lost: commits are acknowledged before any replica has them."


def suggest_improvements(
    outlook: Outlook, found: FailoverPrediction, topology: Topology, name: ShortNames
) -> Iterator[Improvement]:
    master, rehearsal = outlook.supposed.master, outlook.supposed.rehearsal
    if master is None or master.is_group_member:
        return
    if rehearsal is None:
        yield Improvement("A replica", "No other server has its data.")
        return
    if not master.semi_sync_master_enabled:
        yield Improvement("Lossless semi-sync", "Commits are confirmed only when a replica has them.")
    else:
        for issue in unsafe_settings(master):
            yield Improvement(issue.text, f"Run on {name(master.key)}: {issue.fix}" if issue.fix else "")
    successor = topology.instances.get(found.key)
    lag = successor.replication_lag_seconds if successor is not None else None
    if successor is not None and lag and lag >= _SLOW_SECONDS:
        yield Improvement(
            f"{name(successor.key)} with less lag",
            f"It would need {format_duration(lag)} to catch up before its promotion.",
        )
    if isinstance(rehearsal.decided, Refusal) and not any(
        candidate.promotable for candidate in rehearsal.decided.ranking
    ):
        yield Improvement(
            "A promotable replica", "It must be reachable, not delayed, and not marked must_not."
        )
    acknowledging = [r for r in topology.replicas_of(master.key) if r.semi_sync_replica_status]
    if master.required_ack_count == 1 and len(acknowledging) > 1:
        yield Improvement("Wait for 2 acknowledgements", "Writes survive losing the master and a replica.")
