"""Finds unreachable replicas that had more transactions than all reachable ones.

After a power cut the first server to return may be one that lagged. Without lossless semi-sync no other rule
prevents its promotion, so the recovery can wait for the others.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.log_prefix import LogPrefix
from services.model.plurals import many
from services.model.topology.merging import has_lossless_settings
from services.model.transactions import TransactionSet
from services.planning.holdings import holdings_of, none_of, numbered_by_others

__all__ = ["Ahead", "seen_ahead"]


@dataclass(frozen=True, slots=True)
class Ahead:
    """``what`` describes the transactions that only this replica has."""

    key: InstanceKey
    what: str


def seen_ahead(failed: Instance, replicas: Sequence[Instance]) -> tuple[Ahead, ...]:
    """Unreachable replicas of the failed master that had transactions which no reachable replica has.

    Empty under lossless semi-sync, which rule 3 covers. Downtimed replicas are not expected to return.
    """
    there = [replica for replica in replicas if replica.is_last_check_valid]
    away = [replica for replica in replicas if not replica.is_last_check_valid and not replica.is_downtimed]
    if not away or not there or has_lossless_settings(failed):
        return ()
    none = none_of(failed, there)
    held = none
    for replica in there:
        held = held | holdings_of(failed, replica, none).all
    found = []
    for replica in away:
        more = holdings_of(failed, replica, none).all - held
        more = more - numbered_by_others(more, failed, replicas)  # errant ones are not lost
        if more:
            found.append(Ahead(replica.key, _in_words(more)))
    return tuple(found)


def _in_words(more: TransactionSet) -> str:
    if isinstance(more, LogPrefix):
        return f"the master's binary log up to {more}"
    return many(more.count, "transaction")
