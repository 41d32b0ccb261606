"""Tests the webhook events for an incident, from the failure's detection to its acknowledgement."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from aiohttp import web

from services.changes.cluster_view import ClusterView
from services.config import Settings
from services.host.times import add_seconds, utc_now
from services.integrations.publish.webhooks import WebhookPolicy
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.recoveries import (
    MASTER_RECOVERY,
    OPERATION,
    AnalysisEntry,
    FailureDetection,
    Recovery,
)
from services.node.incidents import IncidentReporter
from services.recovery.failure_detections import Detections
from services.store.recoveries import RecoveryFilter, RecoveryOutcome
from services.store.store import Store
from tests.support.waiting import wait_until_async

A, B = InstanceKey("a", 3306), InstanceKey("b", 3306)
ENTRY = AnalysisEntry(
    analyzed_instance_key=A,
    analysis="DeadMaster",
    cluster_name="a:3306",
    cluster_alias="orders",
    cluster_id="c1",
)


@pytest.fixture
async def webhook() -> AsyncIterator[tuple[str, list[Any]]]:
    events: list[Any] = []

    async def handle(request: web.Request) -> web.Response:
        events.append(json.loads(await request.read()))
        return web.Response()

    application = web.Application()
    application.router.add_post("/", handle)
    runner = web.AppRunner(application)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    yield f"http://127.0.0.1:{runner.addresses[0][1]}/", events
    await runner.cleanup()


async def test_each_stage_of_an_incident_is_sent_once_by_the_leader(
    tmp_path: Path, webhook: tuple[str, list[Any]]
) -> None:
    address, events = webhook
    store, is_leader = await Store.open(tmp_path / "store.sqlite3"), False
    reporter = IncidentReporter(
        store,
        lambda: WebhookPolicy(addresses={"WebhookURL": address}),
        pytest.fail,
        is_leader=lambda: is_leader,
        node="node-1",
    )

    async def types_after(number: int) -> list[str]:
        await reporter.step()
        await reporter.step()
        await wait_until_async(lambda: len(events) >= number)
        return [event["type"] for event in events]

    detection = FailureDetection(
        analysis_entry=ENTRY, is_actionable=True, recovery_start_timestamp=utc_now(),
        processing_node_hostname="node-1", processing_node_token="t",
    )  # fmt: skip
    await store.detections.add(detection, active_seconds=60.0)
    assert await types_after(0) == [], "only the leader sends"
    is_leader = True
    assert await types_after(1) == ["failure.detected"]
    again = replace(detection, is_actionable=False)
    await store.detections.add(again, active_seconds=60.0)
    recovery = Recovery(
        uid="17:ab", analysis_entry=ENTRY, recovery_start_timestamp=utc_now(), term=1, type=MASTER_RECOVERY,
        recovery_type="MasterRecoveryGTID",
    )  # fmt: skip
    await store.recoveries.begin(recovery)
    outcome = RecoveryOutcome(is_successful=True, successor_key=B)
    await store.recoveries.resolve("17:ab", outcome, at=utc_now(), term=1, block_seconds=0)
    assert (await types_after(2))[1:] == ["failure.recovered"]
    await store.recoveries.acknowledge(RecoveryFilter(uid="17:ab"), owner="ann", comment="seen", at=utc_now())
    assert (await types_after(3))[2:] == ["failure.acknowledged"]
    await asyncio.sleep(0.05)
    await reporter.stop()
    assert len(events) == 3
    assert {event["data"]["key"] for event in events} == {"orchestray/c1/a:3306"}
    assert events[1]["data"]["successor"] == "b:3306"
    assert events[1]["data"]["recovery"] == "17:ab"
    assert events[2]["data"]["acknowledged_by"] == "ann"
    await store.close()


async def test_a_detection_is_sent_before_its_recovery_even_if_stored_later(
    tmp_path: Path, webhook: tuple[str, list[Any]], monkeypatch: pytest.MonkeyPatch
) -> None:
    address, events = webhook
    store, may_store = await Store.open(tmp_path / "store.sqlite3"), asyncio.Event()
    add = store.detections.add

    async def add_late(*arguments: Any, **named: Any) -> Any:
        await may_store.wait()
        return await add(*arguments, **named)

    monkeypatch.setattr(store.detections, "add", add_late)
    detections = Detections(store, SimpleNamespace(has_detection=lambda _: False), Settings, ("n", "t"))
    policy = WebhookPolicy(addresses={"WebhookURL": address})
    reporter = IncidentReporter(
        store,
        lambda: policy,
        pytest.fail,
        is_leader=lambda: True,
        node="n",
        unstored=lambda: detections.unstored,
    )
    view = SimpleNamespace(cluster=SimpleNamespace(name="a:3306", alias="orders", id="c1"), instance={}.get)
    finding = SimpleNamespace(
        analyzed_instance_key=A,
        analysis="DeadMaster",
        actionable=True,
        last_check_valid=False,
        count_replicas=1,
        replicas=(B,),
    )
    detections.report(view, finding)
    await store.recoveries.begin(
        Recovery(uid="17:ab", analysis_entry=ENTRY, recovery_start_timestamp=utc_now(), term=1)
    )
    outcome = RecoveryOutcome(is_successful=True, successor_key=B)
    await store.recoveries.resolve("17:ab", outcome, at=utc_now(), term=1, block_seconds=0)
    await reporter.step()
    may_store.set()
    await wait_until_async(lambda: not detections.unstored)
    await reporter.step()
    await wait_until_async(lambda: len(events) == 2)
    await reporter.stop()
    await store.close()
    assert [event["type"] for event in events] == ["failure.detected", "failure.recovered"]


async def test_a_detection_older_than_a_minute_is_not_sent(
    tmp_path: Path, webhook: tuple[str, list[Any]]
) -> None:
    address, events = webhook
    store = await Store.open(tmp_path / "store.sqlite3")
    old = FailureDetection(
        analysis_entry=ENTRY, is_actionable=True, recovery_start_timestamp=add_seconds(utc_now(), -90),
        processing_node_hostname="node-1", processing_node_token="t",
    )  # fmt: skip
    await store.detections.add(old, active_seconds=600.0)
    policy = WebhookPolicy(addresses={"WebhookURL": address})
    reporter = IncidentReporter(store, lambda: policy, pytest.fail, is_leader=lambda: True, node="n")
    await reporter.step()
    await asyncio.sleep(0.05)
    await reporter.stop()
    assert events == []
    await store.close()


async def test_an_unprotected_master_opens_an_alert_and_restored_protection_closes_it(
    tmp_path: Path, webhook: tuple[str, list[Any]]
) -> None:
    address, events = webhook
    store = await Store.open(tmp_path / "store.sqlite3")
    policy = WebhookPolicy(addresses={"WebhookURL": address})
    reporter = IncidentReporter(store, lambda: policy, pytest.fail, is_leader=lambda: True, node="n")
    for number, name in enumerate(("add-semi-sync-replica", "suspend-protection", "restore-protection")):
        operation = Recovery(
            uid=f"{number}:ab", analysis_entry=ENTRY, recovery_start_timestamp=utc_now(), term=1, type=name,
            recovery_type=OPERATION,
        )  # fmt: skip
        await store.operations.begin(operation)
        outcome = RecoveryOutcome(is_successful=True)
        await store.recoveries.resolve(operation.uid, outcome, at=utc_now(), term=1, block_seconds=0)
    await reporter.step()
    await wait_until_async(lambda: len(events) >= 2)
    await reporter.stop()
    await store.close()
    assert [event["type"] for event in events] == ["failure.detected", "failure.acknowledged"]
    assert {(event["data"]["failure"], event["data"]["key"]) for event in events} == {
        ("UnprotectedMaster", "orchestray/c1/a:3306")
    }


async def test_a_failure_that_ends_by_itself_is_closed_and_opened_again_when_it_returns(
    tmp_path: Path, webhook: tuple[str, list[Any]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("services.node.incidents._FOLLOW_SECONDS", 0)
    (address, events), store, is_dead = webhook, await Store.open(tmp_path / "store.sqlite3"), True

    async def view_of(_key: InstanceKey) -> ClusterView:
        finding = SimpleNamespace(analyzed_instance_key=A, actionable=True)
        server = Instance(key=A, is_last_check_valid=not is_dead)
        return ClusterView(
            cluster=SimpleNamespace(is_fragment=False), instances=(server,), findings=(finding,) * is_dead
        )

    async def types_after(number: int) -> list[str]:
        async def arrived() -> bool:
            await reporter.step()
            return len(events) >= number

        await wait_until_async(arrived)
        return [event["type"] for event in events]

    detection = FailureDetection(
        analysis_entry=ENTRY, is_actionable=True, recovery_start_timestamp=add_seconds(utc_now(), -5),
        processing_node_hostname="node-1", processing_node_token="t",
    )  # fmt: skip
    await store.detections.add(detection, active_seconds=600.0)
    policy = WebhookPolicy(addresses={"WebhookURL": address})
    reporter = IncidentReporter(
        store, lambda: policy, pytest.fail, is_leader=lambda: True, node="n", view_of=view_of
    )
    assert await types_after(1) == ["failure.detected"]
    is_dead = False
    assert (await types_after(2))[1:] == ["failure.ended"]
    is_dead = True
    assert (await types_after(3))[2:] == ["failure.detected"]
    await reporter.stop()
    await store.close()
    assert len({event["data"]["key"] for event in events}) == 1
