"""Plans a takeover, in which a replica replaces a running master.

All possible checks and preparations happen while the master is writable. Writes pause for a single step,
``SWITCH``, which sets the old master read-only, waits for the new one to catch up, and makes it writable.
Steps in the same stage run during the pause. Earlier steps can be rolled back; later ones are idempotent.

A forced takeover skips replicas that cannot be moved, and kills connections that block the switch.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from services.cluster_record.leftover_channels import leftover_channel_advice
from services.cluster_record.write_gate import WriteDecision, WriteReason, write_gate
from services.model.advice import Command
from services.model.advice_kinds import AdviceKind
from services.model.binlog_gap import updates_variable
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.proxies import PROXY_FIX, describe_silence
from services.model.watched_backend import backend_warning
from services.planning.candidates import assess
from services.planning.compatibility import ReplicationPolicy, why_cannot_follow, why_cannot_follow_successor
from services.planning.control_replication import disable_source_step, threads_to_keep
from services.planning.control_subject import step
from services.planning.credentials import credentials_fix
from services.planning.eligibility import PromotionPolicy, replicates_by_gtid
from services.planning.external_sources import (
    attach_external_steps,
    detach_external_steps,
    move_warnings,
    why_filters_would_return,
    why_not_movable,
)
from services.planning.fitness import drawbacks, why_unrouted
from services.planning.mysql_shell import shell_warning
from services.planning.operations.group_takeover import plan_group_takeover
from services.planning.plan import Plan, Refusal, SemiSync, Step, StepList
from services.planning.ranking import rank
from services.planning.read_only_notes import made_writable_note, stays_read_only_note
from services.planning.scheduled_events import enable_events_steps, events_warning, stop_scheduler_steps
from services.planning.semi_sync.blocking_check import first_shortage, is_acknowledging
from services.planning.step_kinds import StepKind
from services.planning.step_options import ExternalOptions, SemiSyncOptions, SwitchOptions, TakeoverOptions
from services.planning.unlogged_successor import (
    cut_off_reasons,
    cut_off_stages,
    starved_replicas,
    why_logs_needed,
)
from services.planning.writable_steps import writable_step

END_TRANSACTIONS = "end-transactions"
"""The request argument that allows killing connections that block the switch."""
ACCEPT_LOSS = "accept-loss"
"""The parameter that lets a forced takeover proceed even if transactions are lost."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TakeoverPolicy:
    promotion: PromotionPolicy = field(default_factory=PromotionPolicy)
    replication: ReplicationPolicy = field(default_factory=ReplicationPolicy)
    queries_account: bool = True
    """Whether ``ReplicationUser`` or ``ReplicationCredentialsQuery`` is configured."""
    may_choose: bool = False
    """Whether to choose among several replicas when the request does not name one."""
    forced: bool = False
    accepts_loss: bool = False
    """Whether the request has ``--accept-loss`` or, for a graceful takeover, ``--force``."""


def plan_takeover(
    master: Instance,
    instances: Sequence[Instance],
    policy: TakeoverPolicy,
    designated: InstanceKey = NO_KEY,
    *,
    name: str = "graceful-master-takeover",
    argument: str = "",
) -> Plan | Refusal:
    """Plan a takeover by the best eligible direct replica, or return why the best one cannot take over.

    ``instances`` are the cluster's servers and side replicas. ``argument`` is "" or END_TRANSACTIONS.
    """
    needed = [proxy for proxy in master.silent_proxies if proxy.is_needed and proxy.writer != designated]
    if needed and not (policy.forced or policy.accepts_loss):
        return Refusal.because(
            f"{describe_silence(needed)}, so clients there would stay on the old master: fix each proxy "
            f"({PROXY_FIX}); --force (?force=true) overrides this"
        )
    if master.is_group_member:
        switch = plan_group_takeover(
            master,
            instances,
            policy.promotion,
            designated,
            may_choose=policy.may_choose,
            is_forced=policy.forced or policy.accepts_loss,
        )
        return replace(switch, name=name) if isinstance(switch, Plan) else switch
    replicas = [peer for peer in instances if peer.master_key == master.key and peer.key != master.key]
    members = [replica for replica in replicas if not _is_side_replica(replica, master)]
    if reason := _why_no_candidate(master, members, policy, designated) or _why_cannot_demote(
        master, instances, policy
    ):
        return Refusal.because(reason)
    if not policy.forced and (reason := why_not_movable(master) or why_filters_would_return(master, members)):
        return Refusal.because(reason)
    promotion = replace(policy.promotion, is_takeover=True)
    ranked = rank(master, assess(master, members, promotion), promotion)
    options = [option for option in ranked if designated in (NO_KEY, option.candidate.key)]
    refusal = None
    for chosen in (entry.candidate.instance for entry in options if not entry.bans):
        plan = _plan_for(master, chosen, instances, policy, policy.forced or argument == END_TRANSACTIONS)
        if isinstance(plan, Plan):
            return replace(plan, name=name)
        refusal = refusal or plan
    bans = "; ".join(
        f"{entry.candidate.key} cannot be promoted: {', '.join(entry.bans)}" for entry in options
    )
    return refusal or Refusal.because(
        bans if designated != NO_KEY else f"no replica can replace {master.key}: {bans}"
    )


def _is_side_replica(replica: Instance, master: Instance) -> bool:
    return replica.has_several_sources and replica.cluster_name != master.cluster_name


def _why_no_candidate(
    master: Instance, replicas: Sequence[Instance], policy: TakeoverPolicy, designated: InstanceKey
) -> str:
    keys = [replica.key for replica in replicas]
    if not keys:
        return f"{master.key} has no replica to promote"
    if designated != NO_KEY:
        return (
            ""
            if designated in keys
            else f"{designated} must be directly replicating from the master {master.key}"
        )
    if len(keys) > 1 and not policy.may_choose:
        return (
            f"GracefulMasterTakeover: target instance not indicated; {master.key} has {len(keys)} replicas: "
            f"name the one to promote ({', '.join(map(str, keys))})"
        )
    return ""


def _why_cannot_demote(master: Instance, instances: Sequence[Instance], policy: TakeoverPolicy) -> str:
    if not master.is_last_check_valid:
        return f"{master.key} is unreachable: use recover to replace a dead master"
    if not policy.forced and (leftover := leftover_channel_advice(master)):
        return leftover
    if master.holds_backend:
        return ": ".join(backend_warning(master))
    if master.is_mariadb and not master.is_replica and not policy.queries_account:
        return (
            f"{master.key} could not replicate from the new master, because MariaDB does not store the "
            f"replication account in a table: {credentials_fix(instances)}"
        )
    return ""


def _plan_for(
    master: Instance,
    chosen: Instance,
    instances: Sequence[Instance],
    policy: TakeoverPolicy,
    kills_blockers: bool,
) -> Plan | Refusal:
    gate = write_gate(WriteReason.TAKEOVER, chosen, master, instances, override=True)
    # A group is never set read-only, so it would keep accepting writes alongside the new master.
    if group := next((item for item in gate.objections if item.kind is AdviceKind.NO_GROUP), None):
        return Refusal.because(
            f"{chosen.key} cannot take over: {group.cause}; change the writer within the group instead"
        )
    unrouted = why_unrouted(chosen)
    if unrouted and not (policy.forced or policy.accepts_loss):
        return Refusal.because(f"{chosen.key} {unrouted}; --force (?force=true) overrides this")
    siblings = [
        peer
        for peer in instances
        if peer.master_key == master.key and peer.key not in (master.key, chosen.key)
    ]
    starved = starved_replicas(chosen, master, instances)
    in_service = [peer for peer in siblings if not peer.is_downtimed and not _is_side_replica(peer, master)]
    dependent = [] if chosen.log_replica_updates_enabled else [*in_service, *starved]
    if dependent and not policy.forced:
        return Refusal.because(
            f"{chosen.key} {why_logs_needed(chosen, dependent)}: enable it and restart {chosen.key}, or run "
            f"{Command('force-master-takeover', master.key, other=chosen.key)}"
        )
    skipped = cut_off_reasons(chosen, starved)
    for sibling in siblings:
        if not chosen.log_replica_updates_enabled:
            skipped[sibling.key] = (
                f"it stays a replica of {master.key}, because {updates_variable(chosen)} is OFF on "
                f"{chosen.key}: once it has caught up, run "
                f"{Command('relocate', sibling.key, other=chosen.key)}"
            )
        elif why := "" if sibling.is_downtimed else _why_cannot_move(sibling, chosen, policy):
            if not policy.forced and not _is_side_replica(sibling, master):
                return Refusal.because(
                    f"{sibling.key} cannot replicate from {chosen.key}: {why}; downtime it to skip it "
                    f"({Command('begin-downtime', sibling.key, '-r takeover')})"
                )
            skipped[sibling.key] = f"it stays a replica of {master.key}: {why}"
    check = why_cannot_follow if chosen.log_replica_updates_enabled else why_cannot_follow_successor
    why = check(master, chosen, policy.replication) if not master.is_replica else ""
    if why := why or why_filters_would_return(master, (chosen, *siblings)):
        skipped[master.key] = f"it stays read-only and does not become a replica: {why}"
    followers = [peer for peer in siblings if not peer.is_downtimed and peer.key not in skipped]
    planner = _TakeoverPlanner(
        master, chosen, followers, instances, old_follows=master.key not in skipped, policy=policy
    )
    steps = planner.steps(
        gate, kills_blockers, enable_events_steps(master, chosen, policy.promotion.durability)
    )
    if shortage := first_shortage(steps, instances):
        return Refusal.because("; ".join((str(shortage), *(f"{key}: {why}" for key, why in skipped.items()))))
    downtimed = (
        f"{peer.key} is downtimed and stays a replica of {master.key}"
        for peer in siblings
        if peer.is_downtimed and peer.key not in skipped
    )
    unchecked = [f"without GTID it is unknown whether {chosen.key} has errant transactions"]
    warnings = (
        gate.warning,
        _read_only_warning(master, chosen),
        *(f"{chosen.key} {text}" for text in (unrouted, *drawbacks(chosen, master)) if text),
        *map(str, chosen.exposures),
        events_warning(master, policy.promotion.durability),
        *move_warnings(master),
        shell_warning(master, instances),
    )
    return Plan(
        name="",
        subject=master.key,
        successor=chosen.key,
        steps=steps,
        left_out=skipped,
        warning="; ".join(filter(None, warnings)),
        notes=(
            *(f"{key}: {why}" for key, why in skipped.items()),
            *downtimed,
            *([] if replicates_by_gtid(chosen) else unchecked),
        ),
    )


def _read_only_warning(master: Instance, chosen: Instance) -> str:
    if master.is_standby:
        return stays_read_only_note(master, chosen.key)
    return made_writable_note(master, chosen.key) if master.read_only else ""


def _why_cannot_move(sibling: Instance, chosen: Instance, policy: TakeoverPolicy) -> str:
    if not sibling.is_last_check_valid:
        return f"it is unreachable: {sibling.last_check_error}"
    if not _moves_by_gtid(sibling, chosen) and (not sibling.replication_running or sibling.sql_delay_seconds):
        return "it is stopped or delayed, and without GTID both must reach the same position"
    return why_cannot_follow(sibling, chosen, policy.replication)


def _moves_by_gtid(sibling: Instance, chosen: Instance) -> bool:
    return replicates_by_gtid(sibling) and replicates_by_gtid(chosen)


class _TakeoverPlanner:
    """Orders a takeover's steps so that each master has enough semi-sync replicas while it is writable."""

    def __init__(
        self,
        old: Instance,
        new: Instance,
        followers: Sequence[Instance],
        cluster: Sequence[Instance],
        *,
        old_follows: bool,
        policy: TakeoverPolicy,
    ) -> None:
        self._forced, self._accepts_loss = policy.forced, policy.forced and policy.accepts_loss
        self._may_stay_unlocked = policy.forced or policy.accepts_loss
        self._old, self._new, self._followers, self._cluster = old, new, followers, cluster
        self._needs_channel = old_follows and not old.is_replica
        is_connected = self._needs_channel or old.receiver_state is ThreadState.RUNNING
        self._old_acknowledges = is_connected and old.semi_sync_available
        self._wait_count = max(1, old.semi_sync_master_wait_count) if old.semi_sync_master_enabled else 0
        self._starved = starved_replicas(new, old, cluster)
        self._by_position = not replicates_by_gtid(new)

    def steps(self, gate: WriteDecision, kills_blockers: bool, last: Sequence[Step]) -> tuple[Step, ...]:
        old, new, steps = self._old, self._new, StepList()
        before, during, after = self._schedule_moves()
        check = step(
            new,
            StepKind.CHECK_TAKEOVER,
            f"catch up with {old.key}, and wait for long-running writes on it to finish",
            source=old.key,
            by_position=self._by_position,
            options=TakeoverOptions(kills_blockers=kills_blockers),
        )
        steps.add_stage([check])  # Check first too, so that no replica is moved to a lagging candidate.
        removal = ExternalOptions(moves=True, needs_account=not self._forced, is_forced=self._accepts_loss)
        steps.add_stage(detach_external_steps(old, self._cluster, options=removal))
        for co_master_step in self._co_master_steps():
            steps.add_stage([co_master_step])
        for move in before:
            if move.kind is StepKind.MOVE_BELOW:  # Runs alone, as it also stops the candidate's SQL thread.
                steps.add_stage([move])
        steps.add_stage([move for move in before if move.kind is not StepKind.MOVE_BELOW])
        steps.add_stage(stop_scheduler_steps(old, required=not self._forced))
        steps.add_stage([check])
        for stage in cut_off_stages(new, self._starved):
            steps.add_stage(stage)
        outcome = "keep it read-only" if old.is_standby else "make it writable"
        switch = writable_step(
            gate,
            f"set {old.key} read-only, wait for {new.key} to catch up, {outcome}",
            options=SwitchOptions(
                stays_read_only=old.is_standby,
                sets_position=self._needs_channel and old.is_mariadb and not self._by_position,
                may_stay_unlocked=self._may_stay_unlocked,
            ),
            is_switch=True,
            source=old.key,
            by_position=self._by_position,
            semi_sync=SemiSync.of(old) if self._wait_count else None,
            undo="" if old.read_only else f"make {old.key} writable again",
        )
        steps.add_stage([switch, *during])
        for stage in self._cleanup_stages(after):
            steps.add_stage([replace(cleanup, required=False, undo="") for cleanup in stage])
        if not old.is_standby:
            steps.add_stage([step(new, StepKind.VERIFY, "check that it is writable")])
            steps.add_stage(last)
        return tuple(steps.made)

    def _schedule_moves(self) -> tuple[list[Step], list[Step], list[Step]]:
        """Return the steps that repoint servers to the new master before, during and after the switch."""
        old, staying = self._old, self._needed_by_old_master()
        early = [peer for peer in self._followers if peer not in staying]
        relied_on = [peer.key for peer in early if self._will_acknowledge(peer)]
        if self._forced:  # Any move may fail, so rely on the old master and as few replicas as possible.
            relied_on = relied_on[: max(0, self._wait_count - self._old_acknowledges)]
        optional = {peer.key for peer in early if self._forced or _is_side_replica(peer, old)} - set(
            relied_on
        )
        before = [self._move(peer, may_fail=peer.key in optional) for peer in early]
        during, after = list[Step](), list[Step]()
        missing = self._wait_count - len(relied_on)
        own = (peer for peer in self._cluster if peer.master_key == self._new.key)
        missing -= sum(is_acknowledging(peer) for peer in own if peer not in self._starved)
        missing -= bool(self._co_master_steps())
        if self._needs_channel:
            # Attaching the old master early verifies its channel before writes stop. On MariaDB, privileged
            # clients can write despite read_only, so its final position must be compared first.
            # A successor that does not log would refuse it for lacking the transactions that are in flight.
            is_early = self._by_position or (not old.is_mariadb and self._new.log_replica_updates_enabled)
            (before if is_early else during if missing > 0 else after).append(self._attach_old_master())
            missing -= old.semi_sync_available
        for peer in staying:
            (during if missing > 0 or not _moves_by_gtid(peer, self._new) else after).append(self._move(peer))
            missing -= 1
        return before, during, after

    def _needed_by_old_master(self) -> list[Instance]:
        """Return the replicas that the old master needs until the switch; without GTID, at most one."""
        active = [peer for peer in self._followers if is_acknowledging(peer)]
        direct = sum(is_acknowledging(peer) for peer in self._cluster if peer.master_key == self._old.key)
        by_gtid = sorted((peer for peer in active if _moves_by_gtid(peer, self._new)), key=threads_to_keep)
        by_position = [peer for peer in active if not _moves_by_gtid(peer, self._new)]
        return [*by_gtid, *by_position[:1]][: max(0, self._wait_count - (direct - len(active)))]

    def _will_acknowledge(self, replica: Instance) -> bool:
        is_stable = replica.receiver_state is ThreadState.RUNNING and not _is_side_replica(replica, self._old)
        return is_stable and replica.semi_sync_replica_enabled

    def _co_master_steps(self) -> list[Step]:
        """Return the steps that enable semi-sync on a co-master, which already replicates from its peer."""
        old = self._old
        is_able = old.semi_sync_available and old.receiver_state is ThreadState.RUNNING
        if not self._wait_count or not is_able or old.semi_sync_replica_status:
            return []
        what = f"enable replica-side semi-sync, to acknowledge the commits of {self._new.key}"
        return [
            step(
                old,
                StepKind.SEMI_SYNC_REPLICA,
                what,
                options=SemiSyncOptions(enabled=True),
                undo="disable it again",
            ),
            step(old, StepKind.RESTART_RECEIVER, "restart its IO thread"),
        ]

    def _cleanup_stages(self, after: Sequence[Step]) -> list[list[Step]]:
        old, new = self._old, self._new
        moves = [move for move in after if move.kind is not StepKind.FOLLOW]
        follow = [move for move in after if move.kind is StepKind.FOLLOW]
        off = disable_source_step(old)
        forget = attach_external_steps(new.key, old) or (
            [] if old.is_replica else [step(new, StepKind.FORGET_SOURCE, f"remove its channel to {old.key}")]
        )
        if follow:
            return [[*moves, off], follow, forget]
        # Use one stage, because the ack receiver thread sleeps for a second unless a replica disconnects.
        return [[*moves, off, *forget]]

    def _move(self, follower: Instance, *, may_fail: bool = False) -> Step:
        return step(
            follower,
            StepKind.MOVE if _moves_by_gtid(follower, self._new) else StepKind.MOVE_BELOW,
            f"replicate from {self._new.key}",
            source=self._new.key,
            source_name=self._new.unresolved_hostname,
            threads=threads_to_keep(follower),
            required=not may_fail,
            undo=f"replicate from {self._old.key} again",
        )

    def _attach_old_master(self) -> Step:
        return step(
            self._old,
            StepKind.FOLLOW,
            f"replicate from {self._new.key}, copying that server's channel settings",
            source=self._new.key,
            source_name=self._new.unresolved_hostname,
            by_position=self._by_position,
            semi_sync_replica=bool(self._wait_count) and self._old.semi_sync_available,
            undo=f"remove its channel to {self._new.key}",
        )
