"""Builders for planning tests: a failed master ``m``, and replicas that hold some of its transactions.

GTID sets use a short form: ``"m:1-5 a:3"`` means transactions 1 to 5 of server ``m`` and transaction 3 of
server ``a``. The server named ``a`` has the key ``a:3306`` and the UUID ``UUIDS["a"]``.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from services.model.coordinates import BinlogCoordinates
from services.model.gtid import GtidSet
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS
from services.planning.compatibility import ReplicationPolicy
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.failover_plan import plan_promotion
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import FailoverPlan, Refusal, Step
from services.planning.relocation.move_checks import Servers
from services.planning.step_kinds import StepKind

UUIDS = {
    name: f"{number:08x}-0000-0000-0000-000000000000"
    for number, name in enumerate(["m", "a", "b", "c", "d", "x"], start=1)
}
LOSSLESS: dict[str, Any] = {
    "semi_sync_master_enabled": True,
    "semi_sync_master_new_names": True,
    "semi_sync_master_status": True,
    "semi_sync_master_wait_point": "AFTER_SYNC",
    "semi_sync_master_timeout_ms": LOSSLESS_TIMEOUT_MS,
    "semi_sync_master_wait_count": 1,
    "semi_sync_unbroken": True,
}
DEFAULT_POLICY = PromotionPolicy()


def key(name: str) -> InstanceKey:
    return InstanceKey(name, 3306)


def transactions(short: str) -> str:
    """Expand a short GTID set such as ``"m:1-5 a:3"`` to the form that a server prints."""
    pieces = (piece.partition(":") for piece in short.split())
    return str(GtidSet.parse(",".join(f"{UUIDS[name]}:{rest}" for name, _, rest in pieces)))


def shorten_gtids(text: str) -> str:
    """Replace the server UUIDs in a text with the servers' short names."""
    for name, uuid in UUIDS.items():
        text = text.replace(uuid, name)
    return text.replace(",\n", " ")


def _server(name: str, facts: dict[str, Any]) -> Instance:
    usual: dict[str, Any] = {
        "server_id": ord(name),
        "server_uuid": UUIDS[name],
        "version": "9.7.0",
        "flavor": "MySQL",
        "binlog_format": "ROW",
        "log_bin_enabled": True,
        "log_replica_updates_enabled": True,
        "gtid_mode": "ON",
        "seen_at": 99.0,
        "last_seen_timestamp": "2026-11-23T08:00:00Z",
        "data_center": "here",
        "semi_sync_available": True,
        "is_last_check_valid": True,
    }
    return Instance(key=key(name), **{**usual, **facts})


def master(executed: str = "m:1-5", **facts: Any) -> Instance:
    """Build the master ``m`` as of its last successful poll."""
    return _server("m", {"executed_gtid_set": transactions(executed), **facts})


def replica(name: str, executed: str = "m:1-5", retrieved: str = "", **facts: Any) -> Instance:
    """Build a replica of ``m`` as read after its IO thread was stopped."""
    usual = {
        "master_key": key("m"),
        "master_uuid": UUIDS["m"],
        "receiver_state": ThreadState.STOPPED,
        "applier_state": ThreadState.RUNNING,
        "using_oracle_gtid": True,
        "read_only": True,
        "super_read_only": True,
        "executed_gtid_set": transactions(executed),
        "retrieved_gtid_set": transactions(retrieved),
    }
    return _server(name, {**usual, **facts})


def acknowledging(name: str, executed: str = "m:1-5", retrieved: str = "", **facts: Any) -> Instance:
    """Build a replica with replica-side semi-sync enabled."""
    return replica(name, executed, retrieved, **{"semi_sync_replica_enabled": True, **facts})


def decide(
    failed: Instance,
    *reachable: Instance,
    gone: Sequence[Instance] = (),
    policy: PromotionPolicy = DEFAULT_POLICY,
    forced: bool = False,
) -> FailoverPlan | Refusal:
    frozen = FrozenCluster(cluster_id="c", failed=failed, reachable=reachable, unreachable=tuple(gone))
    return plan_promotion(frozen, replace(policy, forced=forced))


def plan_of(failed: Instance, *reachable: Instance, **more: Any) -> FailoverPlan:
    decided = decide(failed, *reachable, **more)
    assert isinstance(decided, FailoverPlan), str(decided)
    return decided


def refusal_of(failed: Instance, *reachable: Instance, **more: Any) -> Refusal:
    decided = decide(failed, *reachable, **more)
    assert isinstance(decided, Refusal), f"it would promote {decided.successor}"
    return decided


def steps(plan: FailoverPlan, kind: StepKind) -> list[Step]:
    return [step for step in plan.steps if step.kind is kind]


def only_step(plan: FailoverPlan, kind: StepKind) -> Step:
    (step,) = steps(plan, kind)
    return step


def reasons(decided: FailoverPlan | Refusal, name: str) -> str:
    """Return the reasons for a replica's rank, joined into one string."""
    return "; ".join(next(ranked.reasons for ranked in decided.ranking if ranked.key == key(name)))


def missing(decided: FailoverPlan | Refusal, name: str) -> str:
    """Return the transactions that a replica lacks and other replicas have, in short form."""
    return shorten_gtids(next(ranked.missing for ranked in decided.ranking if ranked.key == key(name)))


def promotable(decided: FailoverPlan | Refusal) -> list[str]:
    """Return the names of the promotable replicas, best first."""
    return [ranked.key.hostname for ranked in decided.ranking if ranked.promotable]


def stage_summaries(plan: FailoverPlan) -> list[str]:
    """Summarize a plan as one line per stage. The steps of a stage run in parallel."""
    lines: dict[int, list[str]] = {}
    for step in plan.steps:
        of = f" of {step.source.hostname}" if step.source.hostname else ""
        holding = (
            f" ({shorten_gtids(step.gtid_set)})"
            if step.kind in (StepKind.DRAIN, StepKind.FETCH_MISSING)
            else ""
        )
        lines.setdefault(step.stage, []).append(f"{step.kind.value} {step.instance.hostname}{of}{holding}")
    return [", ".join(stage) for _, stage in sorted(lines.items())]


SEMI_SYNC_REPLICA = {"semi_sync_replica_enabled": True, "semi_sync_replica_status": True}


def healthy_replica(name: str, **facts: Any) -> Instance:
    usual = {
        "receiver_state": ThreadState.RUNNING,
        "replication_lag_seconds": 0,
        "read_coordinates": BinlogCoordinates("binlog.000001", 4),
    }
    return replica(name, **{**usual, **facts})


def servers_of(*instances: Instance) -> Servers:
    return Servers(instances, ReplicationPolicy())
