"""Plans the next safe changes that bring a cluster in line with its ``DurabilityPolicy``.

After every step, the master's record lists each replica that can acknowledge. While the record says
"protected", every confirmed commit is on at least as many of them as the wait count. So the record is
weakened before the servers are changed, and strengthened only after the replicas are shown to have caught up.

Plans are computed from the current state alone. An interrupted plan is not resumed, but computed again.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from services.cluster_record.lost_data import describe_data_loss, parse_gtids_for, transactions_on
from services.cluster_record.write_gate import WriteReason, write_gate
from services.model.channel import OFFLINE_ERRNOS
from services.model.coordinates import IncomparableCoordinatesError
from services.model.durability_policy import (
    DurabilityPolicy,
    is_excluded_from_automation,
    is_remote,
)
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.receiver_restarts import may_restart_receiver
from services.model.records.cluster_record import Role
from services.model.records.durability_record import NO_RECORD, DurabilityRecord, Protection
from services.model.topology.merging import has_lossless_settings
from services.planning.control_replication import set_replica_semi_sync
from services.planning.control_subject import step
from services.planning.fitness import is_offline
from services.planning.frozen_cluster import acknowledges
from services.planning.plan import Plan, Step, in_sequence
from services.planning.scheduled_events import start_scheduler_steps
from services.planning.semi_sync.blocking_check import is_acknowledging
from services.planning.semi_sync.cut_off_master import (
    is_cut_off,
    pending_releases,
    with_pending_release,
)
from services.planning.semi_sync.planned_stops import steps_before_stop, suspension_steps
from services.planning.semi_sync.policy_situation import Situation, has_other_writer, is_up, with_replicas
from services.planning.semi_sync.reconnecting import (
    RETRY_SECONDS,
    awaits_reconnect,
    reconnect_before_repair,
    reconnect_step,
)
from services.planning.semi_sync.replica_selection import (
    configured_wait_count,
    lossless_semi_sync,
    record_durability_step,
    with_wait_count,
)
from services.planning.semi_sync.transitions import Transition
from services.planning.step_kinds import StepKind
from services.planning.step_options import AwaitOptions, BlockedOptions, ReadOnlyOptions
from services.planning.writable_steps import writable_step

_RELEASE_AFTER_SECONDS = 5
"""A release reconnects a MariaDB replica, which would only prolong a brief network fault."""


def due_plans(
    master: Instance,
    cluster: Sequence[Instance],
    policy: DurabilityPolicy,
    *,
    is_needed: bool = False,
    repairs_read_only: bool = False,
) -> Iterator[Plan]:
    """Yield the due plans, most urgent first. Each is safe alone; after running one, compute the rest again.

    ``is_needed`` means that another server must copy or read the master in order to become its replica.
    ``repairs_read_only`` is ``RecoverNonWriteableMaster``, which waits for a replica to connect.
    """
    has_source = master.is_replica and not master.is_co_master
    if has_source or master.in_group or _is_unconfirmed_master(master, cluster):
        return
    if not is_up(master):
        if policy.is_managed and is_cut_off(master, policy):
            yield from _PolicyPlanner(master, cluster, policy).replica_side_plans()
    elif policy.is_paused or is_excluded_from_automation(master):
        yield from _PolicyPlanner(master, cluster, policy).restoring_plans() if policy.is_managed else ()
    elif policy.is_managed:
        planner = _PolicyPlanner(master, cluster, policy)
        yield from planner.plans()
        yield from planner.hold() if is_needed else ()
    elif master.durability != NO_RECORD:
        yield _plan(Transition.RECORD, master, record_durability_step(master, NO_RECORD))
    elif repairs_read_only:
        yield from reconnect_before_repair(master, cluster)


def _is_unconfirmed_master(master: Instance, cluster: Sequence[Instance]) -> bool:
    """Return whether the server is read-only, and either is not the recorded master or has lost data."""
    own = master.cluster_record.member(master.key)
    is_other = own is None or own.role is not Role.MASTER
    return master.read_only and (is_other or bool(describe_data_loss(master, cluster)))


def _plan(transition: Transition, master: Instance, *steps: Step) -> Plan:
    return Plan(name=transition.value, subject=master.key, steps=in_sequence(steps))


class _PolicyPlanner:
    def __init__(self, master: Instance, cluster: Sequence[Instance], policy: DurabilityPolicy) -> None:
        self._master, self._record, self._cluster, self._policy = master, master.durability, cluster, policy
        self._now = Situation(master, cluster, policy)

    def plans(self) -> Iterator[Plan]:
        if self._record == NO_RECORD and not self._now.direct:
            return
        if (observed := self._now.observed_record()) != self._record:
            yield self._record_plan(observed)
            return
        yield from self._unblock_replicas()
        yield from self._unblock_external_channel()
        yield from self._reconnect() if self._now.has_rebooted and not self._now.reliable else ()
        was_offline = any(peer.last_io_errno in OFFLINE_ERRNOS for peer in self._now.changeable)
        yield from self._reconnect() if was_offline and not is_offline(self._master) else ()
        joins = list(self._add_replicas())
        # Joining cannot release the applier of a standby master, which is read-only.
        yield from joins if self._now.is_blocked and not self._master.is_standby else ()
        yield from self._degrade() if self._now.is_blocked else ()
        yield from self._release_commits()
        yield from self._make_writable() if self._now.has_rebooted else ()
        yield from () if self._now.is_blocked else joins
        yield from self._suspend_before_stop()
        yield from self._release_by_position()
        yield from self._remove_replicas()
        if not self._now.is_blocked and self._master.is_last_check_valid:
            yield from () if self._now.has_rebooted else self._protect()
            is_young = not self._now.has_rebooted and self._master.uptime_seconds < RETRY_SECONDS
            yield from self._reconnect() if is_young else ()
            yield from self._prune_record()
        yield from self._suspend_after_restart() if self._now.has_rebooted else ()

    def restoring_plans(self) -> Iterator[Plan]:
        """Yield only the plans allowed during a pause, which restore semi-sync settings after a restart."""
        master, record = self._master, self._record
        if record == NO_RECORD:
            return
        if (observed := self._now.observed_record()) != record:
            yield self._record_plan(observed)
            return
        yield from self._unblock_replicas()
        yield from self._reconnect() if self._now.has_rebooted and not self._now.reliable else ()
        yield from self._add_replicas()
        count = min(configured_wait_count(master), len(self._now.reliable))
        is_reset = self._now.has_rebooted and record.is_protected and not has_lossless_settings(master)
        if is_reset and count and not master.maintenance:  # Keeps it protected after a set-writeable.
            proof = self._catch_up_step(self._now.reliable, count)
            yield self._plan(Transition.PROTECT, proof, *self._wait_count_steps(count))

    def replica_side_plans(self) -> Iterator[Plan]:
        """Yield the plans for a master that only its replicas can reach: a connected one can still join."""
        is_writer = self._record.is_protected and self._now.waits and not self._master.read_only
        if is_writer and not self._now.is_paused and not has_other_writer(self._master, self._cluster):
            yield from self._release_by_position()
            yield from self._add_replicas() if self._now.is_stuck and self._master.seen_at else ()

    def _release_by_position(self) -> Iterator[Plan]:
        for steps in pending_releases(self._master, self._now.changeable):
            yield self._plan(Transition.RELEASE, *steps)

    def _record_plan(self, observed: DurabilityRecord) -> Plan:
        is_lapse = self._record.is_protected and not observed.is_protected
        return self._plan(Transition.SUSPEND if is_lapse else Transition.RECORD, self._record_step(observed))

    def _unblock_replicas(self) -> Iterator[Plan]:
        for peer in self._cluster:
            # Only on read-only servers: on a writable one, this could confirm waiting commits to clients.
            if peer.semi_sync_master_enabled and peer.read_only and self._now.may_unblock(peer):
                what = "disable source-side semi-sync, which would block its SQL thread"
                yield self._plan(Transition.UNBLOCK_APPLIER, step(peer, StepKind.SEMI_SYNC_SOURCE_OFF, what))

    def _reconnect(self) -> Iterator[Plan]:
        """Yield plans to reconnect replicas, which by default retry a restarted master once a minute."""
        for peer in self._now.changeable:
            if awaits_reconnect(peer, self._master, is_paused=self._now.is_paused) and self._now.may_restart(
                peer
            ):
                yield self._plan(Transition.RECONNECT, reconnect_step(peer))

    def _add_replicas(self) -> Iterator[Plan]:
        for peer in self._now.wanted:
            if (peer.semi_sync_replica_enabled and peer.semi_sync_replica_status) or not self._now.may_join(
                peer
            ):
                continue
            record = with_replicas(self._record, peer)
            record = with_pending_release(record, peer) if self._now.is_cut_off else record
            steps = [self._record_step(record), *set_replica_semi_sync(peer, on=True)]
            if peer.semi_sync_replica_status:
                steps.pop()  # The connection already uses semi-sync, so skip the IO thread restart.
            if not self._now.is_blocked:
                steps.insert(0, self._catch_up_step([peer], 1))
            elif not self._master.maintenance and not self._now.is_cut_off:
                steps.append(self._release_step(peer.key, required=False))
            yield self._plan(Transition.JOIN, *steps)

    def _release_commits(self) -> Iterator[Plan]:
        """Yield a plan for commits that the replicas received before they began to acknowledge."""
        master, wait = self._master, self._master.commit_wait
        is_due = self._now.is_stuck and wait is not None and wait.seconds >= _RELEASE_AFTER_SECONDS
        if not is_due or master.read_only or has_other_writer(master, self._cluster):
            return
        ready = [peer for peer in self._now.reliable if _has_received_all(peer, master)]
        if len(ready) >= self._now.count:
            usable = next((peer.key for peer in ready if not peer.maintenance), NO_KEY)
            yield self._plan(Transition.RELEASE, self._release_step(usable, required=True))

    def _release_step(self, replica: InstanceKey, *, required: bool) -> Step:
        what = "release commits that are waiting for an acknowledgement"
        return step(self._master, StepKind.RELEASE_WRITES, what, source=replica, required=required)

    def _remove_replicas(self) -> Iterator[Plan]:
        master, wanted = self._master, {peer.key for peer in self._now.wanted}
        # A server that was promoted by hand may depend on the acknowledgements of its own replicas.
        writers = {server.key for server in self._cluster if not server.read_only} - {master.key}
        for peer in self._now.changeable:
            is_direct, io_runs = (peer.master_key == master.key, peer.receiver_state is ThreadState.RUNNING)
            if peer.master_key in writers:
                continue
            if not may_restart_receiver(peer, master, self._cluster, restores_commits=False):
                continue
            if peer.key in wanted or not acknowledges(peer) or not io_runs or not master.semi_sync_available:
                continue
            steps = set_replica_semi_sync(peer, on=False)
            if not is_direct or not (master.semi_sync_master_enabled or self._record.is_protected):
                yield self._plan(Transition.LEAVE, *steps)
            elif len(self._now.reliable) >= self._now.count and not self._now.is_blocked:
                yield self._plan(
                    Transition.LEAVE, self._catch_up_step(self._now.reliable, self._now.count), *steps
                )

    def _prune_record(self) -> Iterator[Plan]:
        """Yield a plan that removes replicas which have stopped acknowledging from the record.

        An unreachable replica stays recorded, because it acknowledges again after a partition. It stops
        blocking failovers once `services.planning.semi_sync.commit_holders` has released it.
        """
        record = self._record
        staying = {
            peer.key for peer in self._now.direct if acknowledges(peer) or not peer.is_last_check_valid
        }
        smaller = replace(record, replicas=tuple(key for key in record.replicas if key in staying))
        if smaller != record and len(self._now.reliable) >= record.wait_count:
            yield self._plan(
                Transition.RECORD,
                self._catch_up_step(self._now.reliable, record.wait_count),
                self._record_step(smaller),
            )

    def _degrade(self) -> Iterator[Plan]:
        if has_other_writer(self._master, self._cluster):
            return
        if self._master.is_standby:  # no client relies on its commits
            yield self._suspend()
        elif self._now.available:
            yield self._plan(
                Transition.LOWER_COUNT, self._confirm_blocked(), *self._wait_count_steps(self._now.available)
            )
        elif self._policy.may_continue:
            yield self._suspend()

    def hold(self) -> Iterator[Plan]:
        """Yield a plan to pause writes, as waiting commits block CLONE, backups and MariaDB GTID reads."""
        master, record = self._master, self._record
        may_continue = self._policy.may_continue or master.is_standby
        if not self._now.is_blocked or self._now.available or self._now.wanted or may_continue:
            return
        if record != NO_RECORD and record == self._now.observed_record():
            what = "set it read-only and disconnect its clients, so that a replica can be attached"
            semi_sync = (
                StepKind.SEMI_SYNC_SOURCE_OFF if master.external_channels else StepKind.SEMI_SYNC_SOURCE_ON
            )
            yield self._plan(
                Transition.HOLD,
                self._confirm_blocked(),
                self._record_step(
                    replace(record, protection=Protection.SUSPENDED, started_at=0, is_held=True)
                ),
                step(master, StepKind.SET_READ_ONLY, what, options=ReadOnlyOptions(fences=True)),
                step(master, semi_sync, "keep it read-only until a replica acknowledges"),
            )

    def _unblock_external_channel(self) -> Iterator[Plan]:
        """Yield a plan to disable semi-sync on a held master, whose external channel ignores read_only.

        The hold may have missed the channel, because waiting commits block the polls of a MariaDB successor.
        """
        master = self._master
        is_waiting = master.semi_sync_master_enabled and not self._now.available and not self._now.wanted
        if is_waiting and master.external_channels and master.read_only and self._record.is_held:
            what = "disable source-side semi-sync, which blocks its external channel and any copy"
            yield self._plan(Transition.UNBLOCK_APPLIER, step(master, StepKind.SEMI_SYNC_SOURCE_OFF, what))

    def _suspend_after_restart(self) -> Iterator[Plan]:
        is_needed = self._record.is_protected or self._master.semi_sync_master_enabled
        is_allowed = (
            self._policy.may_continue
            and write_gate(WriteReason.RESTARTED, self._master, self._master, self._cluster).is_granted
        )
        if is_needed and is_allowed and not self._now.reliable:
            yield self._suspend()

    def _suspend_before_stop(self) -> Iterator[Plan]:
        is_due = self._now.is_last_leaving and self._now.waits and not self._now.wanted
        if is_due and not has_other_writer(self._master, self._cluster):
            yield self._plan(Transition.SUSPEND, *steps_before_stop(self._master, self._cluster))

    def _suspend(self) -> Plan:
        return self._plan(Transition.SUSPEND, self._confirm_blocked(), *suspension_steps(self._master))

    def _protect(self) -> Iterator[Plan]:
        master, record, full = self._master, self._record, configured_wait_count(self._master)
        is_lossless = has_lossless_settings(master)
        ready = [
            replica
            for replica in self._now.reliable
            if record.is_protected or not self._now.is_lagging(replica)
        ]
        count = min(full, len(ready))
        if not count or (is_lossless and count < self._now.count):
            return
        are_remote = all(
            is_remote(replica, master) for replica in self._now.direct if is_acknowledging(replica)
        )
        wanted = replace(
            with_wait_count(record, count, full),
            protection=Protection.PROTECTED,
            is_cross_zone=self._policy.requires_remote_ack(master)
            or (self._policy.is_cross_zone and are_remote),
        )
        proof = self._catch_up_step(ready, count)
        change = () if is_lossless and count == self._now.count else (proof, *self._wait_count_steps(count))
        if change or wanted != record:
            transition = (
                Transition.RESTORE if record.protection is Protection.SUSPENDED else Transition.PROTECT
            )
            yield self._plan(transition, *change, proof, self._record_step(wanted))

    def _make_writable(self) -> Iterator[Plan]:
        master, record = self._master, self._record
        count = min(configured_wait_count(master), len(self._now.reliable))
        needs_replicas = (
            record.is_protected or master.semi_sync_master_enabled or record.is_held or not record.started_at
        )
        gate = write_gate(WriteReason.RESTARTED, master, master, self._cluster)
        if not gate.is_granted or (needs_replicas and not count):
            return
        protection = (self._catch_up_step(self._now.reliable, count), *self._wait_count_steps(count))
        yield self._plan(
            Transition.MAKE_WRITABLE,
            *(protection if needs_replicas else (self._record_step(record),)),
            writable_step(gate, "make it writable again"),
            *start_scheduler_steps(master, self._policy),
        )

    def _wait_count_steps(self, count: int) -> tuple[Step, Step]:
        master, record = self._master, self._record
        what = f"enable lossless semi-sync with wait count {count}"
        return (
            self._record_step(
                with_wait_count(record, min(count, record.wait_count), configured_wait_count(master))
            ),
            step(master, StepKind.SEMI_SYNC_SOURCE, what, semi_sync=lossless_semi_sync(master, count)),
        )

    def _catch_up_step(self, replicas: Sequence[Instance], count: int) -> Step:
        keys = tuple(replica.key for replica in replicas)
        what = f"check that {count} of these replicas received its binary log: {', '.join(map(str, keys))}"
        return step(self._master, StepKind.AWAIT_REPLICAS, what, options=AwaitOptions(count, keys))

    def _confirm_blocked(self) -> Step:
        what = "check that no commit has been acknowledged for a second"
        return step(
            self._master,
            StepKind.CONFIRM_BLOCKED,
            what,
            options=BlockedOptions(needs_waiting_commits=self._now.is_stuck),
        )

    def _record_step(self, record: DurabilityRecord) -> Step:
        return record_durability_step(self._master, record)

    def _plan(self, transition: Transition, *steps: Step) -> Plan:
        return _plan(transition, self._master, *steps)


def _has_received_all(replica: Instance, master: Instance) -> bool:
    logged = master.commit_wait.executed if master.commit_wait is not None else ""
    if logged and parse_gtids_for(master, logged) - transactions_on(replica, master):
        return False  # on MariaDB, the position below is from before the wait
    try:
        return replica.read_coordinates >= master.self_coordinates
    except IncomparableCoordinatesError:  # waiting commits can hide a MariaDB master's position
        return master.self_coordinates.is_empty
