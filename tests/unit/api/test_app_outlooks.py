"""Tests failover rehearsals, cluster records and recovery explanations, in the API and as client output."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any

import httpx
import jsonschema
import pytest

from api.cli import explain
from api.cli.client import outlook_printers
from services.changes.journal.explanation import RECORD_KIND, record_to_json
from services.changes.journal.recovery_record import Decision, RecoveryRecord, remark
from services.host.times import utc_now
from services.model.instance import Instance
from services.model.records.recoveries import AnalysisEntry, JournalEntry, JournalPhase, Recovery
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.failover_plan import plan_promotion
from services.planning.frozen_cluster import FrozenCluster
from services.planning.plan import FailoverPlan
from tests.unit.api.memory_node import ALONE, R1, M, MemoryNode, fleet, settings
from tests.unit.planning.recorded_site import BOOTED, DETACHED, Site

UUID = "00000001-0000-0000-0000-000000000000"


def fleet_with_gtids(**of_master: Any) -> list[Instance]:
    """Return `fleet` with executed GTID sets, which planning needs."""
    executed = {"executed_gtid_set": f"{UUID}:1-5"}
    master, first, second, alone = (replace(server, **executed) for server in fleet())
    return [replace(master, server_uuid=UUID, **of_master), first, second, alone]


@pytest.fixture
def recoverable(node: MemoryNode) -> MemoryNode:
    node.settings = settings(RecoverMasterClusterFilters=["*"])
    node.set_instances(fleet_with_gtids())
    return node


async def get_validated(http: httpx.AsyncClient, path: str) -> Any:
    """Return the JSON reply after validating it against its OpenAPI schema."""
    reply = await http.get(f"/api/{path}")
    assert reply.status_code == 200, reply.text
    document = (await http.get("/api/openapi.json")).json()
    template = re.sub(r"(?<=clusters/)[^/]+", "{hint}", f"/api/{path}")
    template = re.sub(r"(?<=recoveries/).+", "{uid}", template)
    schema = document["paths"][template]["get"]["responses"]["200"]["content"]["application/json"]["schema"]
    jsonschema.validate(reply.json(), {**schema, "components": document["components"]})
    return reply.json()


async def test_a_rehearsal_names_successor_steps_and_loss(
    recoverable: MemoryNode, http: httpx.AsyncClient
) -> None:
    found = await get_validated(http, "v2/clusters/orders/rehearsal")
    assert (found["Analysis"], found["IsMasterDead"]) == ("DeadMaster", False)
    assert found["SuccessorKey"] == {"Hostname": R1.hostname, "Port": R1.port}
    assert found["Candidates"][0]["InstanceKey"] == found["SuccessorKey"]
    assert found["HeldBackBy"] == []
    assert [step["Kind"] for step in found["Steps"]][:1] == ["stop-receiver"]
    assert found["Loss"]["AtLeastTransactions"] == 0
    assert found["Loss"]["IsLossless"] is False
    lines = list(outlook_printers.rehearsal(found))
    assert lines[0] == f"orders ({M}): if its master died now"
    assert lines[1].startswith(f"  {R1} would take over; lost: no transactions as of")
    assert "Nothing would hold the recovery back." in lines
    assert f"  1. {R1} may be promoted: " in "\n".join(lines)


async def test_a_rehearsal_lists_blockers_and_how_to_remove_them(
    recoverable: MemoryNode, http: httpx.AsyncClient
) -> None:
    recoverable.global_recoveries_enabled = False
    recoverable.settings = settings(FailureHoldDownMilliseconds=500)
    found = await get_validated(http, f"v2/clusters/{M}/rehearsal")
    assert [blocker["Kind"] for blocker in found["HeldBackBy"]] == ["disabled", "filter", "hold-down"]
    text = "\n".join(outlook_printers.rehearsal(found))
    assert "Recovery is blocked by:\n  - recoveries are globally disabled\n" in text
    assert "    enable them with `orchestray -c enable-global-recoveries`" in text
    assert "Recovery would be delayed by:\n  - the failure must last 500 ms" in text


async def test_lossless_semi_sync_loses_nothing_that_was_acknowledged(
    recoverable: MemoryNode, http: httpx.AsyncClient
) -> None:
    lossless = {
        "semi_sync_master_enabled": True,
        "semi_sync_master_status": True,
        "semi_sync_master_wait_point": "AFTER_SYNC",
        "semi_sync_master_timeout_ms": LOSSLESS_TIMEOUT_MS,
        "semi_sync_master_wait_count": 1,
        "semi_sync_unbroken": True,
    }
    recoverable.set_instances(fleet_with_gtids(**lossless))
    found = await get_validated(http, "v2/clusters/orders/rehearsal")
    assert found["Loss"]["IsLossless"] is True
    assert "no acknowledged transactions" in found["Summary"]


async def test_the_overview_has_a_line_for_each_cluster(
    recoverable: MemoryNode, http: httpx.AsyncClient
) -> None:
    orders, users = await get_validated(http, "v2/clusters")
    assert (orders["ClusterAlias"], orders["IsHeldBack"]) == ("orders", False)
    assert users["MasterKey"]["Hostname"] == ALONE.hostname
    assert users["Summary"] == f"no recovery: {ALONE} has no replicas"
    lines = list(outlook_printers.clusters([orders, users]))
    assert lines[0].startswith(f"  orders ({M}): {R1} would take over")
    assert lines[1].startswith(f"! {ALONE}: no recovery")


async def test_an_unknown_cluster_is_an_error(http: httpx.AsyncClient) -> None:
    reply = await http.get("/api/v2/clusters/nothing/rehearsal")
    assert reply.status_code == 500
    assert "Unable to determine cluster name by hint: nothing" in reply.json()["Message"]


async def test_the_record_shows_the_members_and_what_a_manual_promotion_changed(
    http: httpx.AsyncClient, node: MemoryNode
) -> None:
    site = Site()
    site.kill("m")
    site.set("a", "m:1-5 a:1", read_only=False, **DETACHED)
    site.set("m", **BOOTED)
    node.set_instances(site.topology.instances.values())

    found = await get_validated(http, f"v2/clusters/{site['m'].key}/record")

    lines = list(outlook_printers.cluster_record(found))
    assert f"Master: {site['m'].key}, last seen writable" in lines
    assert f"  {site['a'].key} has own writes" in lines
    assert f"  {site['b'].key} following" in lines
    assert f"  - {site['a'].key} is writable, but was last recorded as read-only" in lines
    assert any("-c follow-promotion" in line for line in lines)


async def test_a_cluster_without_a_record_says_so(http: httpx.AsyncClient, recoverable: MemoryNode) -> None:
    (line,) = outlook_printers.cluster_record(await get_validated(http, "v2/clusters/orders/record"))
    assert "nothing is recorded yet" in line


def test_rehearse_without_a_cluster_prints_the_usage(capsys: pytest.CaptureFixture[str]) -> None:
    assert explain.run(["rehearse"]) == 2
    assert explain.run(["rehearse", "--help"]) == 0
    assert capsys.readouterr().err.count("usage: orchestray rehearse CLUSTER") == 2


def test_rehearse_passes_the_cluster_to_the_client(monkeypatch: pytest.MonkeyPatch) -> None:
    calls: list[list[str]] = []
    monkeypatch.setattr(explain, "run_client", lambda words: calls.append(words) or 0)
    explain.run(["rehearse", "shop", "-U", "http://orc"])
    explain.run(["rehearse", "eu west", "--json"])
    assert calls == [
        ["-U", "http://orc", "-c", "rehearse", "-a", "shop"],
        ["-c", "api", "-P", "v2/clusters/eu%20west/rehearsal"],
    ]


async def test_a_recovery_is_explained_and_replayed(recoverable: MemoryNode, http: httpx.AsyncClient) -> None:
    uid = f"17:{'ab' * 32}"
    entry = AnalysisEntry(
        analyzed_instance_key=M, analysis="DeadMaster", cluster_name=str(M), cluster_id="c-orders"
    )
    recovery = Recovery(uid=uid, analysis_entry=entry, recovery_start_timestamp=utc_now(), term=0)
    await recoverable.store.recoveries.begin(recovery)
    before = await get_validated(http, f"v2/recoveries/{uid}")
    assert before["RecordedBy"] == ""
    assert any("No decision was recorded" in line for line in outlook_printers.explanation(before))

    failed, *replicas = recoverable.topology.instances.values()
    reachable = tuple(server for server in replicas if server.master_key == M)
    frozen = FrozenCluster(cluster_id="c-orders", failed=failed, reachable=reachable, unreachable=())
    policy, record = PromotionPolicy(), RecoveryRecord()
    plan = plan_promotion(frozen, policy)
    assert isinstance(plan, FailoverPlan)
    record.decisions.append(Decision(frozen=frozen, policy=policy, first_step=100, decided=plan))
    with record.running(plan.steps[0]):
        remark("unreachable: refused")
    await recoverable.store.journal.write(
        JournalEntry(
            recovery_uid=uid, term=0, step_no=0, kind=RECORD_KIND, phase=JournalPhase.DONE,
            detail=record_to_json(record), at=utc_now(),
        )
    )  # fmt: skip
    found = await get_validated(http, f"v2/recoveries/{uid}")
    (decision,) = found["Decisions"]
    assert (decision["ReplayDiffers"], decision["SuccessorKey"]["Hostname"]) == ("", R1.hostname)
    text = "\n".join(outlook_printers.explanation(found))
    assert f"Decision: promote {R1}" in text
    assert "unreachable: refused" in text
    assert "Replay: same decision, same steps." in list(outlook_printers.replay(found))
    assert (await http.get("/api/v2/recoveries/none")).status_code == 500


async def test_a_member_of_which_only_the_address_is_known_is_not_called_writable(
    http: httpx.AsyncClient, node: MemoryNode
) -> None:
    site = Site()
    unpolled = Instance(key=site["a"].key)
    node.set_instances({**site.topology.instances, unpolled.key: unpolled}.values())
    found = await get_validated(http, f"v2/clusters/{site['m'].key}/record")
    assert f"  {unpolled.key} not reached yet" in list(outlook_printers.cluster_record(found))
