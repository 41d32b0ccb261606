"""Tests the cluster state and its explanatory sentence, as derived from polled servers."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from services.analysis.catalog import CATALOG
from services.analysis.structure import STRUCTURE_PROBLEMS
from services.host.times import add_seconds, utc_now
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.records.recoveries import AnalysisEntry, Recovery
from services.model.topology.tree import ClusterIdentity, TreePolicy, derive
from services.recovery.failover.outlooks import OutlookCache
from services.store.recoveries import RecoveryFilter, RecoveryOutcome
from services.views.headline import ClusterHealth, build_headline
from services.views.overview import ClusterLine, OverviewCache
from tests.unit.api.app_client import memory_node
from tests.unit.api.memory_node import NOW, R1, R2, M, MemoryNode, master, replica
from tests.unit.planning.builders import LOSSLESS

SEEN = {"last_seen_timestamp": "2026-11-22T20:46:24Z", "suggested_cluster_alias": "orders"}
DEAD: dict[str, Any] = {"last_check_outcome": CheckOutcome.REFUSED, **SEEN}
LOST: dict[str, Any] = {
    "receiver_state": ThreadState.OTHER,
    "last_io_errno": 2003,
    "last_io_error": "error 2003",
}


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[MemoryNode]:
    async with memory_node(tmp_path, RecoverMasterClusterFilters=["*"]) as node:
        yield node


async def overview_line(node: MemoryNode, *servers: Instance) -> ClusterLine:
    node.set_instances(servers)
    (line,) = (await OverviewCache(OutlookCache()).of(node)).lines
    return line


def fleet(*, top: dict[str, Any] | None = None, **facts: Any) -> tuple[Instance, ...]:
    """Return a master with two replicas. ``top`` overrides fields of the master, ``facts`` of the second
    replica.
    """
    return master(M, replicas=(R1, R2), **{**SEEN, **(top or {})}), replica(R1, M), replica(R2, M, **facts)


@pytest.mark.parametrize(
    ("facts", "state", "sentence"),
    [
        ({}, "Healthy", ""),
        ({"replication_lag_seconds": 90}, "Lagging", "orders-3:3307 is 90 s behind."),
        ({"replication_lag_seconds": 3600, "sql_delay_seconds": 3600}, "Healthy", ""),
        (
            {"applier_state": ThreadState.STOPPED, "replication_lag_seconds": None},
            "Degraded",
            "The SQL thread of orders-3:3307 was stopped.",
        ),
        (
            {
                "receiver_state": ThreadState.STOPPED,
                "last_io_errno": 1236,
                "last_io_error": "Got fatal error 1236",
            },
            "Degraded",
            "orders-1 refuses to send its binary log to orders-3:3307 (error 1236).",
        ),
        (
            {"last_check_outcome": CheckOutcome.SILENT, "last_seen_timestamp": "2026-01-02T03:04:05Z"},
            "Degraded",
            "orders-3:3307 has been unreachable since 03:04:05 on 2026-01-02.",
        ),
        (
            {"last_check_outcome": CheckOutcome.DENIED},
            "Degraded",
            "orders-3:3307 refuses orchestray's login.",
        ),
        ({"is_downtimed": True, "applier_state": ThreadState.STOPPED}, "Healthy", ""),
    ],
)
async def test_the_state_follows_from_the_worst_server(
    node: MemoryNode, facts: dict[str, Any], state: str, sentence: str
) -> None:
    line = await overview_line(node, *fleet(**facts))
    assert (line.state.health.word, line.state.sentence) == (state, sentence)


async def test_the_sentence_gives_the_time_at_which_replication_was_seen_to_stop(node: MemoryNode) -> None:
    now = time.time()
    node.past.note(fleet(), now, "2026-11-22T02:02:00Z")
    stopped = fleet(
        applier_state=ThreadState.STOPPED, last_sql_errno=1032, last_sql_error="Can't find record"
    )
    node.past.note(stopped, now, "2026-11-22T02:03:00Z")
    line = await overview_line(node, *stopped)
    assert line.state.sentence.startswith("The SQL thread of orders-3:3307 has failed: a row is missing.")
    assert "It stopped replicating at 02:03" in line.state.sentence


@pytest.mark.parametrize(
    ("top", "facts", "expected"),
    [
        (LOSSLESS, {"semi_sync_available": True}, ("safe", "orders-2", "nothing lost", "Lossless")),
        (LOSSLESS, {}, ("loss", "orders-2", "but writes would hang", "Lossless")),
        ({}, {}, ("loss", "orders-2", "last writes lost", "Async")),
        (
            {**LOSSLESS, "semi_sync_master_timeout_ms": 10_000},
            {},
            ("loss", "orders-2", "writes may be lost", "Semi-sync"),
        ),
    ],
)
async def test_the_overview_shows_the_successor_and_the_expected_loss(
    node: MemoryNode, top: dict[str, Any], facts: dict[str, Any], expected: tuple[str, ...]
) -> None:
    uuid = "00000001-0000-0000-0000-000000000000"
    held = {"executed_gtid_set": f"{uuid}:1-5"}
    servers = [replace(server, **held) for server in fleet(top=top, **facts)]
    line = await overview_line(node, *servers)
    found = line.succession
    assert (found.outcome, found.name, found.loss, line.protection.word) == expected
    assert found.seconds is not None
    assert 0.1 < found.seconds < 1


async def test_the_state_is_no_successor_if_no_replica_may_be_promoted(node: MemoryNode) -> None:
    banned = [replace(server, promotion_rule="must_not") if server.key != M else server for server in fleet()]
    line = await overview_line(node, *banned)
    assert (line.state.health.word, line.succession.outcome) == ("No successor", "none")


async def test_the_state_follows_a_master_failure_through_to_its_acknowledgement(node: MemoryNode) -> None:
    """The first recovery is refused, the second promotes a replica, and then an operator acknowledges it."""
    dead = (master(M, replicas=(R1, R2), **DEAD), replica(R1, M, **LOST), replica(R2, M, **LOST))
    line = await overview_line(node, *dead)
    assert (line.state.health.word, line.state.tone, line.state.rank) == (
        "Recovering",
        "run",
        1,
    )
    assert line.state.sentence.endswith("Recovery is starting.")
    node.global_recoveries_enabled = False
    line = await overview_line(node, *dead)
    assert (line.state.health.word, line.state.tone, line.state.rank) == (
        "No master",
        "down",
        0,
    )
    assert line.state.sentence.startswith("orders-1 has been unreachable since 20:46:24")
    assert line.state.sentence.endswith("and is not recovered: recoveries are globally disabled.")

    entry = AnalysisEntry(
        analyzed_instance_key=M,
        analysis="DeadMaster",
        cluster_name=str(M),
        cluster_id="c-orders",
        replicas=(R1, R2),
    )
    now = utc_now()
    store = node.store.recoveries
    await store.begin(Recovery(uid="1:a", analysis_entry=entry, recovery_start_timestamp=now, term=0))
    line = await overview_line(node, *dead)
    assert (line.state.health.word, line.state.recovery_uid) == ("Recovering", "1:a")

    why = "refused (rule 3): orders-3 may hold acknowledged writes; at least 1 transaction; force it"
    outcome = RecoveryOutcome(is_successful=False, all_errors=(why,))
    await store.resolve("1:a", outcome, at=now, term=0, block_seconds=0)
    line = await overview_line(node, *dead)
    assert line.state.sentence == f"No replica was promoted: {why}."
    line = await overview_line(node, *(replace(server, promotion_rule="must_not") for server in dead))
    assert (
        line.state.sentence
        == "No replica was promoted: orders-2 may not be promoted: promotion rule must_not."
    )

    await store.begin(Recovery(uid="2:b", analysis_entry=entry, recovery_start_timestamp=now, term=0))
    outcome = RecoveryOutcome(is_successful=True, successor_key=R1)
    await store.resolve("2:b", outcome, at=now, term=0, block_seconds=60)
    healthy = (master(M, replicas=(R1, R2), **SEEN), replica(R1, M), replica(R2, M))
    line = await overview_line(node, *healthy)
    assert (line.state.health.word, line.state.recovery_uid) == ("Recovered", "2:b")
    assert line.state.sentence.endswith("orders-2 took over. Not acknowledged yet.")
    unpolled = replace(healthy[0], last_check_outcome=CheckOutcome.UNKNOWN)  # as after a restart of the node
    assert (await overview_line(node, unpolled, *healthy[1:])).state.health.word == "Unknown"
    await store.acknowledge(RecoveryFilter(), owner="me", comment="read", at=now)
    assert (await overview_line(node, *healthy)).state.health.word == "No failover"
    node.global_recoveries_enabled = True
    assert (await overview_line(node, *healthy)).state.health.word == "Healthy"


@pytest.mark.parametrize(
    ("failed", "age", "is_seen_since", "state"),
    [
        (M, 0, False, "Recovering"),
        (M, 60, False, "No master"),
        (M, 1, True, "No master"),
        (R2, 0, False, "No master"),
    ],
)
async def test_a_failover_that_is_stored_before_its_topology_arrives_is_still_recovering(
    node: MemoryNode, failed: InstanceKey, age: int, is_seen_since: bool, state: str
) -> None:
    ended = add_seconds(utc_now(), -age)
    entry = AnalysisEntry(
        analyzed_instance_key=failed, analysis="DeadMaster", cluster_name=str(M), cluster_id="c-orders"
    )
    store, outcome = node.store.recoveries, RecoveryOutcome(is_successful=True, successor_key=R1)
    await store.begin(Recovery(uid="1:a", analysis_entry=entry, recovery_start_timestamp=ended, term=0))
    await store.resolve("1:a", outcome, at=ended, term=0, block_seconds=3600)
    seen = {"last_seen_timestamp": utc_now()} if is_seen_since else {}

    line = await overview_line(node, master(M, replicas=(R1,), **DEAD | seen), replica(R1, M, **LOST))

    assert line.state.health.word == state


async def test_a_replication_group_elects_its_successor_only_with_a_majority(node: MemoryNode) -> None:
    def member(key: InstanceKey, role: str, **facts: Any) -> Instance:
        usual = {"replication_group_name": "g", "replication_group_member_state": "ONLINE", **SEEN, **facts}
        return master(key, replication_group_member_role=role, replication_group_primary_key=M, **usual)

    line = await overview_line(node, member(M, "PRIMARY"), member(R1, "SECONDARY"), member(R2, "SECONDARY"))
    assert (line.state.health.word, line.protection.word) == ("Healthy", "Group")
    assert (line.succession.outcome, line.succession.name) == ("safe", "Elected by the group")
    silent = member(R2, "SECONDARY", last_check_outcome=CheckOutcome.SILENT)
    line = await overview_line(node, member(M, "PRIMARY"), member(R1, "SECONDARY"), silent)
    assert (line.state.health.word, line.succession.reason) == (
        "No successor",
        "the group would have no majority",
    )


async def test_a_deposed_master_is_shown_with_its_former_cluster(node: MemoryNode) -> None:
    identity = ClusterIdentity(id="c", master_key=R1, deposed=frozenset({M}))
    servers = (master(M, **DEAD), master(R1, replicas=(R2,)), replica(R2, R1))
    node.topology = derive(servers, [identity], TreePolicy(), NOW)
    (line,) = (await OverviewCache(OutlookCache()).of(node)).lines
    assert (line.state.health.word, [server.key for server in line.servers]) == ("Degraded", [M, R1, R2])
    assert (line.statuses[M].tone, line.statuses[M].brief) == (
        "left",
        "Old master, fenced if it returns",
    )


@pytest.mark.parametrize(
    ("top", "facts", "state", "headline"),
    [
        ({"maintenance": "disk"}, {"applier_state": ThreadState.STOPPED}, "Degraded", "orders is degraded."),
        ({"maintenance": "disk"}, {}, "Downtime", "orders is in downtime."),
        ({**LOSSLESS, "semi_sync_master_clients": 0}, {}, "Writes blocked", "orders cannot commit."),
        (
            {"last_check_outcome": CheckOutcome.DENIED},
            {},
            "Unknown",
            "orders has a master that cannot be read.",
        ),
    ],
)
async def test_the_headline_reports_a_cluster_that_is_not_healthy(
    node: MemoryNode, top: dict[str, Any], facts: dict[str, Any], state: str, headline: str
) -> None:
    line = await overview_line(node, *fleet(top=top, **facts))
    found = build_headline([ClusterHealth(line.cluster.name, "orders", line.state.health)])
    assert (line.state.health.word, found.text) == (state, headline)
    assert not found.title.startswith("All")


def test_every_structure_finding_has_advice() -> None:
    assert {code for code, _ in STRUCTURE_PROBLEMS} <= set(CATALOG)
