"""Webhooks against an HTTP server of the test's own: what arrives, how it is signed, what is sent again."""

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
from tests.support.mysql.servers import wait_until_async

DETECTED = Incident(
    id="detection-1", stage=Stage.DETECTED, at="2026-11-22T20:46:24Z", failure="DeadMaster", failed="a:3306",
    cluster="orders", cluster_id="c1",
)  # fmt: skip
RECOVERED = replace(DETECTED, id="17-recovered", stage=Stage.RECOVERED, successor="b:3306")
ACKNOWLEDGED = replace(RECOVERED, id="17-acknowledged", stage=Stage.ACKNOWLEDGED, by="ann", comment="<seen>")


@dataclass
class Receiver:
    """Answers with these statuses, then with 200."""

    statuses: list[int] = field(default_factory=list)
    got: list[tuple[Mapping[str, str], bytes]] = field(default_factory=list)
    address: str = ""
    headers: dict[str, str] = field(default_factory=dict)

    async def answer(self, request: web.Request) -> web.Response:
        self.got.append((request.headers, await request.read()))
        return web.Response(
            status=self.statuses.pop(0) if self.statuses else 200, text="no\nthanks", headers=self.headers
        )

    def messages(self) -> list[Any]:
        return [json.loads(body) for _, body in self.got]

    async def until(self, number: int) -> None:
        await wait_until_async(lambda: len(self.got) >= number)


@pytest.fixture
async def receiver(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Receiver]:
    monkeypatch.setattr(webhooks, "_PAUSES", (0.01, 0.02))
    receiver = Receiver()
    application = web.Application()
    application.router.add_post("/secret-path", receiver.answer)
    runner = web.AppRunner(application)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    receiver.address = f"http://127.0.0.1:{runner.addresses[0][1]}/secret-path"
    yield receiver
    await runner.cleanup()


def sender(reports: list[str], **policy: Any) -> Webhooks:
    return Webhooks(lambda: WebhookPolicy(**policy), reports.append)


async def test_json_in_order_and_signed(receiver: Receiver) -> None:
    hooks = sender([], addresses={"WebhookURL": receiver.address}, secret="between us")
    for incident in (DETECTED, RECOVERED, ACKNOWLEDGED):
        hooks.send(incident)
    await receiver.until(3)
    await hooks.stop()
    found = receiver.messages()
    assert [one["type"] for one in found] == ["failure.detected", "failure.recovered", "failure.acknowledged"]
    assert {one["data"]["key"] for one in found} == {"orchestray/c1/a:3306"}
    assert found[1]["data"]["text"] == "DeadMaster of a:3306 in orders: b:3306 took over"
    for headers, body in receiver.got:
        signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
        digest = hmac.new(b"between us", signed, hashlib.sha256).digest()
        assert headers["webhook-signature"] == f"v1,{base64.b64encode(digest).decode()}"


def test_the_example_of_the_standard() -> None:
    headers = signed_headers(
        "msg_p5jXN8AQM9LWM0D4loKWxJek",
        1614265330,
        b'{"test": 2432232314}',
        "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
    )
    assert headers["webhook-signature"] == "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="


async def test_what_fails_is_sent_again_and_keeps_its_place(receiver: Receiver) -> None:
    receiver.statuses, reports = [500, 429], []
    hooks = sender(reports, addresses={"WebhookURL": receiver.address})
    hooks.send(DETECTED)
    hooks.send(RECOVERED)
    await receiver.until(4)
    await hooks.stop()
    ids = [headers["webhook-id"] for headers, _ in receiver.got]
    assert ids == ["detection-1"] * 3 + ["17-recovered"]
    assert reports == []


@pytest.mark.parametrize(("statuses", "retry_seconds", "tries"), [([404], 600.0, 1), ([500] * 99, 0.1, None)])
async def test_it_gives_up_and_says_so_without_the_address(
    receiver: Receiver, statuses: list[int], retry_seconds: float, tries: int | None
) -> None:
    receiver.statuses, reports = statuses, []
    hooks = sender(reports, addresses={"SlackWebhookURL": receiver.address}, retry_seconds=retry_seconds)
    hooks.send(DETECTED)
    await wait_until_async(lambda: reports)
    (report,) = reports
    assert "SlackWebhookURL: not delivered after" in report
    assert "(no thanks)" in report
    assert "secret-path" not in report
    assert tries is None or len(receiver.got) == tries


async def test_a_receiver_that_is_gone_holds_up_no_other(receiver: Receiver) -> None:
    gone = "http://127.0.0.1:1/secret-path"
    hooks = sender([], addresses={"WebhookURL": gone, "TeamsWebhookURL": receiver.address})
    hooks.send(DETECTED)
    await receiver.until(1)
    await hooks.stop()


def test_pagerduty_is_opened_at_detection_and_closed_at_acknowledgement() -> None:
    found = [as_pagerduty(one, "key") for one in (DETECTED, RECOVERED, ACKNOWLEDGED)]
    assert all(found)
    assert [one["event_action"] for one in found if one] == ["trigger", "trigger", "resolve"]
    assert {(one["routing_key"], one["dedup_key"]) for one in found if one} == {
        ("key", "orchestray/c1/a:3306")
    }
    assert as_pagerduty(replace(DETECTED, actionable=False), "key") is None, "nobody would close it"


def test_messages_for_people() -> None:
    assert as_slack(ACKNOWLEDGED)["text"].endswith("acknowledged by ann: &lt;seen&gt;")
    card = as_teams(RECOVERED)["attachments"][0]["content"]
    assert card["body"][0]["text"] == RECOVERED.text


async def test_nothing_is_sent_where_nothing_is_configured() -> None:
    hooks = sender([], addresses={"PagerDutyURL": "http://127.0.0.1:1/"})
    assert not WebhookPolicy(addresses={"PagerDutyURL": "http://127.0.0.1:1/"}).is_used
    hooks.send(DETECTED)
    assert hooks._sending == {}


async def test_retry_after_delays_the_next_try(receiver: Receiver) -> None:
    receiver.statuses, receiver.headers = [429], {"Retry-After": "1"}
    hooks, began = sender([], addresses={"WebhookURL": receiver.address}), time.monotonic()
    hooks.send(DETECTED)
    await receiver.until(2)
    await hooks.stop()
    assert time.monotonic() - began >= 1


@pytest.mark.parametrize(("bypassed", "is_used"), [("", True), ("127.0.0.1", False)])
async def test_https_goes_through_the_proxy_of_the_environment(
    monkeypatch, bypassed: str, is_used: bool
) -> None:
    asked, reports = [], []

    async def proxy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        asked.append(await reader.readline())
        writer.close()

    async with await asyncio.start_server(proxy, "127.0.0.1", 0) as server:
        for name in ("https_proxy", "no_proxy"):
            monkeypatch.delenv(name, raising=False)
        monkeypatch.setenv("HTTPS_PROXY", f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}")
        monkeypatch.setenv("NO_PROXY", bypassed)
        target = f"127.0.0.1:{free_port()}"
        hooks = sender(reports, addresses={"WebhookURL": f"https://{target}/"}, retry_seconds=0)
        hooks.send(DETECTED)
        await wait_until_async(lambda: reports)
        await hooks.stop()
    assert asked[:1] == [f"CONNECT {target} HTTP/1.1\r\n".encode()] * is_used


def test_a_failure_that_ends_without_a_recovery_resolves_its_incident() -> None:
    opened, ended = (as_pagerduty(one, "key") for one in (DETECTED, replace(DETECTED, stage=Stage.ENDED)))
    assert (ended["event_action"], ended["dedup_key"]) == ("resolve", opened["dedup_key"])
