"""Webhooks sent to a local HTTP server: payloads, signatures and retries."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import hmac
import json
import time
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

import pytest
from aiohttp import web

from services.host.ports import free_port
from services.integrations.publish import webhooks
from services.integrations.publish.webhook_messages import (
    Incident,
    Stage,
    as_pagerduty,
    as_slack,
    as_teams,
    signed_headers,
)
from services.integrations.publish.webhooks import WebhookPolicy, Webhooks
from tests.support.waiting import wait_until_async

DETECTED = Incident(
    id="detection-1", stage=Stage.DETECTED, at="2026-11-22T20:46:24Z", failure="DeadMaster", failed="a:3306",
    cluster="orders", cluster_id="c1",
)  # fmt: skip
RECOVERED = replace(DETECTED, id="17-recovered", stage=Stage.RECOVERED, successor="b:3306")
ACKNOWLEDGED = replace(RECOVERED, id="17-acknowledged", stage=Stage.ACKNOWLEDGED, by="ann", comment="<seen>")


@dataclass
class Receiver:
    """Responds with each of ``statuses`` in turn, then with 200."""

    statuses: list[int] = field(default_factory=list)
    requests: list[tuple[Mapping[str, str], bytes]] = field(default_factory=list)
    address: str = ""
    headers: dict[str, str] = field(default_factory=dict)

    async def respond(self, request: web.Request) -> web.Response:
        self.requests.append((request.headers, await request.read()))
        return web.Response(
            status=self.statuses.pop(0) if self.statuses else 200, text="no\nthanks", headers=self.headers
        )

    def messages(self) -> list[Any]:
        return [json.loads(body) for _, body in self.requests]

    async def wait_for_requests(self, number: int) -> None:
        await wait_until_async(lambda: len(self.requests) >= number)


@pytest.fixture
async def receiver(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Receiver]:
    monkeypatch.setattr(webhooks, "_PAUSES", (0.01, 0.02))
    receiver = Receiver()
    application = web.Application()
    application.router.add_post("/secret-path", receiver.respond)
    runner = web.AppRunner(application)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    receiver.address = f"http://127.0.0.1:{runner.addresses[0][1]}/secret-path"
    yield receiver
    await runner.cleanup()


def make_webhooks(reports: list[str], **policy: Any) -> Webhooks:
    return Webhooks(lambda: WebhookPolicy(**policy), reports.append)


async def test_json_messages_arrive_in_order_and_are_signed(receiver: Receiver) -> None:
    hooks = make_webhooks([], addresses={"WebhookURL": receiver.address}, secret="between us")
    for incident in (DETECTED, RECOVERED, ACKNOWLEDGED):
        hooks.send(incident)
    await receiver.wait_for_requests(3)
    await hooks.stop()
    messages = receiver.messages()
    assert [message["type"] for message in messages] == [
        "failure.detected",
        "failure.recovered",
        "failure.acknowledged",
    ]
    assert {message["data"]["key"] for message in messages} == {"orchestray/c1/a:3306"}
    assert messages[1]["data"]["text"] == "DeadMaster of a:3306 in orders: b:3306 took over"
    for headers, body in receiver.requests:
        signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
        digest = hmac.new(b"between us", signed, hashlib.sha256).digest()
        assert headers["webhook-signature"] == f"v1,{base64.b64encode(digest).decode()}"


def test_the_signature_matches_the_standard_webhooks_example() -> None:
    headers = signed_headers(
        "msg_p5jXN8AQM9LWM0D4loKWxJek",
        1614265330,
        b'{"test": 2432232314}',
        "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
    )
    assert headers["webhook-signature"] == "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="


async def test_a_failed_delivery_is_retried_before_later_messages(receiver: Receiver) -> None:
    receiver.statuses, reports = [500, 429], []
    hooks = make_webhooks(reports, addresses={"WebhookURL": receiver.address})
    hooks.send(DETECTED)
    hooks.send(RECOVERED)
    await receiver.wait_for_requests(4)
    await hooks.stop()
    ids = [headers["webhook-id"] for headers, _ in receiver.requests]
    assert ids == ["detection-1"] * 3 + ["17-recovered"]
    assert reports == []


@pytest.mark.parametrize(("statuses", "retry_seconds", "tries"), [([404], 600.0, 1), ([500] * 99, 0.1, None)])
async def test_an_abandoned_delivery_is_reported_without_the_url(
    receiver: Receiver, statuses: list[int], retry_seconds: float, tries: int | None
) -> None:
    receiver.statuses, reports = statuses, []
    hooks = make_webhooks(
        reports, addresses={"SlackWebhookURL": receiver.address}, retry_seconds=retry_seconds
    )
    hooks.send(DETECTED)
    await wait_until_async(lambda: reports)
    (report,) = reports
    assert "SlackWebhookURL: not delivered after" in report
    assert "(no thanks)" in report
    assert "secret-path" not in report
    assert tries is None or len(receiver.requests) == tries


async def test_an_unreachable_receiver_does_not_block_other_receivers(receiver: Receiver) -> None:
    gone = "http://127.0.0.1:1/secret-path"
    hooks = make_webhooks([], addresses={"WebhookURL": gone, "TeamsWebhookURL": receiver.address})
    hooks.send(DETECTED)
    await receiver.wait_for_requests(1)
    await hooks.stop()


def test_pagerduty_is_triggered_at_detection_and_resolved_at_acknowledgement() -> None:
    events = [as_pagerduty(incident, "key") for incident in (DETECTED, RECOVERED, ACKNOWLEDGED)]
    assert all(events)
    assert [event["event_action"] for event in events if event] == ["trigger", "trigger", "resolve"]
    assert {(event["routing_key"], event["dedup_key"]) for event in events if event} == {
        ("key", "orchestray/c1/a:3306")
    }
    assert as_pagerduty(replace(DETECTED, actionable=False), "key") is None, "nothing would resolve it"


def test_slack_and_teams_messages_contain_the_incident_text() -> None:
    assert as_slack(ACKNOWLEDGED)["text"].endswith("acknowledged by ann: &lt;seen&gt;")
    card = as_teams(RECOVERED)["attachments"][0]["content"]
    assert card["body"][0]["text"] == RECOVERED.text


async def test_nothing_is_sent_to_pagerduty_without_a_routing_key() -> None:
    hooks = make_webhooks([], addresses={"PagerDutyURL": "http://127.0.0.1:1/"})
    assert not WebhookPolicy(addresses={"PagerDutyURL": "http://127.0.0.1:1/"}).is_used
    hooks.send(DETECTED)
    assert hooks._sending == {}


async def test_retry_after_delays_the_next_try(receiver: Receiver) -> None:
    receiver.statuses, receiver.headers = [429], {"Retry-After": "1"}
    hooks, began = make_webhooks([], addresses={"WebhookURL": receiver.address}), time.monotonic()
    hooks.send(DETECTED)
    await receiver.wait_for_requests(2)
    await hooks.stop()
    assert time.monotonic() - began >= 1


@pytest.mark.parametrize(("bypassed", "is_used"), [("", True), ("127.0.0.1", False)])
async def test_https_goes_through_the_proxy_of_the_environment(
    monkeypatch, bypassed: str, is_used: bool
) -> None:
    request_lines, reports = [], []

    async def proxy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request_lines.append(await reader.readline())
        writer.close()

    async with await asyncio.start_server(proxy, "127.0.0.1", 0) as server:
        for name in ("https_proxy", "no_proxy"):
            monkeypatch.delenv(name, raising=False)
        monkeypatch.setenv("HTTPS_PROXY", f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}")
        monkeypatch.setenv("NO_PROXY", bypassed)
        target = f"127.0.0.1:{free_port()}"
        hooks = make_webhooks(reports, addresses={"WebhookURL": f"https://{target}/"}, retry_seconds=0)
        hooks.send(DETECTED)
        await wait_until_async(lambda: reports)
        await hooks.stop()
    assert request_lines[:1] == [f"CONNECT {target} HTTP/1.1\r\n".encode()] * is_used


def test_a_failure_that_ends_without_a_recovery_resolves_its_incident() -> None:
    opened, ended = (
        as_pagerduty(incident, "key") for incident in (DETECTED, replace(DETECTED, stage=Stage.ENDED))
    )
    assert (ended["event_action"], ended["dedup_key"]) == ("resolve", opened["dedup_key"])
