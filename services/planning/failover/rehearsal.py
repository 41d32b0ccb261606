"""Predicts a failover with the real planning code, from either the latest polls or a recorded recovery."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

from services.model.binlog_gap import updates_variable
from services.model.durability_policy import reconnect_loses_relay_log
from services.model.holdings import empty_set_for
from services.model.instance import Instance, ThreadState
from services.model.log_prefix import LogPrefix
from services.model.topology.merging import has_lossless_settings
from services.planning.eligibility import PromotionPolicy, restrict_to_co_master
from services.planning.failover.failover_plan import plan_drain, plan_freeze, plan_promotion
from services.planning.failover.loss import Loss, estimate_loss
from services.planning.failover.poll_moments import extrapolate_replicas
from services.planning.fitness import is_offline
from services.planning.frozen_cluster import FrozenCluster, acknowledges, indirect_replicas
from services.planning.mysql_shell import shell_warning
from services.planning.plan import FailoverPlan, Refusal, Step

_FIRST_PROMOTION_STEP = 100
_SEMI_SYNC_REPLICA_CHECKS: tuple[tuple[Callable[[Instance], bool], str], ...] = (
    (
        lambda replica: replica.sql_delay_seconds > 0 or replica.has_replication_filters,
        "semi-sync is enabled on {} (delayed or filtered): a failover is refused if only such a "
        "replica received the last commit; disable it there with disable-semi-sync-replica",
    ),
    (
        lambda replica: replica.applier_state is ThreadState.STOPPED,
        "semi-sync is enabled on {} (SQL thread stopped): a failover is refused if only such a replica "
        "received the last commit and cannot apply it; start that thread with start-replica",
    ),
    (
        lambda replica: replica.using_mariadb_gtid,
        "MariaDB with GTID discards the relay log at a restart of {}, so a failover is refused if such a "
        "replica crashes together with the master",
    ),
    (
        lambda replica: replica.relay_log_recovery and not replica.using_mariadb_gtid,
        "relay_log_recovery is ON on {}: every restart discards the relay log, which may hold the only copy "
        "of acknowledged writes; set it to OFF",
    ),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Rehearsal:
    decided: FailoverPlan | Refusal
    steps: tuple[Step, ...]
    """All steps, beginning with the freeze. If the promotion is refused, the IO threads are restarted."""
    loss: Loss
    caveats: tuple[str, ...] = ()
    """Warnings about settings that weaken the lossless guarantee, or keep clients from following."""


def rehearse(
    cluster_id: str,
    master: Instance,
    replicas: Sequence[Instance],
    policy: PromotionPolicy,
    cluster: Sequence[Instance] = (),
    *,
    side_replicas: Sequence[Instance] = (),
    strays: Sequence[Instance] = (),
    predicts_locks: bool = False,
) -> Rehearsal:
    """Return the plan or refusal that a failover would produce now, including the ranking of the replicas.

    ``predicts_locks`` assumes that a lock which blocks an SQL thread is neither released nor killed.
    """
    seen, policy = extrapolate_replicas(master, replicas), restrict_to_co_master(master, replicas, policy)
    blocked = {
        replica.key: f"its SQL thread is blocked by a client ({replica.applier_lock_wait})"
        for replica in replicas
        if replica.is_applier_blocked and predicts_locks
    }
    policy = replace(policy, unfit={**blocked, **policy.unfit})
    frozen = FrozenCluster(
        cluster_id=cluster_id,
        failed=master,
        reachable=tuple(replica for replica in seen if replica.is_last_check_valid),
        unreachable=tuple(replica for replica in seen if not replica.is_last_check_valid),
        below=(*indirect_replicas(master, cluster), *side_replicas),
        strays=tuple(strays),
    )
    steps = plan_freeze(cluster_id, master, seen).steps
    drain = plan_drain(frozen, policy, first_step=len(steps) + 1)
    if drain is not None:
        steps += tuple(replace(step, stage=step.stage + 1) for step in drain.steps)
        frozen, policy = _apply_drain(frozen, policy, drain)
    decided = plan_promotion(frozen, policy, first_step=_FIRST_PROMOTION_STEP)
    if isinstance(decided, FailoverPlan):
        before = max((step.stage for step in steps), default=0)
        first = min(step.stage for step in decided.steps)
        steps += tuple(replace(step, stage=step.stage + before + 1 - first) for step in decided.steps)
    return Rehearsal(
        decided=decided,
        steps=steps,
        loss=estimate_loss(
            master, frozen.reachable, decided.abandoned if isinstance(decided, FailoverPlan) else ""
        ),
        caveats=tuple(caveats(master, replicas)),
    )


def _apply_drain(
    frozen: FrozenCluster, policy: PromotionPolicy, drain: FailoverPlan
) -> tuple[FrozenCluster, PromotionPolicy]:
    """Simulate the state after the replicas without GTID in ``drain`` have applied their relay logs."""
    able = frozenset(step.instance for step in drain.steps)
    reachable = tuple(
        replace(replica, exec_coordinates=replica.read_coordinates, applier_state=ThreadState.RUNNING)
        if replica.key in able
        else replica
        for replica in frozen.reachable
    )
    return replace(frozen, reachable=reachable), replace(policy, drained=able)


def caveats(master: Instance, replicas: Sequence[Instance]) -> Iterator[str]:
    yield from filter(None, [shell_warning(master, replicas)])
    if len(replicas) > 1 and isinstance(empty_set_for(master, replicas), LogPrefix):
        effect = (
            ", and without it commits on the new master may hang" if has_lossless_settings(master) else ""
        )
        yield f"without GTID, a replica that is behind the promoted one is lost{effect}: enable GTID"
    if replicas[1:] and not any(replica.log_replica_updates_enabled for replica in replicas):
        yield (
            f"{updates_variable(replicas[0])} is OFF on all replicas: unless they have received the same "
            "transactions, a failover must be forced, and loses those that are behind; enable it"
        )
    may_be_ahead = (one for one in replicas if acknowledges(one) or not has_lossless_settings(master))
    if replicas[1:] and (names := [str(replica.key) for replica in may_be_ahead if is_offline(replica)]):
        yield (
            f"offline_mode is ON on {', '.join(names)}: if no other replica has the last commits, that one "
            "is promoted, and applications wait until you run SET GLOBAL offline_mode = OFF there"
        )
    if not has_lossless_settings(master):
        stopped = (one for one in replicas if one.is_receiving and one.applier_state is ThreadState.STOPPED)
        if replicas[1:] and (
            names := [str(replica.key) for replica in stopped if not replica.last_sql_errno]
        ):
            yield (
                f"the SQL thread is stopped on {', '.join(names)}: a failover is refused if only such a "
                "replica received the last commit, until you run start-replica"
            )
        return
    for applies, text in _SEMI_SYNC_REPLICA_CHECKS:
        if names := [str(replica.key) for replica in replicas if acknowledges(replica) and applies(replica)]:
            yield text.format(", ".join(names))
    trapped = (
        peer
        for peer in replicas
        if any(
            reconnect_loses_relay_log(peer, source) for source in (master, *replicas) if source is not peer
        )
    )
    if names := [str(replica.key) for replica in trapped]:
        yield (
            f"{', '.join(names)} cannot take over acknowledging commits: reconnecting with a stopped SQL "
            "thread would discard the relay log, whose transactions another server has purged; start it"
        )
    if names := [str(server.key) for server in (master, *replicas) if server.sync_binlog not in (None, 1)]:
        yield (
            f"sync_binlog is not 1 on {', '.join(names)}: after a power loss, the binary log there can lack "
            "acknowledged writes"
        )
