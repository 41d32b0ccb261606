"""Selects the servers to poll every second, while a diagnosis is unclear or commits wait for them."""

from __future__ import annotations

from collections.abc import Iterator
from heapq import nlargest
from itertools import islice
from operator import attrgetter, itemgetter

from services.analysis import AnalysisCode, Emergency, RecoveryKind
from services.model.commit_wait import is_waiting_for_ack
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.monitoring.inventory import Inventory

_FAST_POLL_SECONDS = 60.0
"""How long a problem is polled at the fast rate before regular polling resumes."""
_FINDINGS_MAX = 25
"""Only this many of the newest findings get fast polls, so that a mass failure cannot overload the node."""
_RETURNING_MAX = 10
_AWAITED_MAX = 50
_DOWN = (CheckOutcome.UNRESOLVED, CheckOutcome.REFUSED, CheckOutcome.UNREACHABLE, CheckOutcome.LOST)
"""A hung server is left out: it counts abandoned connections as errors, and would block this host."""


class FastPollSelector:
    """Tracks when each server's problem was first seen."""

    def __init__(self) -> None:
        self._since: dict[tuple[InstanceKey, AnalysisCode], float] = {}

    def at(self, inventory: Inventory, now: float) -> set[InstanceKey]:
        """Return the servers with an inconclusive finding in the last analysis, and their replicas.

        Clusters that are being recovered are skipped, because extra polls would interfere.
        """
        undecided = [
            (finding.analyzed_instance_key, finding.analysis)
            for findings in inventory.last_findings.found.values()
            if not any(finding.actionable for finding in findings)
            for finding in findings
            if finding.emergency is not Emergency.NONE or finding.recovery is not RecoveryKind.NONE
        ]
        self._since = {problem: self._since.get(problem, now) for problem in undecided}
        latest = nlargest(_FINDINGS_MAX, self._since.items(), key=itemgetter(1))
        keys = {key for (key, _), since in latest if now - since < _FAST_POLL_SECONDS}
        topology = inventory.topology(now)
        return (
            inventory.semi_sync.servers_to_poll_early(now)
            | set(islice(_listed_but_down(inventory), _RETURNING_MAX))
            | {replica.key for replica in nlargest(_AWAITED_MAX, _awaited(inventory), attrgetter("seen_at"))}
            | keys
            | {replica.key for key in keys for replica in topology.replicas_of(key)}
        )


def _listed_but_down(inventory: Inventory) -> Iterator[InstanceKey]:
    """Yield the replicas that were down, but that a later poll of their source lists. They may be back.

    A returning replica can replace its lingering entry, so the list need not have changed.
    """
    for replica in inventory.failing:
        source = inventory.instances.get(replica.master_key)
        is_down = replica.last_check_outcome.is_connection_failure
        if (
            source is not None
            and is_down
            and source.seen_at > replica.checked_at
            and any(row.server_id == replica.server_id for row in source.registered_replicas)
        ):
            yield replica.key


def _awaited(inventory: Inventory) -> Iterator[Instance]:
    """Yield the replicas that are down while their source's commits wait.

    Their polls would back off, and a full source neither admits nor lists one that returns.
    """
    for replica in inventory.failing:
        source = inventory.instances.get(replica.master_key)
        if source is None or replica.last_check_outcome not in _DOWN:
            continue
        is_waiting = source.last_check_outcome is CheckOutcome.OK and is_waiting_for_ack(source.commit_wait)
        if is_waiting or source.may_be_waiting_for_ack:
            yield replica
