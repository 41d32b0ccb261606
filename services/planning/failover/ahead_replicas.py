"""Finds unreachable replicas that had more transactions than all reachable ones.

After a power failure, the first server to come back may be one that was lagging. Without lossless semi-sync,
no other rule prevents its promotion, so the recovery can wait for the replicas that were ahead.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from services.model.holdings import empty_set_for, exclude_originated_on, replica_transactions
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.log_prefix import LogPrefix
from services.model.plurals import pluralize
from services.model.topology.merging import has_lossless_settings
from services.model.transactions import TransactionSet
from services.planning.frozen_cluster import acknowledges


@dataclass(frozen=True, slots=True)
class AheadReplica:
    """An unreachable replica that was ahead. ``what`` describes the transactions that only it has."""

    key: InstanceKey
    what: str


def find_ahead_replicas(
    failed: Instance, replicas: Sequence[Instance], *, may_give_up: bool = True
) -> tuple[AheadReplica, ...]:
    """Return the unreachable replicas that were last seen with transactions that no reachable replica has.

    Downtimed replicas are not expected back. Lossless semi-sync is left to failover rule 3, and so is a
    semi-sync replica unless ``may_give_up``: the wait for it has no limit.
    """
    reachable = [replica for replica in replicas if replica.is_last_check_valid]
    down = [replica for replica in replicas if not replica.is_last_check_valid and not replica.is_downtimed]
    is_semi_sync = failed.semi_sync_master_enabled and failed.semi_sync_master_status
    if not may_give_up and is_semi_sync and failed.required_ack_count == 1:
        down = [replica for replica in down if not acknowledges(replica)]
    if not down or not reachable or has_lossless_settings(failed):
        return ()
    none = empty_set_for(failed, reachable)
    held = none
    for replica in reachable:
        held = held | replica_transactions(failed, replica, none).all
    ahead = []
    for replica in down:
        extra = replica_transactions(failed, replica, none).all - held
        extra = extra - exclude_originated_on(extra, failed, replicas)  # errant transactions are not a loss
        if extra:
            ahead.append(AheadReplica(replica.key, _describe(extra)))
    return tuple(ahead)


def _describe(extra: TransactionSet) -> str:
    if isinstance(extra, LogPrefix):
        return f"the master's binary log up to {extra}"
    return pluralize(extra.count, "transaction")
