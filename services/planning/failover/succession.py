"""Applies the cluster record and the write gate to a failover."""

from __future__ import annotations

from dataclasses import replace

from services.cluster_record.lost_data import (
    clear_error_1236,
    describe_data_loss,
    master_before_data_loss,
    parse_gtids_for,
    replicas_with_lost_data,
    shares_history,
    transactions_on,
)
from services.cluster_record.required_gtids import logged_on
from services.cluster_record.write_gate import WriteDecision, WriteReason, write_gate
from services.model.advice import Command, Prose
from services.model.gtid_text import format_gtids
from services.model.holdings import authored_by, exclude_originated_on, executed_by
from services.model.instance import Instance
from services.model.log_prefix import LogPrefix
from services.model.records.cluster_record import ClusterKind, MemberState, Role, WriteState
from services.model.rejoin_state import rebuild_advice, skipped_transactions
from services.model.transactions import TransactionSet
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.refusals import (
    accept_loss_advice,
    missing_required_gtids,
)
from services.planning.failover.surplus import MAX_ABANDONED_TRANSACTIONS
from services.planning.frozen_cluster import FrozenCluster, was_never_seen
from services.planning.plan import Cause, FailoverPlan, Refusal, RefusalCode
from services.planning.ranking import PromotionOption
from services.planning.read_only_notes import made_writable_note, stays_read_only_note
from services.planning.step_kinds import StepKind
from services.planning.step_options import OldMasterOptions
from services.planning.unlogged_successor import starved_replicas, why_logs_needed


class SuccessionCheck:
    """Checks a failover against the cluster record, and adjusts ``frozen`` and ``policy`` for the ranking."""

    def __init__(self, frozen: FrozenCluster, policy: PromotionPolicy) -> None:
        if was_never_seen(frozen.failed) and (record := frozen.failed.cluster_record).external_channels:
            is_read_only = record.writes is not WriteState.WRITABLE
            known = replace(frozen.failed, external_channels=record.external_channels, read_only=is_read_only)
            frozen = replace(frozen, failed=known)
        self._polled = failed = frozen.failed
        ahead, are_all_ahead = replicas_with_lost_data(failed.cluster_record)
        self._loss = (
            describe_data_loss(failed, (*frozen.reachable, *frozen.unreachable))
            if failed.read_only and not was_never_seen(failed)
            else ""
        )
        is_reverting = policy.forced and are_all_ahead
        self._is_replaced = bool(self._loss) or is_reverting
        self._diverged = {
            peer.key for peer in ahead if peer.state is MemberState.DIVERGED and not is_reverting
        }
        if self._is_replaced:
            policy = replace(policy, keeps_surplus=True)
            frozen = replace(
                frozen,
                failed=master_before_data_loss(failed) if self._loss else failed,
                reachable=clear_error_1236(frozen.reachable),
                seen=clear_error_1236(frozen.seen),
            )
        if self._diverged:  # on these replicas, the same GTIDs may identify different transactions
            frozen = replace(
                frozen,
                reachable=tuple(peer for peer in frozen.reachable if peer.key not in self._diverged),
                unreachable=tuple(peer for peer in frozen.unreachable if peer.key not in self._diverged),
            )
        executed = frozen.failed.executed
        unfit = {peer.key: why for peer in frozen.reachable if (why := _why_unfit(peer, failed, executed))}
        if unfit and not policy.forced:
            policy = replace(policy, unfit={**policy.unfit, **unfit})
        for peer in () if policy.may_leave_replicas else frozen.reachable:
            if why := why_logs_needed(peer, starved_replicas(peer, failed, frozen.below)):
                policy = replace(policy, unfit={peer.key: why, **policy.unfit})
        self.frozen, self.policy = frozen, policy

    def refusal(self, best: PromotionOption | None) -> Refusal | None:
        """Return a refusal if the cluster record or the write gate forbids promoting the best replica."""
        failed, way = self._polled, accept_loss_advice(self._polled.key)
        if self.policy.forced:
            return None
        if best is None:
            if not self._diverged or self.frozen.reachable:
                return None
            text = f"{failed.key} has lost data, and may have accepted writes since that its replicas lack"
            return Refusal(cause=Cause(RefusalCode.NOT_COMPARABLE, text), way=way)
        gate = self._ask_gate(best)  # applies even if a hook will make the successor writable
        if not gate.is_granted and not self._is_standby(best):
            return Refusal(
                cause=Cause(RefusalCode.WRITE_GATE, gate.objections[0].cause), way=gate.objections[0].fix
            )
        return None if isinstance(best.has, LogPrefix) else self._check_data(best)

    def _check_data(self, best: PromotionOption) -> Refusal | None:
        if self._loss and (text := self._why_loss_remains(best)):
            return Refusal(
                cause=Cause(RefusalCode.NOT_COMPARABLE, text), way=accept_loss_advice(self._polled.key)
            )
        return self._check_strays(best)

    def _check_strays(self, best: PromotionOption) -> Refusal | None:
        """Refuse if a member outside the tree has required transactions that the best replica lacks.

        So does a large backlog, which a failover leaves behind on a replica that cannot apply it in time.
        """
        failed = self.frozen.failed
        if not self.frozen.strays:
            return None
        required = missing_required_gtids(self.frozen, best)
        inherited = exclude_originated_on(logged_on(failed) - best.has, failed, ())

        def lacking(holder: Instance) -> TransactionSet:
            held = transactions_on(holder, failed)
            is_large = (inherited & held).count > MAX_ABANDONED_TRANSACTIONS
            return held & (inherited if is_large else required)

        holder = max(self.frozen.strays, key=lambda stray: (lacking(stray).count, stray.is_last_check_valid))
        return self._refusal_for(holder, lacking(holder)) if lacking(holder) else None

    def _refusal_for(self, holder: Instance, missing: TransactionSet) -> Refusal:
        key = self.frozen.failed.key
        text = f"{holder.key} has {format_gtids(missing)}, which no replica of {key} has received"
        follow: str | Command = Command("follow-promotion", key, other=holder.key)
        if holder.is_replica:
            reset = Command("reset-replica", holder.key)
            follow = Prose(reset, " once it has applied its relay log, then ", follow)
        start = "" if holder.is_last_check_valid else "start it and "
        way = Prose(
            f"to continue with {holder.key}, {start}run ", follow, "; otherwise ", accept_loss_advice(key)
        )
        return Refusal(cause=Cause(RefusalCode.ACKNOWLEDGED_WRITES_MISSING, text), way=way)

    def _why_loss_remains(self, best: PromotionOption) -> str:
        """Return why promoting this replica would not recover the master's lost data, or "" if it would."""
        failed = self._polled
        executed = executed_by(failed, like=best.has)
        if shares_history(failed, failed.cluster_record) and (extra := executed - best.has):
            return (
                f"{failed.key} has lost data, but has also written "
                f"{format_gtids(extra)}, which no replica has"
            )
        lost = parse_gtids_for(failed, failed.cluster_record.gtid_set) - executed
        if lost and not best.has - executed:
            return f"{failed.key} has lost {format_gtids(lost)}, and no replica has more data"
        return ""

    def gate(self, option: PromotionOption) -> WriteDecision | None:
        """Run the write gate for a candidate, or return None if the candidate is to stay read-only."""
        makes_writable = self.policy.apply_promotion and not self._is_standby(option)
        return self._ask_gate(option) if makes_writable else None

    def _ask_gate(self, option: PromotionOption) -> WriteDecision:
        frozen, policy = self.frozen, self.policy
        servers = (*map(self._unfreeze, frozen.reachable), *frozen.unreachable, *frozen.below, *frozen.strays)
        return write_gate(
            WriteReason.FAILOVER, option.candidate.instance, frozen.failed, servers, override=policy.forced
        )

    def _is_standby(self, option: PromotionOption) -> bool:
        """Return whether the master accepted no writes, as a detached replica or a read-only standby."""
        failed = self.frozen.failed
        own = failed.cluster_record.member(failed.key)
        is_detached = (
            own is not None and own.role is Role.REPLICA and failed.read_only and not failed.is_replica
        )
        is_fed = failed.cluster_record.kind is ClusterKind.STANDBY and bool(failed.external_channels)
        if is_detached or is_fed or failed.is_standby:
            extra = option.has - executed_by(failed, like=option.has)
            return not authored_by(failed, extra)
        if (
            self.policy.reopens or self.policy.forced
        ) and failed.cluster_record.writes is not WriteState.NEVER:
            return False
        is_recorded = failed.cluster_record.kind is ClusterKind.STANDBY and not failed.is_co_master
        return is_recorded and executed_by(failed, like=option.has) >= option.has

    def _unfreeze(self, replica: Instance) -> Instance:
        """Give a writable replica the IO thread state that it had before the freeze stopped the thread."""
        before = next((seen for seen in self.frozen.seen if seen.key == replica.key), replica)
        return replica if replica.read_only else replace(replica, receiver_state=before.receiver_state)

    def finalize_plan(self, plan: FailoverPlan) -> FailoverPlan:
        """Extend a promotion plan with lost replicas, notes and step options from the cluster record."""
        failed = self._polled
        why = f"it has transactions that {failed.key} lost in a restore"
        lost = {key: Prose(f"{why}: ", rebuild_advice(Instance(key=key))) for key in sorted(self._diverged)}
        plan = replace(plan, left_out={**plan.left_out, **lost})
        if note := self._read_only_note(plan):
            plan = replace(plan, notes=(*plan.notes, note), consequences=(*plan.consequences, note))
        # No replica can fetch the transactions that a master has counted but could not write.
        if not (self._is_replaced or (self.policy.forced and failed.awaits_space_to_commit)):
            return plan
        options = OldMasterOptions(has_lost_data=not self.policy.forced, even_if_writable=self.policy.forced)
        steps = (
            replace(step, options=options) if step.kind is StepKind.RECHECK_OLD_MASTER else step
            for step in plan.steps
        )
        return replace(plan, steps=tuple(steps))

    def _read_only_note(self, plan: FailoverPlan) -> str:
        """Say that the successor stays read-only, or that it replaces a master which a DBA set read-only."""
        failed, kinds = self._polled, {step.kind for step in plan.steps}
        if StepKind.MAKE_WRITABLE in kinds:
            was_set = failed.read_only and failed.cluster_record.writes is WriteState.READ_ONLY
            return made_writable_note(failed, plan.successor) if was_set else ""
        is_writable = any(peer.key == plan.successor and not peer.read_only for peer in self.frozen.reachable)
        if is_writable and StepKind.SET_READ_ONLY not in kinds:
            return ""
        if not self.policy.apply_promotion:
            return (
                f"{plan.successor} stays read-only, because ApplyMySQLPromotionAfterMasterFailover is false"
            )
        return stays_read_only_note(failed, plan.successor)


def _has_forked(replica: Instance, failed: Instance) -> bool:
    """Return whether a replica has transactions that the master neither had nor wrote."""
    extra = transactions_on(replica, failed) - parse_gtids_for(failed, failed.executed)
    return bool(exclude_originated_on(extra, failed, ()))


def _why_unfit(replica: Instance, failed: Instance, executed: str) -> str:
    """Return why a replica may not be promoted. ``executed`` is more recent than the record's GTID set."""
    if replica.in_group:
        return "is a member of a replication group"
    if skipped := skipped_transactions(replica, failed):
        return f"lacks {skipped}, which it skips because they carry its own server_id"
    record = failed.cluster_record
    member = record.member(replica.key)
    # The record alone is no proof: it keeps the GTIDs of a replica that was restored between two polls.
    if member is not None and member.are_gtids_reused and _has_forked(replica, failed):
        return f"has {member.orphaned_gtids} from before a restore, and skips new ones with these GTIDs"
    is_unproven = (
        member is not None
        and member.state is MemberState.UNVERIFIED
        and record.writes is not WriteState.NEVER
    )
    known = replace(record, gtid_set=",".join(filter(None, (record.gtid_set, executed))))
    if is_unproven and (replica.executed or record.gtid_set) and not shares_history(replica, known):
        return f"has never been seen replicating from {failed.key}, and has none of its transactions"
    # A backup taken before the server's promotion still has a channel to the master of that time.
    is_restored = not replica.master_server_id and describe_data_loss(replica, ())
    return "was a master until it was restored, and has not replicated since" if is_restored else ""
