"""Plans for the replicas of a successor that does not log replicated transactions.

They have received nothing that it applied as a replica. Once it is writable, they would receive its new
transactions over their existing channels, and neither flavour checks a connected replica for a gap.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from services.model.binlog_gap import updates_variable
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.rejoin_state import rebuild_advice
from services.planning.control_subject import step
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import ApplierOptions


def starved_replicas(successor: Instance, master: Instance, cluster: Iterable[Instance]) -> list[Instance]:
    """Return the successor's own replicas if it does not log. A co-master has written what is missing."""
    if successor.log_replica_updates_enabled:
        return []
    return [
        server
        for server in cluster
        if server.key not in (successor.key, master.key) and successor.key in server.source_keys
    ]


def why_logs_needed(successor: Instance, replicas: Sequence[Instance]) -> str:
    """Return why only a forced command promotes the successor, or "" if no replica needs its binary log."""
    if not replicas:
        return ""
    return (
        f"does not log replicated transactions ({updates_variable(successor)} is OFF), so "
        f"{', '.join(sorted(str(replica.key) for replica in replicas))} would be left behind"
    )


def cut_off_reasons(successor: Instance, starved: Sequence[Instance]) -> dict[InstanceKey, str]:
    why = f"it lacks the transactions that {successor.key} applied without {updates_variable(successor)}"
    return {
        replica.key: f"{why}, and must not replicate from it"
        f"{'' if _can_detach(replica) else ' (keep that channel stopped)'}: {rebuild_advice(replica)}"
        for replica in starved
    }


def cut_off_stages(successor: Instance, starved: Sequence[Instance]) -> list[list[Step]]:
    """Plan to detach the replicas. One with an unapplied relay log cannot be detached, and stays stopped."""
    replicas, options = list(filter(_can_detach, starved)), ApplierOptions(even_if_stalled=True)
    stop, detach = "stop its IO thread", f"detach it from {successor.key}, whose binary log has a gap"
    return [
        [
            step(replica, StepKind.STOP_RECEIVER, stop, options=options, required=False)
            for replica in replicas
        ],
        [
            step(replica, StepKind.DETACH, detach, source=successor.key, required=False)
            for replica in replicas
        ],
    ]


def _can_detach(replica: Instance) -> bool:
    return replica.is_last_check_valid and not replica.has_several_sources
