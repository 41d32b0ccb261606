"""A fake node without actors for the API tests. It has a real store and records the requested changes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from services.analysis import AnalysisPolicy, ReplicationAnalysis, analyze
from services.analysis.changelog import AnalysisChangelog
from services.config import Secret, Settings, from_mapping
from services.host.times import utc_now
from services.leadership.raft.status import MemberStatus
from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.replication_logins import LoginTest
from services.model.request_errors import PlanChangedError, RefusedError
from services.model.topology.tree import Cluster, ClusterIdentity, Topology, TreePolicy, derive
from services.monitoring.measuring.past import ReplicationHistory
from services.monitoring.measuring.samples import Samples
from services.node.events import EventLog
from services.node.status import LeaderInfo, NodeIdentity, NodeStatus
from services.planning.operations.kinds import plan_operation
from services.planning.operations.request import OperationRequest
from services.planning.operations.result import OperationResult
from services.planning.plan import PLAN_CHANGED, Refusal
from services.policies.operations import operation_policy
from services.registrations.callers import AuditRequest
from services.registrations.request import Request, RequestContext
from services.store.recoveries import RecoveryFilter
from services.store.store import Store

NOW = 1000.0
TOKEN = "ab" * 32
SECRET = Secret("what the nodes of a test have in common")

M = InstanceKey("orders-1.example.com", 3306)
R1 = InstanceKey("orders-2.example.com", 3306)
R2 = InstanceKey("orders-3.example.com", 3307)
ALONE = InstanceKey("users.example.com", 3306)


def settings(**keys: object) -> Settings:
    return from_mapping({"BackendDB": "sqlite", "SQLite3DataFile": "/tmp/x.sqlite3", **keys}).settings


def master(key: InstanceKey, *, replicas: Iterable[InstanceKey] = (), **facts: object) -> Instance:
    instance = Instance(
        key=key,
        version="8.4.6",
        version_comment="MySQL Community Server",
        flavor="MySQL",
        server_id=key.port,
        server_uuid=f"uuid-of-{key.hostname}",
        binlog_format="ROW",
        log_bin_enabled=True,
        log_replica_updates_enabled=True,
        gtid_mode="ON",
        replicas=tuple(replicas),
        last_check_outcome=CheckOutcome.OK,
        checked_at=NOW,
        seen_at=NOW,
        last_seen_timestamp="2026-11-22T20:46:24Z",
    )
    return replace(instance, **facts)  # type: ignore[arg-type]


def replica(key: InstanceKey, of: InstanceKey, **facts: object) -> Instance:
    return replace(
        master(key),
        **{
            "read_only": True,
            "master_key": of,
            "receiver_state": ThreadState.RUNNING,
            "applier_state": ThreadState.RUNNING,
            "read_coordinates": BinlogCoordinates("binlog.000002", 157),
            "exec_coordinates": BinlogCoordinates("binlog.000002", 157),
            "using_oracle_gtid": True,
            "seconds_behind_master": 0,
            "replication_lag_seconds": 0,
            **facts,
        },  # type: ignore[arg-type]
    )


def fleet() -> tuple[Instance, ...]:
    """Return a master with two replicas, one of them broken, and a standalone server."""
    return (
        master(M, replicas=(R1, R2), suggested_cluster_alias="orders", data_center="dc1"),
        replica(R1, M, data_center="dc1"),
        replica(
            R2,
            M,
            applier_state=ThreadState.STOPPED,
            last_sql_error="Duplicate entry",
            seconds_behind_master=None,
            replication_lag_seconds=None,
            is_downtimed=True,
            downtime_owner="me",
        ),
        master(ALONE, data_center="dc2", version="9.1.0"),
    )


def snapshot(instances: Iterable[Instance]) -> Topology:
    identities = [
        ClusterIdentity(id="c-orders", master_key=M),
        ClusterIdentity(id="c-users", master_key=ALONE),
    ]
    return derive(instances, identities, TreePolicy(), NOW)


@dataclass
class MemoryNode:
    """Implements ``services.node.interface.Node``. Requested changes are recorded in ``calls``."""

    store: Store
    settings: Settings = field(default_factory=settings)
    configuration_warnings: tuple[str, ...] = ()
    topology: Topology = field(default_factory=lambda: snapshot(fleet()))
    analysis: tuple[ReplicationAnalysis, ...] = ()
    global_recoveries_enabled: bool = True
    readers: dict = field(default_factory=dict)
    is_leader: bool = True
    error: str = ""
    faults: tuple = ()
    events: EventLog = field(default_factory=EventLog)
    calls: list[tuple[object, ...]] = field(default_factory=list)
    fails_with: BaseException | None = None
    promotes: InstanceKey | None = None
    raft: MemberStatus | None = None
    changelog: AnalysisChangelog = field(default_factory=AnalysisChangelog)
    measured: Samples = field(default_factory=Samples)
    past: ReplicationHistory = field(default_factory=ReplicationHistory)
    errant_in: tuple[str, ...] = ()
    leader_info: LeaderInfo = field(default_factory=lambda: LeaderInfo(me="node-1", term=1))
    secret: Secret = SECRET
    wins_election: bool = True

    def set_instances(self, instances: Iterable[Instance]) -> None:
        self.topology = snapshot(instances)
        self.analysis = analyze(self.topology, AnalysisPolicy())

    def status(self) -> NodeStatus:
        own = NodeIdentity(hostname="node-1", token=TOKEN, app_version="0.1.0", db_backend="x.sqlite3")
        return NodeStatus(
            faults=self.faults,
            hostname="node-1",
            token=TOKEN,
            app_version="0.1.0",
            db_backend="x.sqlite3",
            is_leader=self.is_leader,
            active_node=own if self.is_leader else NodeIdentity(hostname="node-2"),
            available_nodes=(own,),
            healthy=not self.error,
            error=self.error,
            warnings=("the disk is nearly full",) if self.error else (),
            raft=self.raft,
        )

    def _record(self, *call: object) -> None:
        if self.fails_with is not None:
            raise self.fails_with
        self.calls.append(call)

    def acting(self) -> LeaderInfo:
        return replace(
            self.leader_info, node=self.leader_info.me if self.is_leader else self.leader_info.node
        )

    async def forwarding_secret(self) -> Secret:
        return self.secret

    async def catch_up(self) -> None:
        self.calls.append(("catch-up",))

    async def discover(self, key: InstanceKey, *, background: bool = False) -> Instance | None:
        self._record("discover", key, background)
        return None if background else self.topology.instances.get(key)

    async def locate_errant(self, key: InstanceKey) -> tuple[str, ...]:
        self._record("locate-errant", key)
        return self.errant_in

    async def poll(self, key: InstanceKey, others: tuple[InstanceKey, ...]) -> None:
        self._record("poll", key, others)

    async def read_setup(self, key: InstanceKey) -> None:
        return None

    async def test_replication_login(self, key: InstanceKey) -> LoginTest:
        return LoginTest(master=key)

    async def count_clients(self, key: InstanceKey, with_idle: bool = False) -> int:
        return 0

    async def refresh(self, key: InstanceKey) -> None:
        self._record("refresh", key)

    async def hostname_resolves(self) -> dict[str, tuple[str, int]]:
        return {"db-alias": ("db-7.example.com", 1_700_000_000_000_000_000)}

    async def reset_hostname_resolves(self) -> None:
        self._record("reset-hostname-resolves")

    async def forget(self, key: InstanceKey) -> None:
        self._record("forget", key)

    async def forget_cluster(self, cluster: Cluster) -> None:
        self._record("forget-cluster", cluster.name)

    async def recover(
        self, key: InstanceKey, *, candidate: InstanceKey | None, skip_hooks: bool, caller: str
    ) -> InstanceKey:
        self._record("recover", key, candidate, skip_hooks, caller)
        if self.promotes is None:
            raise RefusedError("Recovery not attempted", key)
        return candidate or self.promotes

    async def operate(self, request: OperationRequest, *, dry_run: bool) -> OperationResult:
        """Plan the operation as the leader would, without executing it."""
        self._record("operate", request, dry_run)
        instances = tuple(self.topology.instances.values())
        plan = plan_operation(request, instances, operation_policy(self.settings, request.name))
        if isinstance(plan, Refusal):
            raise (PlanChangedError if plan.reason is PLAN_CHANGED else RefusedError)(plan.reason)
        return OperationResult(plan=plan, instances=() if dry_run else instances)

    async def cancel_operation(self, uid: str, *, caller: str) -> None:
        self._record("cancel-operation", uid, caller)

    async def acknowledge(self, which: RecoveryFilter, *, comment: str, owner: str) -> int:
        self._record("acknowledge", which, comment, owner)
        return await self.store.recoveries.acknowledge(which, owner=owner, comment=comment, at=utc_now())

    async def register[T](self, request: Request[T]) -> T:
        """Write the registration to the store as the leader would. The instances do not reflect it."""
        if not isinstance(request, AuditRequest):
            self._record("register", request)
        result = await request.carry_out(RequestContext(self.store, self.settings))
        self.global_recoveries_enabled = await self.store.registrations.recoveries_enabled(utc_now())
        return result

    async def follow_promotion(self, old: InstanceKey, new: InstanceKey) -> None:
        self._record("follow-promotion", old, new)

    async def end_deposal(self, key: InstanceKey, *, owner: str) -> None:
        self._record("end-deposal", key, owner)

    async def reelect(self) -> None:
        self._record("reelect")

    async def stand(self) -> bool:
        self._record("stand")
        self.is_leader = self.wins_election
        return self.wins_election

    async def raft_yield(self, member: str) -> None:
        self._record("raft-yield", member)

    async def raft_change_member(self, address: str, is_member: bool) -> str:
        self._record("raft-change-member", address, is_member)
        return f"{address}:10008"

    async def submit_masters(self, cluster_ids: tuple[str, ...]) -> Mapping[str, str]:
        self._record("submit-masters", *cluster_ids)
        return {"mysql/master/main": "db1:3306"}

    async def raft_snapshot(self) -> None:
        self._record("raft-snapshot")

    async def reload_configuration(self, extra_path: str = "") -> tuple[str, ...]:
        self._record("reload-configuration", extra_path)
        return ("ListenAddress",) if extra_path else ()


__all__ = [
    "ALONE",
    "NOW",
    "NO_KEY",
    "R1",
    "R2",
    "SECRET",
    "TOKEN",
    "M",
    "MemoryNode",
    "fleet",
    "master",
    "replica",
    "settings",
    "snapshot",
]
