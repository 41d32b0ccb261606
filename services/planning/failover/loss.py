"""Estimates which transactions a promotion would lose."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from services.model.gtid_text import parse_gtids
from services.model.holdings import empty_set_for, executed_by, replica_transactions
from services.model.instance import Instance
from services.model.log_prefix import LogPrefix
from services.model.lossless import why_not_lossless
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.plurals import pluralize
from services.model.records.exposure import Exposure
from services.model.topology.outside_readers import outside_readers
from services.planning.candidates import Candidate
from services.planning.frozen_cluster import FrozenCluster

_MAX_CHARACTERS = 1000


@dataclass(frozen=True, slots=True, kw_only=True)
class Loss:
    """The minimum loss: the failed master's last known transactions that no reachable replica has."""

    at_least: int  # the number of transactions
    transactions: str = ""
    is_known: bool = True
    """False if the master's executed transactions are unknown."""
    unprotected: str = ""
    """The reason why further acknowledged writes may be lost, or "" under lossless semi-sync."""


def estimate_loss(failed: Instance, reachable: Sequence[Instance], abandoned: str = "") -> Loss:
    """Count the transactions that a promotion would lose, including the plan's ``abandoned`` ones."""
    none = empty_set_for(failed, reachable)
    missing = executed_by(failed, like=none)
    for replica in reachable:
        holdings = replica_transactions(failed, replica, none)
        missing = missing - holdings.executed - holdings.retrieved
    if not isinstance(none, LogPrefix):
        missing = missing | parse_gtids(abandoned, mariadb=isinstance(none, MariadbGtidSet))
    return Loss(
        at_least=missing.count or int(bool(abandoned)),
        transactions=str(missing) or abandoned,
        is_known=bool(executed_by(failed, like=missing)),
        unprotected=why_not_lossless(failed),
    )


def known_exposure(frozen: FrozenCluster, abandoned: str) -> Exposure | None:
    """Return the readers of the failed master, if it is already known that its successor lacks something."""
    failed = frozen.failed
    if not (readers := outside_readers(failed, frozen.members)):
        return None
    lost = estimate_loss(failed, frozen.reachable, abandoned).transactions.replace("\n", "")[:_MAX_CHARACTERS]
    exposure = Exposure(server=failed.key, cluster_id=frozen.cluster_id, readers=readers, gtids=(lost,))
    return exposure if lost else None


def describe_known_loss(failed: Instance, candidates: Sequence[Candidate]) -> str:
    """Describe the transactions that a promotion is known to lose. The actual loss may be larger."""
    missing = executed_by(
        failed, like=empty_set_for(failed, [candidate.instance for candidate in candidates])
    )
    for candidate in candidates:
        missing = missing - candidate.holds
    if isinstance(missing, LogPrefix):
        return _loss_by_position(failed, missing)
    if not executed_by(failed, like=missing):
        return f"the executed GTID set of {failed.key} is unknown"
    seen = f"was last seen to have ({failed.last_seen_timestamp or 'at an unknown time'})"
    if not missing:
        return f"writes after {failed.last_seen_timestamp or 'the last poll'} may be missing"
    count = pluralize(missing.count, "transaction")
    return f"at least {count} that {failed.key} {seen} would be lost: {missing}"


def _loss_by_position(failed: Instance, left: LogPrefix) -> str:
    if not left:
        return f"it is unknown whether {failed.key} wrote more than its replicas retrieved"
    when = failed.last_seen_timestamp or "at an unknown time"
    return f"no replica has the transactions that {failed.key} was last seen to have ({when}) {left}"
