"""Runs the plans of a durability policy on a model cluster, and interrupts each plan after every step.

At each interruption, the simulation checks the invariant, plans a failover from the stale poll for each set
of dead replicas, and lets the policy converge. Commits reach as few replicas as semi-sync allows.
"""

from __future__ import annotations

import copy
import random
from collections import Counter
from dataclasses import dataclass, replace
from itertools import combinations

from services.model.commit_wait import CommitWait, WaitCause
from services.model.durability_policy import DurabilityPolicy
from services.model.instance import CheckOutcome, ThreadState
from services.model.records.cluster_record import ClusterRecord, Member, Role, WriteState
from services.model.records.durability_record import NO_RECORD
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.failover_plan import plan_promotion
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import FailoverPlan
from services.planning.semi_sync.policy_changes import due_plans
from services.planning.step_kinds import StepKind
from tests.unit.planning import builders

WAS_WRITABLE = ClusterRecord(
    members=(Member(key=builders.key("m"), role=Role.MASTER),),
    master=builders.key("m"),
    writes=WriteState.WRITABLE,
    started_at=100,
)
STUCK = CommitWait(cause=WaitCause.ACKNOWLEDGEMENT, sessions=1, seconds=6)


@dataclass
class Replica:
    name: str
    zone: str
    is_up: bool = True
    is_filtered: bool = False
    is_retrying: bool = False
    waits: bool = False
    enabled: bool = False
    status: bool = False
    received: int = 1

    @property
    def is_connected(self):
        return self.is_up and not self.is_retrying


class ModelCluster:
    def __init__(self, rng):
        self.policy = DurabilityPolicy(
            name=rng.choice(("lossless", "cross-zone")),
            may_continue=rng.random() < 0.5,
            is_exact=rng.random() < 0.3,
        )
        self.replicas = [
            Replica(name, rng.choice(("here", "there", "there"))) for name in "abc"[: rng.randint(1, 3)]
        ]
        for replica in self.replicas:
            replica.enabled = replica.status = rng.random() < 0.3
            replica.is_filtered = replica.name == "c" and rng.random() < 0.3
        self.count = self.configured_count = rng.choice((1, 1, 2))
        self.waits = self.read_only = self.is_stuck = False
        self.record, self.started_at, self.confirmed = NO_RECORD, 100, 1

    def copy(self):
        other = copy.copy(self)
        other.replicas = list(map(copy.copy, self.replicas))
        return other

    @property
    def acknowledging(self):
        return [replica for replica in self.replicas if replica.is_connected and replica.status]

    @property
    def can_commit(self):
        return not self.read_only and (not self.waits or len(self.acknowledging) >= self.count)

    def commit(self, rng):
        if self.can_commit:
            self.confirmed, self.is_stuck = self.confirmed + 1, False
            for replica in rng.sample(self.acknowledging, self.count) if self.waits else ():
                replica.received = self.confirmed

    def inject_fault(self, rng):
        victim = rng.choice(self.replicas)
        if rng.random() < 0.2:
            self.started_at += 100
            self.read_only, self.waits, self.count = True, False, self.configured_count
            self.is_stuck = False
            for replica in self.replicas:
                replica.is_retrying = True
        elif victim.is_up:
            victim.is_up = False
        else:
            victim.is_up, victim.is_retrying = True, False
            self.is_stuck = self.waits  # a commit received before reconnecting is not acknowledged
            if rng.random() < 0.7:  # a restart, not the end of a partition
                victim.enabled, victim.status, victim.waits = False, False, rng.random() < 0.2

    def poll(self):
        master = builders.master(
            f"m:1-{self.confirmed}",
            **{**(builders.LOSSLESS if self.waits else {}), "semi_sync_master_wait_count": self.count},
            semi_sync_master_clients=len(self.acknowledging),
            commit_wait=STUCK if self.is_stuck and self.waits else None,
            read_only=self.read_only,
            started_at=self.started_at,
            sync_binlog=1,
            durability=self.record,
            cluster_record=WAS_WRITABLE,
        )
        return [master, *map(self._polled, self.replicas)]

    @staticmethod
    def _polled(replica):
        return builders.replica(
            replica.name,
            f"m:1-{replica.received}",
            data_center=replica.zone,
            read_only=True,
            is_last_check_valid=replica.is_up,
            last_check_outcome=CheckOutcome.OK if replica.is_up else CheckOutcome.REFUSED,
            receiver_state=ThreadState.OTHER if replica.is_retrying else ThreadState.RUNNING,
            has_replication_filters=replica.is_filtered,
            semi_sync_master_enabled=replica.waits,
            semi_sync_replica_enabled=replica.enabled,
            semi_sync_replica_status=replica.status,
        )

    def next_plan(self, *, is_needed=False):
        servers = self.poll()
        return next(due_plans(servers[0], servers, self.policy, is_needed=is_needed), None)

    def apply(self, step):
        server = next((replica for replica in self.replicas if replica.name == step.instance.hostname), self)
        match step.kind:
            case StepKind.RECORD_DURABILITY:
                self.record = step.options.record
            case StepKind.AWAIT_REPLICAS:
                count, names = step.options.count, set(map(str, step.options.replicas))
                named = [
                    replica
                    for replica in self.replicas
                    if f"{replica.name}:3306" in names and replica.is_connected
                ]
                assert len(named) >= count, "it waits for replicas that cannot catch up"
                for replica in named[:count]:
                    replica.received = self.confirmed
            case StepKind.SEMI_SYNC_REPLICA:
                server.enabled = step.options.enabled
                assert not (server.enabled and server.is_filtered), "a filtered replica joins"
            case StepKind.RESTART_RECEIVER:
                server.status, server.is_retrying = server.enabled, False
            case StepKind.SEMI_SYNC_SOURCE:
                self.waits, self.count = True, step.semi_sync.wait_count
            case StepKind.SEMI_SYNC_SOURCE_OFF:
                assert server is not self or self.policy.may_continue, "it goes on alone under block"
                server.waits = False
                self.is_stuck = self.is_stuck and self.waits  # disabling semi-sync ends every wait
            case StepKind.MAKE_WRITABLE:
                assert self.waits or not self.record.is_held or self.policy.may_continue, "it commits alone"
                self.read_only = False
            case StepKind.SET_READ_ONLY:
                self.read_only, self.waits = True, False
            case StepKind.SEMI_SYNC_SOURCE_ON:
                self.waits = True
            case StepKind.RELEASE_WRITES:
                self.is_stuck = False
            case _:
                assert step.kind is StepKind.CONFIRM_BLOCKED, step

    def check_invariant(self):
        recorded = [
            replica for replica in self.replicas if builders.key(replica.name) in self.record.replicas
        ]
        assert all(replica in recorded for replica in self.replicas if replica.enabled or replica.status), (
            "an unrecorded replica"
        )
        if self.record.is_protected:
            assert self.read_only or (self.waits and self.record.wait_count <= self.count), (
                "the record overstates"
            )
            copies = sum(replica.received == self.confirmed for replica in recorded)
            assert copies >= self.record.wait_count, "a confirmed commit has too few copies"

    def check_failovers(self, stale):
        """Check that no write is lost if the master dies before the next poll, with any of its replicas."""
        failed, *seen = replace(stale[0], durability=self.record), *stale[1:]
        up = [replica for replica in self.replicas if replica.is_up]
        for survivors in (subset for size in range(1, len(up) + 1) for subset in combinations(up, size)):
            names = {replica.name for replica in survivors}
            frozen = FrozenCluster(
                cluster_id="c",
                failed=failed,
                reachable=tuple(map(self._polled, survivors)),
                unreachable=tuple(replica for replica in seen if replica.key.hostname not in names),
            )
            if isinstance(plan_promotion(frozen, PromotionPolicy(durability=self.policy)), FailoverPlan):
                assert any(
                    replica.received == self.confirmed and not replica.is_filtered for replica in survivors
                ), "a write is lost"

    def check_convergence(self):
        for _ in range(30):
            if (plan := self.next_plan()) is None:
                break
            for step in plan.steps:
                self.apply(step)
        assert plan is None, f"it never rests: {plan.name}"
        suitable = [
            replica
            for replica in self.replicas
            if replica.is_connected and not replica.is_filtered and replica.zone == "there"
        ]
        if (self.record.started_at or self.record.is_held) and (suitable or self.policy.may_continue):
            assert self.can_commit, "it stays blocked"
        if suitable and self.can_commit:
            assert not any(replica.is_up and replica.is_retrying for replica in self.replicas), (
                "a replica stays away"
            )
            assert self.record.is_protected, "it stays unprotected"


def simulate(seed, mutate=lambda plan: plan.steps):
    """Run one seed, and return how often each transition was interrupted."""
    rng, interruptions, was_protected = random.Random(seed), Counter(), False
    model = ModelCluster(rng)
    for _ in range(30):
        stale, plan = model.poll(), model.next_plan(is_needed=rng.random() < 0.5)
        for step in mutate(plan) if plan else ():
            could_commit = model.can_commit
            model.apply(step)
            assert model.can_commit or not could_commit, f"{step.title} blocks commits"
            model.commit(rng)
            model.check_invariant()
            was_protected = was_protected or model.record.is_protected
            if was_protected:
                model.check_failovers(stale)
            model.copy().check_convergence()
            interruptions[plan.name] += 1
            if rng.random() < 0.1:
                break
        if plan is None or rng.random() < 0.1:
            model.inject_fault(rng)
    return interruptions
