"""The next safe changes that bring a cluster to its ``DurabilityPolicy``.

The invariant after every step: each replica that can acknowledge is in the master's record, and while that
record says "protected", at least its wait count of them have each confirmed commit. So the record is weakened
before the servers are, and strengthened only after replicas have proved that they have caught up.

Plans are computed from the current state alone. An interrupted one is not resumed but planned again.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from enum import Enum

from services.model.commit_wait import lacks_acknowledgement
from services.model.durability_policy import (
    DurabilityPolicy,
    awaits_reopening,
    has_restarted,
    is_left_alone,
    is_remote,
    is_unprotected,
)
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.network_errors import NETWORK_ERRNOS
from services.model.records.cluster_record import Role, Writes
from services.model.records.durability_record import HELD, NO_RECORD, DurabilityRecord, Protection
from services.model.topology.merging import has_lossless_settings
from services.planning.failover.frozen_cluster import acknowledges
from services.planning.lost_data import lost_data
from services.planning.operations.control_replication import semi_sync_replica_off, semi_sync_replica_on
from services.planning.operations.control_subject import Subject, step
from services.planning.plan import Plan, Step, in_sequence
from services.planning.scheduled_events import restarting_events
from services.planning.semi_sync.blocking_check import is_acknowledging
from services.planning.semi_sync.commit_holders import clients_of
from services.planning.semi_sync.replica_selection import (
    full_count,
    lossless,
    recording,
    suitable,
    with_count,
)
from services.planning.step_kinds import StepKind
from services.planning.step_options import AwaitOptions, BlockedOptions, ReadOnlyOptions
from services.planning.write_gate import Claim, write_gate

__all__ = ["Transition", "due_plans"]


class Transition(str, Enum):
    """The values are names of operations in the audit."""

    RECORD = "record-durability"
    UNBLOCK_APPLIER = "unblock-replica"
    RECONNECT = "reconnect-replica"
    JOIN = "add-semi-sync-replica"
    LEAVE = "remove-semi-sync-replica"
    LOWER_COUNT = "lower-wait-count"
    SUSPEND = "suspend-protection"
    HOLD = "hold-writes"
    PROTECT = "enable-protection"
    RESTORE = "restore-protection"
    REOPEN = "reopen-master"


_RETRY_SECONDS = 60


def due_plans(
    master: Instance, cluster: Sequence[Instance], policy: DurabilityPolicy, *, is_needed: bool = False
) -> Iterator[Plan]:
    """The most urgent first. Each is safe alone; after one has run, the others must be planned again.

    ``is_needed``: a server must copy or read the master to become its replica.
    """
    is_up = master.is_last_check_valid or master.may_await_acknowledgement
    has_source = master.is_replica and not master.is_co_master
    if not is_up or has_source or master.in_group or _is_doubtful(master, cluster):
        return
    if policy.is_paused or is_left_alone(master):
        yield from _Planner(master, cluster, policy).restoring_plans() if policy.is_managed else ()
    elif policy.is_managed:
        planner = _Planner(master, cluster, policy)
        yield from planner.plans()
        yield from planner.hold() if is_needed else ()
    elif master.durability != NO_RECORD:
        yield _plan(Transition.RECORD, master, recording(master, NO_RECORD))


def _is_doubtful(master: Instance, cluster: Sequence[Instance]) -> bool:
    """Return whether this root is read-only, and is not the recorded master or has lost data."""
    own = master.membership.member(master.key)
    is_other = own is None or own.role is not Role.MASTER
    return master.read_only and (is_other or bool(lost_data(master, cluster)))


def _has_other_writer(master: Instance, cluster: Sequence[Instance]) -> bool:
    """Return whether commits that wait are all that keeps the master from being a second writer."""
    return any(
        one.key != master.key
        and (one.cluster_name == master.cluster_name or one.key in master.durability.replicas)
        and (one.is_co_master or not one.replication_running)
        and one.is_last_check_valid
        and not one.read_only
        for one in cluster
    )


def _plan(transition: Transition, master: Instance, *steps: Step) -> Plan:
    return Plan(name=transition.value, subject=master.key, steps=in_sequence(steps))


class _Planner:
    def __init__(self, master: Instance, cluster: Sequence[Instance], policy: DurabilityPolicy) -> None:
        self._master, self._record, self._cluster, self._policy = master, master.durability, cluster, policy
        self._direct = [one for one in cluster if one.master_key == master.key]
        self._changeable = [
            one
            for one in cluster
            if one.key != master.key
            and one.cluster_name == master.cluster_name
            and one.is_last_check_valid
            and not is_left_alone(one)
        ]
        self._is_paused = policy.is_paused or is_left_alone(master)
        self._is_booted = awaits_reopening(master)
        self._count = max(1, master.semi_sync_master_wait_count)
        self._waits = master.semi_sync_master_enabled and not master.read_only
        self._is_stuck = lacks_acknowledgement(master.commit_wait)
        self._available = self._count_available()
        self._is_blocked = self._waits and self._available < self._count
        self._wanted = self._choose()
        self._reliable = [one for one in self._wanted if is_acknowledging(one)]

    def _count_available(self) -> int:
        """A replica that we cannot reach may still acknowledge, until commits are seen to wait."""
        certain = sum(map(is_acknowledging, self._direct))
        if self._is_stuck:
            return min(certain, self._count - 1)
        clients = clients_of(self._master, self._direct)
        return (
            certain
            + clients.unknown
            + sum(
                not one.is_last_check_valid
                and one.last_check_outcome is not CheckOutcome.REFUSED
                and one.key in clients.connected
                and acknowledges(one)
                for one in self._direct
            )
        )

    def _choose(self) -> list[Instance]:
        master, policy = self._master, self._policy
        if not master.semi_sync_available:
            return []
        is_urgent = self._is_blocked or self._is_booted
        ready = [
            one
            for one in self._direct
            if is_acknowledging(one)
            or (
                one.is_last_check_valid
                and one.replication_running
                and self._may_join(one)
                and (is_urgent or not self._lags(one))
            )
        ]
        if self._is_stuck:  # the preferred replicas look healthy, but do not acknowledge
            return suitable(
                master, ready, policy if policy.insists_on_zones(master) else replace(policy, name="lossless")
            )
        chosen = suitable(master, ready, policy)
        return chosen[: full_count(master)] if policy.is_exact else chosen

    def _has_lost_setting(self, replica: Instance) -> bool:
        """Return whether a restart, rather than a DBA, has disabled semi-sync on a recorded replica."""
        member = self._master.membership.member(replica.key)
        run = member.acknowledging_run if member is not None else 0
        return bool(run) and abs(replica.started_at - run) > 1

    def _may_join(self, replica: Instance) -> bool:
        is_paused = self._is_paused or is_left_alone(replica)
        return not replica.maintenance and (not is_paused or self._has_lost_setting(replica))

    def _lags(self, replica: Instance) -> bool:
        return (replica.replication_lag_seconds or 0) > self._policy.lag_seconds

    def plans(self) -> Iterator[Plan]:
        if self._record == NO_RECORD and not self._direct:
            return
        if (observed := self._observed()) != self._record:
            yield self._record_plan(observed)
            return
        yield from self._unblock_replicas()
        yield from self._reconnect() if self._is_booted and not self._reliable else ()
        joins = list(self._join())
        yield from joins if self._is_blocked else ()
        yield from self._degrade() if self._is_blocked else ()
        yield from self._reopen() if self._is_booted else ()
        yield from () if self._is_blocked else joins
        yield from self._leave()
        if not self._is_blocked and self._master.is_last_check_valid:
            yield from () if self._is_booted else self._protect()
            is_young = not self._is_booted and self._master.uptime_seconds < _RETRY_SECONDS
            yield from self._reconnect() if is_young else ()
            yield from self._forget()
        yield from self._give_up_on_replicas() if self._is_booted else ()

    def restoring_plans(self) -> Iterator[Plan]:
        """Plan only what a pause allows: restoring the semi-sync settings that a restart has reset."""
        master, record = self._master, self._record
        if record == NO_RECORD:
            return
        if (observed := self._observed()) != record:
            yield self._record_plan(observed)
            return
        yield from self._join()
        count = min(full_count(master), len(self._reliable))
        is_reset = self._is_booted and record.is_protected and not has_lossless_settings(master)
        if is_reset and count and not master.maintenance:  # so that set-writeable keeps it protected
            proof = self._caught_up(self._reliable, count)
            yield self._plan(Transition.PROTECT, proof, *self._waiting_for(count))

    def _record_plan(self, observed: DurabilityRecord) -> Plan:
        is_lapse = self._record.is_protected and not observed.is_protected
        return self._plan(Transition.SUSPEND if is_lapse else Transition.RECORD, self._recording(observed))

    def _observed(self) -> DurabilityRecord:
        """The record, weakened to what others have done to the servers."""
        master, record = self._master, self._record
        if record == NO_RECORD:
            is_deliberate = master.read_only and master.membership.writes is not Writes.WRITABLE
            record = DurabilityRecord(
                protection=Protection.PENDING,
                full_count=max(one.durability.full_count for one in self._cluster),  # after a takeover
                started_at=master.started_at if is_deliberate else 0,
            )
        if is_unprotected(master):
            record = replace(record, protection=Protection.SUSPENDED)
        if not master.read_only and has_restarted(master):
            record = replace(record, started_at=master.started_at)
        if record.wait_count > self._count:  # a restart has reset it, or a DBA has lowered it
            full = max(record.full_count, record.wait_count) if self._is_booted else 0
            record = with_count(record, self._count, full)
        return _including(record, *(one for one in self._direct if acknowledges(one)))

    def _unblock_replicas(self) -> Iterator[Plan]:
        for one in self._changeable:
            # On a writable server, that could confirm waiting commits to clients.
            if one.semi_sync_master_enabled and one.read_only:
                what = "disable source-side semi-sync, for which its SQL thread would wait"
                yield self._plan(Transition.UNBLOCK_APPLIER, step(one, StepKind.SEMI_SYNC_SOURCE_OFF, what))

    def _reconnect(self) -> Iterator[Plan]:
        """By default, a replica tries to reach a restarted master only once a minute."""
        for one in self._changeable:
            is_retrying = one.receiver_state is ThreadState.OTHER
            if one.master_key == self._master.key and (is_retrying or _is_left_stopped(one)):
                what = "restart its IO thread instead of waiting for its next attempt"
                yield self._plan(Transition.RECONNECT, step(one, StepKind.RESTART_RECEIVER, what))

    def _join(self) -> Iterator[Plan]:
        for one in self._wanted:
            if (one.semi_sync_replica_enabled and one.semi_sync_replica_status) or not self._may_join(one):
                continue
            steps = [
                self._recording(_including(self._record, one)),
                *semi_sync_replica_on(Subject(instance=one)),
            ]
            if one.semi_sync_replica_status:
                steps.pop()  # its connection acknowledges already
            if not self._is_blocked:
                steps.insert(0, self._caught_up([one], 1))
            elif not self._master.maintenance:
                what = "release commits that wait for an acknowledgement"
                steps.append(
                    step(self._master, StepKind.RELEASE_WRITES, what, source=one.key, required=False)
                )
            yield self._plan(Transition.JOIN, *steps)

    def _leave(self) -> Iterator[Plan]:
        master, wanted = self._master, {one.key for one in self._wanted}
        for one in self._changeable:
            is_direct, is_receiving = one.master_key == master.key, one.receiver_state is ThreadState.RUNNING
            if (
                one.key in wanted
                or not acknowledges(one)
                or not is_receiving
                or not master.semi_sync_available
            ):
                continue
            steps = semi_sync_replica_off(Subject(instance=one))
            if not is_direct or not (master.semi_sync_master_enabled or self._record.is_protected):
                yield self._plan(Transition.LEAVE, *steps)
            elif len(self._reliable) >= self._count and not self._is_blocked:
                yield self._plan(Transition.LEAVE, self._caught_up(self._reliable, self._count), *steps)

    def _forget(self) -> Iterator[Plan]:
        """An unreachable replica stays recorded, because it acknowledges again after a partition.

        It stops blocking failovers once `services.planning.semi_sync.commit_holders` has released it.
        """
        record = self._record
        staying = {one.key for one in self._direct if acknowledges(one) or not one.is_last_check_valid}
        smaller = replace(record, replicas=tuple(key for key in record.replicas if key in staying))
        if smaller != record and len(self._reliable) >= record.wait_count:
            yield self._plan(
                Transition.RECORD,
                self._caught_up(self._reliable, record.wait_count),
                self._recording(smaller),
            )

    def _degrade(self) -> Iterator[Plan]:
        if _has_other_writer(self._master, self._cluster):
            return
        if self._available:
            yield self._plan(
                Transition.LOWER_COUNT, self._confirm_blocked(), *self._waiting_for(self._available)
            )
        elif self._policy.may_continue:
            yield self._suspend()

    def hold(self) -> Iterator[Plan]:
        """Waiting commits block CLONE and backups, and on MariaDB even reading the master's position."""
        master, record = self._master, self._record
        if not self._is_blocked or self._available or self._wanted or self._policy.may_continue:
            return
        if record != NO_RECORD and record == self._observed():
            what = "set it read-only and disconnect its clients, so that it can get a replica"
            yield self._plan(
                Transition.HOLD,
                self._confirm_blocked(),
                self._recording(replace(record, protection=Protection.SUSPENDED, started_at=HELD)),
                step(master, StepKind.CLOSE, what, options=ReadOnlyOptions(fences=True)),
                step(master, StepKind.SEMI_SYNC_SOURCE_ON, "keep it read-only until a replica acknowledges"),
            )

    def _give_up_on_replicas(self) -> Iterator[Plan]:
        is_needed = self._record.is_protected or self._master.semi_sync_master_enabled
        is_allowed = (
            self._policy.may_continue
            and write_gate(Claim.RESTARTED, self._master, self._master, self._cluster).is_granted
        )
        if is_needed and is_allowed and not self._reliable:
            yield self._suspend()

    def _suspend(self) -> Plan:
        return self._plan(
            Transition.SUSPEND,
            self._confirm_blocked(),
            self._recording(replace(self._record, protection=Protection.SUSPENDED)),
            step(
                self._master, StepKind.SEMI_SYNC_SOURCE_OFF, "disable semi-sync, and commit without replicas"
            ),
        )

    def _protect(self) -> Iterator[Plan]:
        master, record, full = self._master, self._record, full_count(self._master)
        is_lossless = has_lossless_settings(master)
        ready = [one for one in self._reliable if record.is_protected or not self._lags(one)]
        count = min(full, len(ready))
        if not count or (is_lossless and count < self._count):
            return
        are_remote = all(is_remote(one, master) for one in self._direct if is_acknowledging(one))
        wanted = replace(
            with_count(record, count, full),
            protection=Protection.PROTECTED,
            is_cross_zone=self._policy.insists_on_zones(master)
            or (self._policy.is_cross_zone and are_remote),
        )
        proof = self._caught_up(ready, count)
        change = () if is_lossless and count == self._count else (proof, *self._waiting_for(count))
        if change or wanted != record:
            transition = (
                Transition.RESTORE if record.protection is Protection.SUSPENDED else Transition.PROTECT
            )
            yield self._plan(transition, *change, proof, self._recording(wanted))

    def _reopen(self) -> Iterator[Plan]:
        master, record = self._master, self._record
        count = min(full_count(master), len(self._reliable))
        needs_replicas = (
            record.is_protected or master.semi_sync_master_enabled or record.started_at in (0, HELD)
        )
        gate = write_gate(Claim.RESTARTED, master, master, self._cluster)
        if not gate.is_granted or (needs_replicas and not count):
            return
        protection = (self._caught_up(self._reliable, count), *self._waiting_for(count))
        yield self._plan(
            Transition.REOPEN,
            *(protection if needs_replicas else (self._recording(record),)),
            gate.step("make it writable again"),
            *restarting_events(master, self._policy),
        )

    def _waiting_for(self, count: int) -> tuple[Step, Step]:
        master, record = self._master, self._record
        what = f"enable lossless semi-sync with wait count {count}"
        return (
            self._recording(with_count(record, min(count, record.wait_count), full_count(master))),
            step(master, StepKind.SEMI_SYNC_SOURCE, what, semi_sync=lossless(master, count)),
        )

    def _caught_up(self, replicas: Sequence[Instance], count: int) -> Step:
        keys = tuple(replica.key for replica in replicas)
        what = f"check that its binary log has reached {count} of: {', '.join(map(str, keys))}"
        return step(self._master, StepKind.AWAIT_REPLICAS, what, options=AwaitOptions(count, keys))

    def _confirm_blocked(self) -> Step:
        what = "check that no commit has been acknowledged for a second"
        return step(
            self._master,
            StepKind.CONFIRM_BLOCKED,
            what,
            options=BlockedOptions(needs_waiting_commits=self._is_stuck),
        )

    def _recording(self, record: DurabilityRecord) -> Step:
        return recording(self._master, record)

    def _plan(self, transition: Transition, *steps: Step) -> Plan:
        return _plan(transition, self._master, *steps)


def _including(record: DurabilityRecord, *replicas: Instance) -> DurabilityRecord:
    return replace(record, replicas=tuple(sorted({*record.replicas, *(one.key for one in replicas)})))


def _is_left_stopped(replica: Instance) -> bool:
    """By an abandoned failover: with its source down, a start would have lost MariaDB's relay log."""
    is_stopped = replica.receiver_state is replica.applier_state is ThreadState.STOPPED
    return replica.using_mariadb_gtid and is_stopped and replica.last_io_errno in NETWORK_ERRNOS
