"""The checks of all routine jobs: which clusters they support, and whether a replica can be spared."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from services.cluster_record.unreceived import has_unreceived
from services.model.instance import Instance
from services.model.plurals import name_list
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.survival import Outcome, predict_commits
from services.planning.semi_sync.planned_stops import must_prepare_stop

SECOND_POLL_SECONDS = 1.0
"""The time that a replica which seems stalled gets to receive the master's last write."""
_STALLED_SECONDS = 2.0
_BACKLOG_BYTES = 256 * 2**20
"""More than a busy master writes between its own poll and that of its replica."""


class Absence(NamedTuple):
    """What the absence of a replica means for the master's commits. It is empty if it means nothing."""

    refusal: str = ""
    note: str = ""
    unprotects: bool = False
    """Whether the policy must first let the master commit without semi-sync."""


def why_unsupported(job: str, servers: Iterable[Instance]) -> str:
    for server in servers:
        if server.is_galera_node:
            return f"{job} does not support Galera clusters, and {server.key} is a Galera node"
        if server.in_group:
            return f"{job} does not support Group Replication, and {server.key} is a group member"
        if server.is_co_master:
            return f"{job} does not support co-masters, and {server.key} is one"
    return ""


def absence_of(
    replica: Instance, master: Instance, cluster: Sequence[Instance], policy: PromotionPolicy
) -> Absence:
    prediction = predict_commits(master, cluster, policy, {replica.key})
    stalled = [peer.key for peer in cluster if peer.key != replica.key and _is_stalled(peer, master)]
    if stalled and prediction.outcome is not Outcome.NEEDS_HUMAN:
        prediction = predict_commits(master, cluster, policy, {replica.key, *stalled})
        if prediction.outcome is Outcome.NEEDS_HUMAN:
            return Absence(
                refusal=f"without {replica.key}, commits would wait for {name_list(stalled)}, whose IO "
                "thread does not keep up: check its disk, its network and relay_log_space_limit"
            )
    if prediction.outcome is Outcome.NEEDS_HUMAN:
        return Absence(refusal=f"without {replica.key}, {prediction.detail}: {prediction.fix}")
    if not prediction.detail:
        return Absence()
    if prediction.fix and must_prepare_stop(replica, master, cluster, policy.durability):  # there is no spare
        note = f"without {replica.key}, writes continue without semi-sync and automatic failover"
        return Absence(note=note, unprotects=True)
    return Absence(note=f"without {replica.key}, writes continue {prediction.detail}")


def needs_second_poll(master: Instance, cluster: Iterable[Instance]) -> bool:
    """Return whether a replica seems stalled, which a job must confirm before it refuses.

    A healthy replica looks the same if the first write after a pause came between its poll and the master's.
    """
    return any(_is_stalled(peer, master) and not peer.unreceived_seconds for peer in cluster)


def _is_stalled(replica: Instance, master: Instance) -> bool:
    """Return whether a replica counts as connected, but could not acknowledge the next commit soon."""
    read, written = replica.read_coordinates, master.self_coordinates
    if replica.master_key != master.key or not replica.is_receiving or not read.file_number:
        return False
    files = (written.file_number or 0) - read.file_number
    backlog = written.log_pos - (0 if files else read.log_pos)
    if files < 0 or backlog <= 0:
        return False
    is_still = bool(replica.received_at) and replica.seen_at - replica.received_at >= _STALLED_SECONDS
    return (is_still and has_unreceived(replica, master)) or backlog > _BACKLOG_BYTES or files > 1
