"""Builds the steps that promote the chosen replica, following the rules in docs/concepts/failover.md."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from services.cluster_record.lost_data import extra_writes_from
from services.cluster_record.write_gate import WriteDecision
from services.model.advice import Command
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.plurals import pluralize
from services.model.records.durability_record import NO_RECORD, Protection
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS
from services.model.topology.outside_readers import outside_readers
from services.planning.candidates import Candidate, StallReason
from services.planning.eligibility import PromotionPolicy
from services.planning.external_sources import attach_external_steps, move_warnings
from services.planning.failover.followers import (
    Followers,
    blocked_commits_warning,
    is_lossless_failover,
    plan_followers,
    stays_stopped,
)
from services.planning.failover.loss import estimate_loss
from services.planning.failover.surplus import extraction_advice
from services.planning.fitness import closed_warning, drawbacks, is_offline, why_unrouted
from services.planning.frozen_cluster import FrozenCluster, acknowledges, was_never_seen
from services.planning.plan import FailoverPlan, RankingEntry, SemiSync, Step, StepList
from services.planning.ranking import PromotionOption
from services.planning.scheduled_events import enable_events_steps, events_warning
from services.planning.semi_sync.replica_selection import record_durability_step
from services.planning.step_kinds import StepKind
from services.planning.step_options import ApplierOptions, RepointOptions, SemiSyncOptions, Threads
from services.planning.unlogged_successor import cut_off_stages, starved_replicas
from services.planning.writable_steps import writable_step


def build_promotion_plan(
    option: PromotionOption,
    frozen: FrozenCluster,
    candidates: Sequence[Candidate],
    ranking: tuple[RankingEntry, ...],
    *,
    first_step: int,
    policy: PromotionPolicy,
    gate: WriteDecision | None,
) -> FailoverPlan:
    """Plan the promotion of a candidate. If ``gate`` is None, the successor stays read-only."""
    steps, chosen = StepList(first_step, first_stage=2), option.candidate
    key, failed = chosen.key, frozen.failed.key
    followers = plan_followers(frozen, candidates, option, policy)
    _add_catch_up(steps, option, failed)
    if followers.record != NO_RECORD:
        steps.add_stage([replace(record_durability_step(chosen.instance, followers.record), source=failed)])
    stage = next(steps.stages)
    recheck_args: dict[str, object] = {"gtid_set": str(option.has), "undo": "make it writable again"}
    if chosen.by_position:
        recheck_args |= {"gtid_set": "", "by_position": True}
    what = "recheck it, and fence it if it is reachable"
    steps.add(stage, StepKind.RECHECK_OLD_MASTER, failed, what, **recheck_args)
    _add_semi_sync(steps, stage, key, followers, required=not policy.forced)
    _add_fencing(steps, key, failed, recheck_args, policy)
    starved = starved_replicas(chosen.instance, frozen.failed, frozen.below)
    for cut_off in cut_off_stages(chosen.instance, starved):
        steps.add_stage(cut_off)
    place = str(chosen.instance.self_coordinates) if chosen.by_position else ""
    if place:
        what = f"verify that its binary log still ends at {place}, where the other replicas will start"
        steps.add(next(steps.stages), StepKind.VERIFY, key, what, place=place)
    add_repoints(steps, _add_switchover(steps, key, failed, gate), option, followers, place)
    if gate is None and policy.apply_promotion and _was_left_writable(chosen.instance, frozen):
        what = "set it read-only, as the failed master was"
        steps.add(next(steps.stages), StepKind.SET_READ_ONLY, key, what, required=False)
    _add_final_steps(steps, key, frozen.failed, policy, is_writable=gate is not None)
    if gate is not None:
        steps.add_stage(enable_events_steps(frozen.failed, chosen.instance, policy.durability))
    unrouted = why_unrouted(chosen.instance)
    closed = closed_warning(chosen.instance) or (unrouted and f"{chosen.key} {unrouted}")
    blocked = blocked_commits_warning(key, followers.semi_sync, len(followers.acknowledging))
    warning = "; ".join(filter(None, (closed, blocked)))
    consequences = tuple(_consequences(frozen, option, followers, policy))
    notes = (*consequences, *_notes(frozen.failed, option, followers, policy))
    return FailoverPlan(
        cluster_id=frozen.cluster_id,
        subject=failed,
        successor=key,
        steps=tuple(steps.made),
        ranking=ranking,
        left_out=followers.lost,
        notes=tuple(filter(None, (warning, gate.warning if gate else "", *notes))),
        consequences=consequences,
        abandoned="" if is_lossless_failover(frozen.failed, policy) else str(option.abandoned),
        acknowledging=tuple(replica.key for replica in followers.acknowledging),
        substitutes=tuple(replica.key for replica in followers.substitutes),
        closed=closed,
        warning=warning,
    )


def _was_left_writable(replica: Instance, frozen: FrozenCluster) -> bool:
    """Return whether a replica is writable but unused.

    One with writes of its own may serve clients, and one whose IO thread was stopped may be about to.
    """
    before_freeze = next((seen for seen in frozen.seen if seen.key == replica.key), replica)
    was_stopped = before_freeze.receiver_state is ThreadState.STOPPED
    return not (replica.read_only or was_stopped or extra_writes_from(replica, replica, frozen.failed))


def _add_fencing(
    steps: StepList,
    key: InstanceKey,
    failed: InstanceKey,
    recheck_args: Mapping[str, object],
    policy: PromotionPolicy,
) -> None:
    if not policy.fences:
        return
    what = f"run FenceProcesses, {'which must succeed' if policy.fence_required else 'best effort'}"
    steps.add(
        next(steps.stages), StepKind.FENCE, failed, what, source=key, required=policy.fence_required
    )  # fmt: skip
    what = "recheck it after fencing"
    steps.add(next(steps.stages), StepKind.RECHECK_OLD_MASTER, failed, what, **recheck_args)


def _add_switchover(
    steps: StepList, key: InstanceKey, failed: InstanceKey, gate: WriteDecision | None
) -> int:
    """Add the steps at the point of no return. Return the first stage in which replicas may be re-pointed."""
    if gate is not None:
        steps.add_stage([writable_step(gate, "make writable")])
    stage = next(steps.stages)
    steps.add(stage, StepKind.DEPOSE, failed, "record it as deposed", source=key)
    # Re-pointing must wait until the successor is the master: once writable, or else after the DEPOSE step.
    return stage if gate is not None else next(steps.stages)


def _add_final_steps(
    steps: StepList, key: InstanceKey, failed: Instance, policy: PromotionPolicy, *, is_writable: bool
) -> None:
    stages = steps.stages
    if policy.apply_promotion:
        # This comes last because it writes a lot, and the old settings matter only if the server restarts.
        if attach := attach_external_steps(key, failed):
            steps.add_stage(attach)
        else:
            steps.add(
                next(stages), StepKind.FORGET_SOURCE, key, "reset its replication settings", required=False
            )
        if is_writable:
            what = "verify that it is writable and its replicas are connected"
            steps.add(next(stages), StepKind.VERIFY, key, what)
    elif policy.detach_promoted:
        what = "detach it from the failed master"
        steps.add(next(stages), StepKind.DETACH, key, what, source=failed.key, required=False)


def unblock_appliers(replicas: Sequence[Candidate]) -> list[Step]:
    """Plan to disable source-side semi-sync where the SQL thread waits for replicas that do not exist.

    Writable servers are left alone, because there it could confirm waiting commits to clients.
    """
    what = "disable source-side semi-sync, which blocks its SQL thread"
    kind = StepKind.SEMI_SYNC_SOURCE_OFF
    return [
        Step(number=0, stage=0, kind=kind, instance=server.key, what=what, required=False)
        for server in (replica.instance for replica in replicas)
        if server.semi_sync_master_enabled
        and server.semi_sync_master_status
        and server.read_only
        and server.semi_sync_master_clients < max(1, server.semi_sync_master_wait_count)
    ]


def _add_catch_up(steps: StepList, option: PromotionOption, failed: InstanceKey) -> None:
    chosen, key = option.candidate, option.candidate.key
    applying = [replica for replica in option.holders if replica.unapplied_transactions]
    applying += [chosen] if option.holders or (chosen.unapplied_transactions and option.applies) else []
    steps.add_stage(unblock_appliers(applying))
    stage = next(steps.stages)
    is_held_back = not chosen.can_apply_relay_log or chosen.instance.sql_delay_seconds > 0
    if chosen.unapplied_transactions and not option.applies:
        what = f"stop its SQL thread; {chosen.unapplied_transactions} in its relay log will not be applied"
        steps.add(stage, StepKind.ABORT_APPLIER, key, what, undo="start it, if it was running")
    elif chosen.unapplied_transactions or (is_held_back and option.holders):
        what = f"apply the {chosen.unapplied_transactions.count} transactions in its relay log"
        options = ApplierOptions(starts_applier=is_held_back)
        steps.add(stage, StepKind.DRAIN, key, what, gtid_set=str(chosen.retrieved), options=options)
    for holder in option.holders:
        if holder.unapplied_transactions and holder.can_apply_relay_log:
            what = "apply its relay log, so that the candidate can fetch those transactions"
            steps.add(stage, StepKind.DRAIN, holder.key, what, gtid_set=str(holder.retrieved))
    for holder in option.holders:
        what = f"replicate from {holder.key} until it has caught up"
        steps.add(
            next(steps.stages), StepKind.FETCH_MISSING, key, what, source=holder.key,
            gtid_set=str(holder.gives), undo=f"point it back to {failed}",
            source_name=holder.instance.unresolved_hostname,
        )  # fmt: skip


def _add_semi_sync(
    steps: StepList, stage: int, key: InstanceKey, followers: Followers, *, required: bool
) -> None:
    semi_sync = followers.semi_sync
    for dismissed in followers.dismissed:
        what = f"disable semi-sync: DurabilityPolicy did not select it as a semi-sync replica of {key}"
        steps.add(
            stage,
            StepKind.SEMI_SYNC_REPLICA,
            dismissed.key,
            what,
            options=SemiSyncOptions(enabled=False),
            required=False,
        )
    if semi_sync is None:
        return
    timeout = (
        f"timeout {semi_sync.timeout_ms} ms" if semi_sync.timeout_ms < LOSSLESS_TIMEOUT_MS else "no timeout"
    )
    what = (
        f"enable source-side semi-sync: {semi_sync.wait_point}, wait count {semi_sync.wait_count}, {timeout}"
    )
    steps.add(
        stage, StepKind.SEMI_SYNC_SOURCE, key, what, semi_sync=semi_sync, undo="disable it", required=required
    )
    # This must precede the first write: a replica does not acknowledge events received without semi-sync.
    own = [
        replica.key
        for replica in followers.acknowledging
        if replica.master_key == key and not replica.semi_sync_replica_status
    ]
    for replica in own:
        what = "enable semi-sync, so that the new master can commit"
        steps.add(
            stage,
            StepKind.SEMI_SYNC_REPLICA,
            replica,
            what,
            options=SemiSyncOptions(enabled=True),
            required=False,
        )
    stage = next(steps.stages) if own else stage
    for replica in own:
        steps.add(stage, StepKind.RESTART_RECEIVER, replica, "restart its IO thread", required=False)


def add_repoints(
    steps: StepList, stage: int, option: PromotionOption, followers: Followers, place: str
) -> None:
    chosen, acknowledging = option.candidate, {replica.key for replica in followers.acknowledging}
    for replica in followers.repointed:
        steps.add(
            stage,
            StepKind.REPOINT,
            replica.key,
            f"replicate from {chosen.key}",
            source=chosen.key,
            gtid_set="" if place else str(replica.holds),
            required=False,
            place=place,
            semi_sync_replica=replica.key in acknowledging,
            source_name=chosen.instance.unresolved_hostname,
            threads=Threads.RECEIVER if stays_stopped(replica.instance) else Threads.DEFAULT,
            options=RepointOptions(discards_surplus=bool(replica.holds & option.abandoned)),
        )
    for replica in followers.left:
        is_at_risk = replica.instance.using_mariadb_gtid and replica.unapplied_transactions
        if is_at_risk and replica.instance.applier_state is ThreadState.STOPPED:
            what = "set MASTER_USE_GTID=no, so that starting its SQL thread does not discard its relay log"
            steps.add(stage, StepKind.KEEP_RELAY_LOG, replica.key, what, required=False)
        elif is_at_risk and replica.stall is StallReason.DELAYED and replica.holds & option.abandoned:
            what = "set MASTER_USE_GTID=no, so that a restart does not discard its relay log"
            options = ApplierOptions(starts_applier=True)
            steps.add(stage, StepKind.KEEP_RELAY_LOG, replica.key, what, options=options, required=False)


def _consequences(
    frozen: FrozenCluster, option: PromotionOption, followers: Followers, policy: PromotionPolicy
) -> Iterator[str]:
    failed, chosen, semi_sync = frozen.failed, option.candidate, followers.semi_sync
    if (
        not is_lossless_failover(failed, policy)
        and (loss := estimate_loss(failed, frozen.reachable)).at_least
    ):
        yield f"this loses at least {pluralize(loss.at_least, 'transaction')}: {loss.transactions}"
    holders = () if is_lossless_failover(failed, policy) else followers.left
    yield from extraction_advice(holders, option.abandoned)
    yield from (f"{chosen.key} {text}" for text in drawbacks(chosen.instance, failed))
    for holder in option.holders:
        if holder.instance.has_skipped_transaction:
            yield (
                f"{chosen.key} catches up from {holder.key}, which has skipped a transaction: if it had not "
                f"received that one itself, it lacks its rows too, so compare them with {failed.key}"
            )
    if not chosen.instance.log_replica_updates_enabled:
        yield from (f"{key} is left behind: {why}" for key, why in followers.lost.items())
    if followers.repointed and is_offline(chosen.instance):
        restart = str(Command("restart-replica", options="-i REPLICA --force"))
        yield f"its replicas connect at their next attempt once offline_mode is OFF, or after {restart}"
    known = len(frozen.reachable) + len(frozen.unreachable)
    unlisted = 0 if failed.is_unlisted_new else failed.unlisted_replicas
    if unlisted and len(failed.registered_replicas) + unlisted > known:
        yield (
            f"{failed.key} had {pluralize(unlisted, 'replica')} that SHOW REPLICAS omitted, "
            f"probably for a duplicate server_id: point each to {chosen.key} by hand"
        )
    if readers := outside_readers(failed, frozen.members):
        yield (
            f"the binary log of {failed.key} was also read by {', '.join(readers)}, which may "
            f"have received transactions that {chosen.key} lacks"
        )
    if followers.record.protection is Protection.SUSPENDED:
        yield (
            f"{chosen.key} commits without semi-sync: automatic failover is off until a replica has caught up"
        )
    if followers.record == NO_RECORD and (restore := _restore_settings(failed, chosen.instance, semi_sync)):
        yield (
            f"too few semi-sync replicas are left, so {chosen.key} commits without them; once they "
            f"are back, run SET GLOBAL {restore} there"
        )
    if (
        followers.record == NO_RECORD
        and semi_sync
        and semi_sync.wait_count < failed.semi_sync_master_wait_count
    ):
        name = chosen.instance.semi_sync_source_names.wait_count
        yield (
            f"{chosen.key} waits for only "
            f"{pluralize(semi_sync.wait_count, 'replica')}; once the lost ones are "
            f"back, run SET GLOBAL {name} = {failed.semi_sync_master_wait_count} there"
        )


def _notes(
    failed: Instance, option: PromotionOption, followers: Followers, policy: PromotionPolicy
) -> Iterator[str]:
    chosen, semi_sync = option.candidate, followers.semi_sync
    if chosen.by_position:
        yield "without GTID, errant transactions cannot be detected"
    if option.abandoned:
        is_safe = is_lossless_failover(failed, policy)
        effect = "never acknowledged to a client" if is_safe else "lost, and possibly acknowledged to clients"
        yield f"{chosen.key} cannot get {option.abandoned} from any replica: {effect}"
    if (
        chosen.stall is StallReason.STOPPED
        and option.applies
        and (chosen.unapplied_transactions or option.holders)
    ):
        yield f"the stopped SQL thread of {chosen.key} is started in order to promote it"
    for replica in followers.repointed:
        if replica.stall in (StallReason.STOPPED, StallReason.TRAPPED):
            yield f"the SQL thread of {replica.key} was stopped and stays stopped"
    yield events_warning(failed, policy.durability)
    yield from move_warnings(failed)
    if failed.external_channels and not policy.apply_promotion:
        yield "the external channel is not moved: ApplyMySQLPromotionAfterMasterFailover is false"
    if not policy.apply_promotion and failed.semi_sync_master_enabled:
        yield (
            f"{failed.key} used semi-sync, but it is not enabled on {chosen.key}: "
            "ApplyMySQLPromotionAfterMasterFailover is false"
        )
    if was_never_seen(failed) and semi_sync is None and acknowledges(chosen.instance):
        yield (
            f"{failed.key} was already down at the first poll, so its semi-sync settings are unknown: "
            f"semi-sync is not enabled on {chosen.key}"
        )


def _restore_settings(failed: Instance, promoted: Instance, semi_sync: SemiSync | None) -> str:
    """Return the assignments that restore the failed master's semi-sync settings, or "" if none differ."""
    names, assignments = promoted.semi_sync_source_names, []
    if semi_sync is not None and semi_sync.wait_no_replica != failed.semi_sync_master_wait_no_replica:
        assignments.append(f"{names.wait_no_replica} = ON")
    if semi_sync is not None and semi_sync.timeout_ms != failed.semi_sync_master_timeout_ms:
        assignments.append(f"{names.timeout} = {failed.semi_sync_master_timeout_ms}")
    return ", ".join(assignments)
