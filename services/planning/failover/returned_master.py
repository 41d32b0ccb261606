"""Decides whether a master that returned during its failover is a faster way to writes than the candidate."""

from __future__ import annotations

from collections.abc import Sequence

from services.cluster_record.lost_data import describe_data_loss, parse_gtids_for
from services.cluster_record.required_gtids import required_gtids
from services.cluster_record.write_gate import WriteReason, write_gate
from services.model.durability_policy import is_excluded_from_automation, is_pending_writable
from services.model.holdings import empty_set_for
from services.model.instance import Instance
from services.model.log_prefix import LogPrefix
from services.model.server_runs import is_same_run
from services.model.topology.merging import has_lossless_settings
from services.planning.candidates import assess
from services.planning.eligibility import PromotionPolicy
from services.planning.fitness import why_closed
from services.planning.frozen_cluster import FrozenCluster


def may_stay_master(frozen: FrozenCluster, policy: PromotionPolicy, polled: Sequence[Instance]) -> bool:
    """Return whether the failed master has all its data, and takes writes once its replicas reconnect.

    ``polled`` is the cluster with its strays. A restarted master is left to the durability policy.
    """
    failed = frozen.failed
    master = next((server for server in polled if server.key == failed.key), None)
    if master is None or master.checked_at <= failed.checked_at or not _has_all_data(master, frozen, policy):
        return False
    if is_excluded_from_automation(master) or why_closed(master) or describe_data_loss(master, polled):
        return False
    if master.read_only:
        gate = write_gate(WriteReason.RESTARTED, master, master, polled)
        return master.is_last_check_valid and is_pending_writable(master) and gate.is_granted
    is_unchanged = is_same_run(master.started_at, failed.started_at) and has_lossless_settings(master)
    return is_unchanged and write_gate(WriteReason.ROLLBACK, master, master, polled).is_granted


def _has_all_data(master: Instance, frozen: FrozenCluster, policy: PromotionPolicy) -> bool:
    failed = frozen.failed
    if isinstance(empty_set_for(failed, frozen.reachable), LogPrefix):
        return False  # a position does not show what a crash has cut from the binary log
    if master.is_last_check_valid:
        executed = parse_gtids_for(master, master.executed)
    elif master.may_be_waiting_for_ack and master.commit_wait is not None and master.commit_wait.executed:
        executed = parse_gtids_for(master, master.commit_wait.executed)
    else:
        return False
    if master.is_mariadb != failed.is_mariadb or failed.server_uuid not in ("", master.server_uuid):
        return False
    needed = required_gtids(failed.cluster_record, failed, (*frozen.seen, *frozen.strays))
    # MySQL omits the commits that wait for a replica, but a server that kept running has lost none.
    if master.is_mariadb or not is_same_run(master.started_at, failed.started_at):
        for replica in assess(failed, frozen.reachable, policy, frozen.unreachable):
            if replica.unknown:
                return False
            needed |= replica.holds
    return not needed - executed
