"""Describes the outcome or progress of a recovery as a state and a one-line summary."""

from __future__ import annotations

from dataclasses import dataclass

from services.model.records.recoveries import NOT_MASTER_RECOVERY, OPERATION, Recovery
from services.model.topology.tree import Topology
from services.planning.operations.kinds import kind_of
from services.views.words import ShortNames, capitalize_first


@dataclass(frozen=True, slots=True)
class Acknowledgement:
    by: str
    at: str
    comment: str


def is_planned(recovery: Recovery) -> bool:
    """Return whether the record is a requested takeover or operation, rather than a response to a failure."""
    return kind_of(recovery.type).is_takeover or recovery.recovery_type == OPERATION


def describe_aftermath(recovery: Recovery, topology: Topology, name: ShortNames) -> str:
    """Describe how the outage ended after a failover that promoted no replica. Otherwise return ""."""
    entry = recovery.analysis_entry
    if recovery.is_running or recovery.successor_key.is_server_address or not is_failover(recovery):
        return ""
    failed = entry.analyzed_instance_key
    same = (c for c in topology.clusters if c.id and c.id == entry.cluster_id and not c.is_fragment)
    cluster = next(same, None) or topology.cluster_of(failed)
    if cluster is None:
        return f"{name(failed)} is no longer monitored."
    if cluster.master_key != failed:
        return f"The master is now {name(cluster.master_key)}."
    master = topology.instances.get(failed)
    if master is None:
        return ""
    is_up = master.is_last_check_valid and not master.read_only and master.commit_wait is None
    was_up = not master.is_last_check_valid and master.last_seen_timestamp > recovery.recovery_end_timestamp
    return f"{name(failed)} came back." if is_up or was_up else ""


def is_outage_over(recovery: Recovery, sequel: str) -> bool:
    """Return whether the recovery has ended and left no ongoing outage."""
    return not recovery.is_running and (
        recovery.is_successful
        or bool(sequel)
        or not is_failover(recovery)
        or recovery.successor_key.is_server_address
    )


def is_failover(recovery: Recovery) -> bool:
    return not is_planned(recovery) and recovery.recovery_type != NOT_MASTER_RECOVERY


def recovery_state(recovery: Recovery, sequel: str = "") -> tuple[str, str]:
    """Return the state of a recovery and the tone in which the page displays it."""
    if recovery.is_running:
        return "running", "run"
    if not recovery.is_successful:
        return "refused", "ok" if recovery.acknowledged or sequel else "down"
    return "done", "ok" if recovery.acknowledged or is_planned(recovery) else "done"


def summarize_recovery(recovery: Recovery, name: ShortNames) -> str:
    failed, new = name(recovery.analysis_entry.analyzed_instance_key), name(recovery.successor_key)
    has_new = recovery.successor_key.is_server_address
    state, _ = recovery_state(recovery)
    if recovery.recovery_type == OPERATION:
        ends = {"running": "is running", "done": "is done", "refused": "failed"}
        return f"{capitalize_first(recovery.type.replace('-', ' '))} of {failed} {ends[state]}."
    if is_planned(recovery):
        texts = {
            "running": f"Another server is taking over from {failed}, as requested.",
            "done": f"{new} took over from {failed}, as requested.",
            "refused": f"The takeover failed: {failed} is still the master.",
        }
    elif recovery.recovery_type == NOT_MASTER_RECOVERY:
        repaired = f"Its replicas replicate from {new}." if has_new else "The problem was repaired."
        texts = {
            "running": f"{failed} failed. Its replicas are being repaired.",
            "done": f"{failed} failed. {repaired}",
            "refused": f"{failed} failed, and could not be repaired.",
        }
    else:
        texts = {
            "running": f"{failed} died. A replica is taking over.",
            "done": f"{failed} died. {new} took over.",
            "refused": f"{failed} died. {new} was promoted, but needs attention."
            if has_new
            else f"{failed} died. No replica was promoted.",
        }
    return texts[state]


def acknowledgement_of(recovery: Recovery) -> Acknowledgement | None:
    if not recovery.acknowledged:
        return None
    return Acknowledgement(recovery.acknowledged_by, recovery.acknowledged_at, recovery.acknowledged_comment)
