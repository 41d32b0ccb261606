"""Plans a takeover: a replica takes the place of a master that is up.

All that can be checked or prepared is done while the master takes writes. The write pause is one step,
``SWITCH``: set the old master read-only, wait for the new one to catch up, make it writable. Other steps of
its stage run within the pause. Everything before it can be rolled back; everything after can be repeated.

A forced takeover leaves behind replicas that cannot follow, and kills connections that block the switch.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.watched_backend import backend_warning
from services.planning.compatibility import ReplicationPolicy, why_not_follow
from services.planning.eligibility import PromotionPolicy, replicates_by_gtid
from services.planning.failover.candidates import assess
from services.planning.operations.control_replication import threads_to_keep
from services.planning.operations.control_subject import step
from services.planning.plan import Plan, Refusal, SemiSync, Step, StepList
from services.planning.ranking import rank
from services.planning.scheduled_events import events_warning, moving_events, stopping_events
from services.planning.semi_sync.blocking_check import first_shortage, is_acknowledging
from services.planning.step_kinds import StepKind
from services.planning.step_options import SemiSyncOptions, TakeoverOptions
from services.planning.write_gate import Claim, Condition, Verdict, write_gate

__all__ = ["ACCEPT_LOSS", "END_TRANSACTIONS", "TakeoverPolicy", "plan_takeover"]

END_TRANSACTIONS = "end-transactions"
"""As the argument of a request: kill connections that block the switch."""
ACCEPT_LOSS = "accept-loss"
"""A parameter of forced takeovers: fail over even if transactions are lost."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TakeoverPolicy:
    """The settings that a takeover depends on."""

    promotion: PromotionPolicy = field(default_factory=PromotionPolicy)
    replication: ReplicationPolicy = field(default_factory=ReplicationPolicy)
    queries_account: bool = True
    """There is a ``ReplicationCredentialsQuery``."""
    may_choose: bool = False
    """Without a designated server, choose one of several."""
    forced: bool = False


def plan_takeover(
    master: Instance,
    instances: Sequence[Instance],
    policy: TakeoverPolicy,
    designated: InstanceKey = NO_KEY,
    *,
    name: str = "graceful-master-takeover",
    argument: str = "",
) -> Plan | Refusal:
    """For the best direct replica of ``master`` with which it is possible, or the reason against the best.

    ``instances`` are the cluster's servers and side replicas. ``argument`` is "" or END_TRANSACTIONS.
    """
    replicas = [one for one in instances if one.master_key == master.key and one.key != master.key]
    members = [one for one in replicas if not _is_side_replica(one, master)]
    if reason := _why_no_choice(master, members, policy, designated) or _why_not_master(master, policy):
        return Refusal.because(reason)
    promotion = replace(policy.promotion, is_takeover=True)
    ranked = rank(master, assess(master, members, promotion), promotion)
    options = [one for one in ranked if designated in (NO_KEY, one.candidate.key)]
    refusal = None
    for chosen in (one.candidate.instance for one in options if not one.bans):
        made = _plan_for(master, chosen, instances, policy, policy.forced or argument == END_TRANSACTIONS)
        if isinstance(made, Plan):
            return replace(made, name=name)
        refusal = refusal or made
    bans = "; ".join(f"{one.candidate.key} cannot be promoted: {', '.join(one.bans)}" for one in options)
    return refusal or Refusal.because(
        bans if designated != NO_KEY else f"no replica can take the place of {master.key}: {bans}"
    )


def _is_side_replica(replica: Instance, master: Instance) -> bool:
    return replica.has_several_sources and replica.cluster_name != master.cluster_name


def _why_no_choice(
    master: Instance, replicas: Sequence[Instance], policy: TakeoverPolicy, designated: InstanceKey
) -> str:
    keys = [one.key for one in replicas]
    if not keys:
        return f"{master.key} has no replica that could take its place"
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


def _why_not_master(master: Instance, policy: TakeoverPolicy) -> str:
    if not master.is_last_check_valid:
        return f"{master.key} is unreachable: use recover to replace a dead master"
    if master.holds_backend:
        return ": ".join(backend_warning(master))
    if master.is_mariadb and not master.is_replica and not policy.queries_account:
        return (
            f"{master.key} could not replicate from its successor, because MariaDB keeps the account for "
            "that in no table: set ReplicationCredentialsQuery"
        )
    return ""


def _plan_for(
    master: Instance,
    chosen: Instance,
    instances: Sequence[Instance],
    policy: TakeoverPolicy,
    kills_blockers: bool,
) -> Plan | Refusal:
    gate = write_gate(Claim.TAKEOVER, chosen, master, instances, override=True)
    # Nothing sets a group read-only, so it would keep taking writes beside the successor.
    if group := next((one for one in gate.objections if one.condition is Condition.NO_GROUP), None):
        return Refusal.because(
            f"{chosen.key} cannot take over: {group.text}; change the writer within the group instead"
        )
    siblings = [
        one for one in instances if one.master_key == master.key and one.key not in (master.key, chosen.key)
    ]
    left = {}
    for one in siblings:
        if why := "" if one.is_downtimed else _why_not_sibling(one, chosen, policy):
            if not policy.forced and not _is_side_replica(one, master):
                return Refusal.because(
                    f"{one.key} could not follow {chosen.key}: {why}; downtime it to leave it behind "
                    f"(`orchestray -c begin-downtime -i {one.key} -r takeover`)"
                )
            left[one.key] = f"it stays a replica of {master.key}: {why}"
    if why := why_not_follow(master, chosen, policy.replication) if not master.is_replica else "":
        left[master.key] = f"it stays read-only and does not become a replica: {why}"
    followers = [one for one in siblings if not one.is_downtimed and one.key not in left]
    order = _Takeover(
        master, chosen, followers, instances, old_follows=master.key not in left, forced=policy.forced
    )
    steps = order.steps(gate, kills_blockers, moving_events(master, chosen, policy.promotion.durability))
    if shortage := first_shortage(steps, instances):
        return Refusal.because("; ".join((str(shortage), *(f"{key}: {why}" for key, why in left.items()))))
    downtimed = (
        f"{one.key} is downtimed, and stays a replica of {master.key}" for one in siblings if one.is_downtimed
    )
    unchecked = [f"without GTID it is unknown whether {chosen.key} has errant transactions"]
    return Plan(
        name="",
        subject=master.key,
        successor=chosen.key,
        steps=steps,
        left_out=left,
        warning="; ".join(filter(None, (gate.warning, events_warning(master, policy.promotion.durability)))),
        notes=(
            *(f"{key}: {why}" for key, why in left.items()),
            *downtimed,
            *([] if replicates_by_gtid(chosen) else unchecked),
        ),
    )


def _why_not_sibling(sibling: Instance, chosen: Instance, policy: TakeoverPolicy) -> str:
    if not sibling.is_last_check_valid:
        return f"it is unreachable: {sibling.last_check_error}"
    if not _moves_by_gtid(sibling, chosen) and (not sibling.replication_running or sibling.sql_delay_seconds):
        return "it is stopped or delayed, and without GTID both must reach the same position"
    return why_not_follow(sibling, chosen, policy.replication)


def _moves_by_gtid(sibling: Instance, chosen: Instance) -> bool:
    return replicates_by_gtid(sibling) and replicates_by_gtid(chosen)


class _Takeover:
    """Orders the steps so that each master has its acknowledging replicas while it is writable."""

    def __init__(
        self,
        old: Instance,
        new: Instance,
        followers: Sequence[Instance],
        cluster: Sequence[Instance],
        *,
        old_follows: bool,
        forced: bool,
    ) -> None:
        self._forced = forced
        self._old, self._new, self._followers, self._cluster = old, new, followers, cluster
        self._needs_channel = old_follows and not old.is_replica
        is_connected = self._needs_channel or old.receiver_state is ThreadState.RUNNING
        self._old_acknowledges = is_connected and old.semi_sync_available
        self._awaited = max(1, old.semi_sync_master_wait_count) if old.semi_sync_master_enabled else 0
        self._by_position = not replicates_by_gtid(new)

    def steps(self, gate: Verdict, kills_blockers: bool, last: Sequence[Step]) -> tuple[Step, ...]:
        old, new, made = self._old, self._new, StepList()
        before, during, after = self._schedule()
        check = self._of_both(
            StepKind.CHECK_TAKEOVER,
            f"catch up with {old.key}, and wait for long writes there",
            options=TakeoverOptions(kills_blockers=kills_blockers),
        )
        made.add_stage([check])  # also first, so that no replica is moved below a lagging candidate
        for one in self._co_master_steps():
            made.add_stage([one])
        for one in before:
            if one.kind is StepKind.MOVE_BELOW:  # which stops the SQL thread of the candidate too
                made.add_stage([one])
        made.add_stage([one for one in before if one.kind is not StepKind.MOVE_BELOW])
        made.add_stage(stopping_events(old, required=not self._forced))
        made.add_stage([check])
        switch = gate.step(
            f"set {old.key} read-only, wait for {new.key} to catch up, make it writable",
            is_switch=True,
            source=old.key,
            by_position=self._by_position,
            semi_sync=SemiSync.of(old) if self._awaited else None,
            undo="" if old.read_only else f"make {old.key} writable again",
        )
        made.add_stage([switch, *during])
        for stage in self._clean_up(after):
            made.add_stage([replace(one, required=False, undo="") for one in stage])
        made.add_stage([step(new, StepKind.VERIFY, "check that it is writable")])
        made.add_stage(last)
        return tuple(made.made)

    def _schedule(self) -> tuple[list[Step], list[Step], list[Step]]:
        """The servers that are pointed to the new master before, during and after the switch."""
        old, staying = self._old, self._staying()
        early = [one for one in self._followers if one not in staying]
        relied_on = [one.key for one in early if self._will_acknowledge(one)]
        if self._forced:  # any move may fail, so rely on the old master and on as few others as possible
            relied_on = relied_on[: max(0, self._awaited - self._old_acknowledges)]
        optional = {one.key for one in early if self._forced or _is_side_replica(one, old)} - set(relied_on)
        before = [self._move(one, may_fail=one.key in optional) for one in early]
        during, after = list[Step](), list[Step]()
        short = self._awaited - len(relied_on)
        short -= sum(is_acknowledging(one) for one in self._cluster if one.master_key == self._new.key)
        short -= bool(self._co_master_steps())
        if self._needs_channel:
            # Following early proves that it works before writes stop. On MariaDB, privileged clients can
            # write despite read_only, so its final position is compared first.
            is_early = self._by_position or not old.is_mariadb
            (before if is_early else during if short > 0 else after).append(self._follow())
            short -= old.semi_sync_available
        for one in staying:
            (during if short > 0 or not _moves_by_gtid(one, self._new) else after).append(self._move(one))
            short -= 1
        return before, during, after

    def _staying(self) -> list[Instance]:
        """The followers that the old master needs until the switch. Without GTID, one at most."""
        able = [one for one in self._followers if is_acknowledging(one)]
        direct = sum(is_acknowledging(one) for one in self._cluster if one.master_key == self._old.key)
        by_gtid = sorted((one for one in able if _moves_by_gtid(one, self._new)), key=threads_to_keep)
        by_position = [one for one in able if not _moves_by_gtid(one, self._new)]
        return [*by_gtid, *by_position[:1]][: max(0, self._awaited - (direct - len(able)))]

    def _will_acknowledge(self, follower: Instance) -> bool:
        is_certain = follower.receiver_state is ThreadState.RUNNING and not _is_side_replica(
            follower, self._old
        )
        return is_certain and follower.semi_sync_replica_enabled

    def _co_master_steps(self) -> list[Step]:
        """A co-master already replicates from its successor, but perhaps without semi-sync."""
        old = self._old
        is_able = old.semi_sync_available and old.receiver_state is ThreadState.RUNNING
        if not self._awaited or not is_able or old.semi_sync_replica_status:
            return []
        what = f"enable replica-side semi-sync, to acknowledge for {self._new.key}"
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

    def _clean_up(self, after: Sequence[Step]) -> list[list[Step]]:
        old, new = self._old, self._new
        moves = [one for one in after if one.kind is not StepKind.FOLLOW]
        follow = [one for one in after if one.kind is StepKind.FOLLOW]
        off = step(old, StepKind.SEMI_SYNC_SOURCE_OFF, "disable source-side semi-sync")
        forget = (
            [] if old.is_replica else [step(new, StepKind.FORGET_SOURCE, f"forget {old.key} as its source")]
        )
        if follow:
            return [[*moves, off], follow, forget]
        # Together: the thread for acknowledgements sleeps for a second unless a replica disconnects.
        return [[*moves, off, *forget]]

    def _of_both(self, kind: StepKind, what: str, **more: object) -> Step:
        return step(self._new, kind, what, source=self._old.key, by_position=self._by_position, **more)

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

    def _follow(self) -> Step:
        return step(
            self._old,
            StepKind.FOLLOW,
            f"replicate from {self._new.key}, with a copy of its channel",
            source=self._new.key,
            source_name=self._new.unresolved_hostname,
            by_position=self._by_position,
            semi_sync_replica=bool(self._awaited) and self._old.semi_sync_available,
            undo=f"forget {self._new.key} as its source",
        )
