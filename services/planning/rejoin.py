"""Whether a deposed master becomes a replica of its successor, and how.

One that has transactions of its own never does.
"""

from __future__ import annotations

from dataclasses import replace

from services.planning.compatibility import uses_gtid, why_not_follow
from services.planning.control_subject import step
from services.planning.move_checks import RefusedError, Servers
from services.planning.operation import OperationPlan, OperationRefusal
from services.planning.plan import StepKind
from services.topology.gtid import GtidSyntaxError
from services.topology.gtid_text import parse_gtids
from services.topology.instance import Instance, ThreadState
from services.topology.keys import InstanceKey
from services.topology.rejoining import forgotten, own_transactions, way_back, why_not_comparable

__all__ = ["REJOIN", "plan_rejoin"]

REJOIN = "rejoin"


def plan_rejoin(
    deposed: InstanceKey, successor: InstanceKey, servers: Servers, *, queries_account: bool, had: str = ""
) -> OperationPlan | OperationRefusal:
    """``queries_account``: there is a ``ReplicationCredentialsQuery``. ``had``: what it had as a master."""
    try:
        old, new = servers.server(deposed), servers.server(successor)
        model = _model(old, new, servers, queries_account=queries_account)
        _check(old, new, servers, had)
    except (RefusedError, GtidSyntaxError) as error:
        return OperationRefusal(str(error))
    steps = [step(old, StepKind.CLOSE, "take no writes, not of privileged accounts either", argument="all")]
    if old.semi_sync_master_enabled:
        steps.append(step(old, StepKind.SEMI_SYNC_SOURCE_OFF, "wait for no acknowledgements any more"))
    steps.append(
        step(
            old,
            StepKind.REJOIN,
            f"replicate from {new.key}, if that has all its transactions, as {model.key} does"
            if model != new
            else f"replicate from {new.key}, if that has all its transactions",
            source=new.key,
            source_name=new.unresolved_hostname,
            semi_sync_replica=old.semi_sync_available and _acknowledges(model, new),
            argument=str(model.key),
            gtid_set=had,
            undo=f"forget {new.key} as its source",
        )
    )
    return OperationPlan(
        name=REJOIN,
        subject=old.key,
        steps=tuple(replace(one, number=number, stage=number) for number, one in enumerate(steps, 1)),
    )


def _acknowledges(model: Instance, new: Instance) -> bool:
    return new.semi_sync_master_enabled if model == new else model.semi_sync_replica_enabled


def _model(old: Instance, new: Instance, servers: Servers, *, queries_account: bool) -> Instance:
    """The server from which account and TLS settings are taken: a replica of the new master."""
    replicas = [one for one in servers.replicas_of(new.key) if one.key != old.key and one.is_last_check_valid]
    by_gtid = [one for one in replicas if uses_gtid(one)]
    if replicas and not by_gtid:
        raise RefusedError(f"the replicas of {new.key} do not replicate by GTID: make {old.key} one by hand")
    if not queries_account and (old.is_mariadb or not by_gtid):
        why = "MariaDB keeps it in no table" if old.is_mariadb else f"{new.key} has no replica that answers"
        raise RefusedError(
            f"the account by which {old.key} would replicate is not known, because {why}: set "
            "ReplicationCredentialsQuery"
        )
    return max(by_gtid, key=lambda one: one.semi_sync_replica_enabled, default=new)


def _check(old: Instance, new: Instance, servers: Servers, had: str) -> None:
    if old.is_replica and old.receiver_state is not ThreadState.STOPPED:
        raise RefusedError(f"{old.key} replicates from {old.master_key}")
    if new.read_only or (new.is_replica and not new.is_co_master):
        raise RefusedError(f"{new.key} is not a master that takes writes")
    reason = why_not_comparable(old, new)
    if reason:
        raise RefusedError(reason)
    if own_transactions(old, new):
        raise RefusedError(way_back(old, new))
    before, ours, theirs = (
        parse_gtids(text, mariadb=old.is_mariadb) for text in (had, old.executed, new.executed)
    )
    reason = forgotten(before, ours, theirs)
    if reason:
        raise RefusedError(f"{old.key}: {reason}; clone it from {new.key}, or tell it by its GTID settings")
    if reason := why_not_follow(old, new, servers.policy):
        raise RefusedError(f"{reason}; fix that, or clone {old.key} from {new.key}")
