"""Tests the authentication of callers and their permission to make changes."""

from __future__ import annotations

import base64
import grp
import os
import pwd
import re
import time
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import httpx
import pytest

from api.access_tokens import cookie_for, new_token
from api.app import create_app
from api.routes.descriptions import DESCRIPTIONS
from services.config import Secret
from services.model.request_errors import OWN_USER_HEADER
from tests.unit.api.app_client import client_of, memory_node
from tests.unit.api.memory_node import SECRET, MemoryNode

CHANGE = "/api/disable-global-recoveries"
READ = "/api/clusters"
REMOTE_IP = "198.51.100.7"
BROWSER = {"user-agent": "Mozilla/5.0 (X11; Linux x86_64)"}


def basic(user: str, password: str) -> dict[str, str]:
    return {"authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


class AppUnderTest:
    """Wraps a node's application, so that tests can call it from different addresses."""

    def __init__(self, node: MemoryNode, stack: AsyncExitStack) -> None:
        self.node = node
        self._app = create_app(node)
        self._stack = stack
        self.served = self._app.state.api.served

    async def get(self, path: str, headers: dict[str, str] | None = None, **where: Any) -> httpx.Response:
        client = await self._stack.enter_async_context(client_of(self._app, **where))
        return await client.get(path, headers=headers)

    async def may_change(self, headers: dict[str, str] | None = None, **where: Any) -> bool:
        """Return whether a change is executed, and check that a refusal has orchestrator's format."""
        self.node.calls.clear()
        reply = await self.get(CHANGE, headers, **where)
        if reply.status_code in (403, 500):
            assert reply.json()["Code"] == "ERROR"
            assert reply.json()["Message"].startswith("Unauthorized")
            assert not self.node.calls
            return False
        assert reply.status_code == 200, reply.text
        assert [name for name, *_ in self.node.calls] == ["register"]
        assert not self.node.global_recoveries_enabled
        return True


@pytest.fixture
async def make_app(tmp_path: Path) -> Any:
    async with AsyncExitStack() as stack:
        count = 0

        async def make(**keys: object) -> AppUnderTest:
            nonlocal count
            count += 1
            directory = tmp_path / str(count)
            directory.mkdir()
            node = await stack.enter_async_context(memory_node(directory, **keys))
            return AppUnderTest(node, stack)

        yield make


# no authentication


async def test_by_default_only_root_and_the_services_user_and_group_are_admitted(
    make_app: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    closed, nobody, daemon = await make_app(), pwd.getpwnam("nobody"), pwd.getpwnam("daemon")
    monkeypatch.setattr(os, "geteuid", lambda: 4242)
    monkeypatch.setattr(os, "getegid", lambda: daemon.pw_gid)
    for user_id in (0, 4242, daemon.pw_uid):
        assert await closed.may_change(user_id=user_id)
    for stranger in ({"user_id": nobody.pw_uid}, {"user_id": 4243}, {"user_id": None}, {"peer": REMOTE_IP}):
        assert not await closed.may_change(**stranger)
        reply = await closed.get(READ, **stranger)
        assert reply.status_code == 403
        assert '"AuthenticationMethod": "basic"' in reply.json()["Message"]
        assert '"AuthenticationMethod": "none"' in reply.json()["Message"]


@pytest.mark.parametrize(
    "where",
    [{"base_url": "http://rebound.example.net:3000"}, {"headers": {"x-forwarded-for": REMOTE_IP}}],
)
async def test_by_default_a_read_under_a_foreign_name_or_through_a_proxy_is_refused(make_app, where) -> None:
    assert (await (await make_app()).get(READ, **where)).status_code == 403


PUBLIC = {"/health/live", "/health/ready", "/health/leader"}
CHECKS = {f"/api/{name}" for name in ("lb-check", "leader-check", "leader-check/1", "health", "status")}
PROXY_CHECKS = {f"/api/{name}" for name in ("_ping", "routed-leader-check", "raft-health")}
MULTI = {"AuthenticationMethod": "multi", "HTTPAuthUser": "me", "HTTPAuthPassword": "pw"}


@pytest.mark.parametrize(
    ("keys", "headers", "more"),
    [
        ({}, {}, PROXY_CHECKS),
        ({"ReadOnly": True}, {OWN_USER_HEADER: "true"}, PROXY_CHECKS),
        ({"AuthenticationMethod": "proxy"}, {"x-forwarded-user": "ann"}, PROXY_CHECKS),
        ({"AuthenticationMethod": "token"}, {OWN_USER_HEADER: "true"}, {*PROXY_CHECKS, "/web/access-token"}),
        (MULTI, basic("readonly", "readonly"), set()),
    ],
)
async def test_a_stranger_gets_only_the_checks(make_app: Any, keys, headers, more) -> None:
    app = await make_app(**keys)
    routes = [base + route.path for base, router in app.served for route in router.routes]
    paths = {re.sub(r"\{.*?}", "1", path) for path in routes} | {"/", "/api/v2/stream", "/nothing"}
    assert len(paths) > 200
    served = {path for path in paths if (await app.get(path, headers, peer=REMOTE_IP)).status_code != 403}
    assert served == PUBLIC | CHECKS | more


async def test_a_stranger_learns_only_the_number_of_warnings(make_app: Any) -> None:
    app = await make_app()
    app.node.configuration_warnings = ("db1:3306 refuses the new password",)
    assert "db1:3306" in (await app.get("/api/health")).text
    reply = await app.get("/api/health", peer=REMOTE_IP)
    assert reply.json()["Details"]["Warnings"] == ["1 warning, which only admitted callers may read"]


@pytest.mark.parametrize("method", ["proxy", "token"])
async def test_the_nodes_own_tools_read_without_a_login(make_app: Any, method: str) -> None:
    app, own = await make_app(AuthenticationMethod=method), {OWN_USER_HEADER: "true"}
    assert (await app.get(READ)).status_code == 403
    assert (await app.get(READ, own)).status_code == 200
    assert (await app.get(READ, own, user_id=4243)).status_code == 403
    assert not await app.may_change(own)


async def test_with_none_everyone_reads_and_only_localhost_may_make_changes(make_app: Any) -> None:
    no_auth = await make_app(AuthenticationMethod="none")
    assert await no_auth.may_change(user_id=4243)
    assert await no_auth.may_change(peer="::1")
    assert await no_auth.may_change(peer="::ffff:127.0.0.1")
    assert await no_auth.may_change(peer="127.8.9.1", base_url="http://localhost:3000")
    for address in (REMOTE_IP, "2001:db8::1", "::ffff:198.51.100.7", "not an address"):
        assert not await no_auth.may_change(peer=address), address
        assert (await no_auth.get(READ, peer=address)).status_code == 200


async def test_a_refusal_names_the_keys_that_enable_remote_changes(make_app: Any) -> None:
    message = (await (await make_app(AuthenticationMethod="none")).get(CHANGE, peer=REMOTE_IP)).json()[
        "Message"
    ]
    assert message.startswith("Unauthorized")
    for word in ("AuthenticationMethod", "HTTPAuthUser", "HTTPAuthPassword", "127.0.0.1"):
        assert word in message


@pytest.mark.parametrize("header", ["x-forwarded-for", "forwarded", "x-real-ip"])
@pytest.mark.parametrize("method", ["", "none"])
async def test_a_request_through_a_local_proxy_does_not_count_as_local(
    make_app: Any, header: str, method: str
) -> None:
    assert not await (await make_app(AuthenticationMethod=method)).may_change({header: REMOTE_IP})


@pytest.mark.parametrize(
    "path",
    [
        "discover/a/1", "async-discover/a/1", "refresh/a/1", "forget/orders-1/3306", "forget-cluster/orders",
        "recover/a/1", "recover/a/1/b/2", "recover-lite/a/1", "register-candidate/a/1/prefer",
        "begin-downtime/a/1/me/why", "begin-downtime/a/1/me/why/5m", "end-downtime/a/1",
        "begin-maintenance/a/1/me/why", "end-maintenance/a/1", "end-maintenance/1", "bulk-promotion-rules",
        "register-hostname-unresolve/a/1/b", "deregister-hostname-unresolve/a/1",
        "set-cluster-alias/orders-1.example.com:3306?alias=x", "host-attribute/a/b/c",
        "tag/a/1?tag=x", "tag/a/1/x/y", "untag/a/1?tag=x", "untag/a/1/x", "untag-all?tag=x=y",
        "untag-all/x/y", "submit-pool-instances/p?instances=a", "cluster-pool-instances/c",
        "cluster-pool-instances/c/p", "heuristic-cluster-pool-instances/orders",
        "heuristic-cluster-pool-instances/orders/p", "heuristic-cluster-pool-lag/orders",
        "heuristic-cluster-pool-lag/orders/p",
        "ack-recovery/1?comment=x", "ack-recovery/uid/1?comment=x", "ack-recovery/cluster/orders?comment=x",
        "ack-recovery/cluster/alias/orders?comment=x", "ack-recovery/instance/a/1?comment=x",
        "ack-all-recoveries?comment=x", "enable-global-recoveries", "disable-global-recoveries",
        "reload-configuration", "reelect", "raft-add-peer/a", "raft-remove-peer/a", "raft-yield/a",
        "raft-yield-hint/a", "raft-snapshot",
    ],
)  # fmt: skip
async def test_every_changing_route_refuses_unauthenticated_remote_callers(make_app: Any, path: str) -> None:
    no_auth = await make_app(AuthenticationMethod="none")
    reply = await no_auth.get(f"/api/{path}", peer=REMOTE_IP)
    assert reply.status_code == 500
    assert reply.json()["Message"].startswith("Unauthorized")
    assert no_auth.node.calls == []


@pytest.mark.parametrize("method", ["", "none"])
async def test_a_foreign_host_header_is_refused_to_prevent_dns_rebinding(make_app: Any, method: str) -> None:
    no_auth = await make_app(AuthenticationMethod=method)
    assert not await no_auth.may_change(base_url="http://rebound.example.net:3000")
    assert await no_auth.may_change(base_url="http://[::1]:3000")
    assert await no_auth.may_change(base_url="http://node-1:3000")  # the node's own name
    assert await no_auth.may_change(base_url="http://10.1.2.3:3000")  # only a name can be rebound
    listening = await make_app(AuthenticationMethod=method, ListenAddress="orc.example.com:3000")
    assert await listening.may_change(base_url="http://orc.example.com:3000")
    assert not await listening.may_change(base_url="http://localhost.example.com:3000")


async def test_with_authentication_the_host_header_is_not_checked(make_app: Any) -> None:
    secured = await make_app(AuthenticationMethod="basic", HTTPAuthUser="me", HTTPAuthPassword="pw")
    assert await secured.may_change(basic("me", "pw"), peer=REMOTE_IP, base_url="http://rebound.example.net")


# browsers


@pytest.mark.parametrize(
    ("headers", "allowed"),
    [
        ({"sec-fetch-site": "same-origin"}, True),
        ({"sec-fetch-site": "none"}, True),  # the user typed the URL
        ({"sec-fetch-site": "cross-site"}, False),
        ({"sec-fetch-site": "same-site"}, False),
        ({"origin": "http://127.0.0.1:3000"}, True),
        ({"origin": "http://127.0.0.1:8080"}, False),
        ({"origin": "null"}, False),
        ({"referer": "http://127.0.0.1:3000/web/clusters"}, True),
        ({"referer": "http://evil.example.net/127.0.0.1:3000"}, False),
        ({"referer": "http://127.0.0.1:3000@evil.example.net/"}, False),
        ({"origin": "https://ui.example.com", "x-forwarded-host": "ui.example.com"}, True),
        ({}, False),  # no header about its origin
    ],
)
async def test_a_change_from_a_browser_must_be_same_origin(
    make_app: Any, headers: dict[str, str], allowed: bool
) -> None:
    secured = await make_app(AuthenticationMethod="basic", HTTPAuthUser="me", HTTPAuthPassword="pw")
    sent = {**BROWSER, **headers, **basic("me", "pw")}
    assert await secured.may_change(sent) is allowed
    assert (await secured.get(READ, sent)).status_code == 200


# basic


async def test_basic_needs_credentials_for_every_request(make_app: Any) -> None:
    secured = await make_app(AuthenticationMethod="Basic", HTTPAuthUser="me", HTTPAuthPassword="pä")
    for path in (READ, "/", "/api", "/api/lb-check", "/nothing", CHANGE):
        reply = await secured.get(path)
        assert (reply.status_code, reply.text) == (401, "Not Authorized"), path
        assert reply.headers["www-authenticate"] == 'Basic realm="Authorization Required"'
        assert reply.reason_phrase == "Unauthorized"
    assert (await secured.get(READ, basic("me", "pä"))).status_code == 200
    assert await secured.may_change(basic("me", "pä"), peer=REMOTE_IP)


@pytest.mark.parametrize(
    "headers",
    [
        basic("me", "wrong"),
        basic("you", "pw"),
        basic("me", ""),
        basic("", ""),
        basic("readonly", "x"),
        {"authorization": "Basic me:pw"},
        {"authorization": "Basic " + base64.b64encode(b"me").decode()},
        {"authorization": "Basic " + base64.b64encode(b"\xff\xfe:pw").decode()},
        {"authorization": "Bearer " + base64.b64encode(b"me:pw").decode()},
        {"authorization": ""},
    ],
)
async def test_wrong_or_malformed_credentials_get_401(make_app: Any, headers: dict[str, str]) -> None:
    secured = await make_app(AuthenticationMethod="basic", HTTPAuthUser="me", HTTPAuthPassword="pw")
    assert (await secured.get(READ, headers)).status_code == 401


async def test_basic_with_empty_credentials_allows_changes_only_from_localhost(make_app: Any) -> None:
    unset = await make_app(AuthenticationMethod="basic")
    assert (await unset.get(READ)).status_code == 401
    assert (await unset.get(READ, basic("", ""))).status_code == 200
    assert await unset.may_change(basic("", ""))
    assert not await unset.may_change(basic("", ""), peer=REMOTE_IP)


# multi


async def test_multi_lets_the_readonly_user_neither_read_nor_change_without_a_password(make_app: Any) -> None:
    multi = await make_app(AuthenticationMethod="multi", HTTPAuthUser="me", HTTPAuthPassword="pw")
    assert "set HTTPReadOnlyPassword" in (await multi.get(READ, basic("readonly", "whatever"))).text
    assert not await multi.may_change(basic("readonly", "whatever"))
    assert not await multi.may_change(basic("readonly", "pw"))
    assert await multi.may_change(basic("me", "pw"), peer=REMOTE_IP)
    for headers in (None, basic("me", "wrong"), basic("", "")):
        assert (await multi.get(READ, headers)).status_code == 401


async def test_multi_checks_the_read_only_password_if_one_is_set(make_app: Any) -> None:
    login = {"HTTPAuthUser": "me", "HTTPAuthPassword": "pw", "HTTPReadOnlyPassword": "look"}
    multi = await make_app(AuthenticationMethod="multi", **login)
    assert (await multi.get(READ, basic("readonly", "look"))).status_code == 200
    assert (await multi.get(READ, basic("readonly", "whatever"))).status_code == 401
    assert not await multi.may_change(basic("readonly", "look"))


# proxy


async def test_the_user_header_is_trusted_only_from_auth_proxies(make_app: Any) -> None:
    proxied = await make_app(AuthenticationMethod="proxy", AuthProxies=["10.0.0.0/8", "::1"])
    header = {"x-forwarded-user": "ann"}
    assert await proxied.may_change(header, peer="10.1.2.3")
    assert await proxied.may_change(header, peer="::1")
    for peer in (REMOTE_IP, "127.0.0.1", "2001:db8::1"):
        assert not await proxied.may_change(header, peer=peer)


async def test_proxy_allows_changes_only_for_power_users(make_app: Any) -> None:
    proxied = await make_app(AuthenticationMethod="proxy", AuthUserHeader="X-User", PowerAuthUsers=["ann"])
    assert await proxied.may_change({"x-user": "ann"})
    assert not await proxied.may_change({"x-user": "bob"})
    assert (await proxied.get(READ, {"x-user": "bob"})).status_code == 200
    for headers in ({"x-user": ""}, {}, {"x-forwarded-user": "ann"}):
        assert not await proxied.may_change(headers)
        assert "AuthProxies" in (await proxied.get(READ, headers)).json()["Message"]


async def test_proxy_allows_changes_for_any_user_by_default_but_only_from_loopback(make_app: Any) -> None:
    proxied = await make_app(AuthenticationMethod="proxy")
    assert await proxied.may_change({"x-forwarded-user": "bob"})
    assert not await proxied.may_change({"x-forwarded-user": "bob"}, peer=REMOTE_IP)
    assert not await proxied.may_change({})


async def test_proxy_allows_changes_for_members_of_a_power_group(make_app: Any) -> None:
    me = pwd.getpwuid(os.getuid()).pw_name
    group = grp.getgrgid(pwd.getpwnam(me).pw_gid).gr_name
    powerful = await make_app(AuthenticationMethod="proxy", PowerAuthUsers=[], PowerAuthGroups=[group])
    assert await powerful.may_change({"x-forwarded-user": me})
    assert not await powerful.may_change({"x-forwarded-user": "nobody-of-that-name"})
    assert not await powerful.may_change({})
    other = await make_app(AuthenticationMethod="proxy", PowerAuthUsers=[], PowerAuthGroups=["no-such-group"])
    assert not await other.may_change({"x-forwarded-user": me})


# all methods


async def test_changes_by_get_can_be_switched_off(make_app: Any) -> None:
    posted = await make_app(AllowChangesByGet=False)
    assert not await posted.may_change()


async def test_changes_beyond_the_rate_limit_get_429(make_app: Any) -> None:
    slow = await make_app(ChangesPerMinute=20)
    replies = [await slow.get(CHANGE) for _ in range(3)]
    assert [reply.status_code for reply in replies] == [200, 200, 429]
    assert "127.0.0.1 exceeded the limit of 20 changes" in replies[2].json()["Message"]
    assert (await slow.get(READ)).status_code == 200


async def test_read_only_refuses_changes_even_from_authenticated_users(make_app: Any) -> None:
    frozen = await make_app(
        ReadOnly=True, AuthenticationMethod="basic", HTTPAuthUser="me", HTTPAuthPassword="pw"
    )
    assert not await frozen.may_change(basic("me", "pw"))
    assert (await frozen.get(READ, basic("me", "pw"))).status_code == 200


async def test_a_reload_changes_the_rules_at_once(make_app: Any) -> None:
    app = await make_app()
    assert await app.may_change()
    app.node.settings = replace(app.node.settings, ReadOnly=True)
    assert not await app.may_change()
    # an unsupported method set by a reload permits no changes
    app.node.settings = replace(app.node.settings, ReadOnly=False, AuthenticationMethod="oauth")
    assert not await app.may_change()


@pytest.mark.parametrize(
    ("keys", "headers", "owner"),
    [
        ({}, {}, "node-1"),
        (
            {"AuthenticationMethod": "basic", "HTTPAuthUser": "me", "HTTPAuthPassword": "pw"},
            basic("me", "pw"),
            "me",
        ),
        ({"AuthenticationMethod": "proxy"}, {"x-forwarded-user": "ann"}, "ann"),
    ],
)
async def test_an_acknowledgement_is_attributed_to_the_user_or_else_the_node(
    make_app: Any, keys: dict[str, object], headers: dict[str, str], owner: str
) -> None:
    signed = await make_app(**keys)
    assert (await signed.get("/api/ack-all-recoveries?comment=seen", headers)).status_code == 200
    [(_, _, comment, by)] = signed.node.calls
    assert (comment, by) == ("seen", owner)


async def test_the_headers_route_masks_credentials(make_app: Any) -> None:
    secured = await make_app(AuthenticationMethod="basic", HTTPAuthUser="me", HTTPAuthPassword="hunter2")
    sent = {**basic("me", "hunter2"), "cookie": "hunter2", "x-other": "shown"}
    reply = await secured.get("/api/headers", sent)
    assert "hunter2" not in reply.text
    assert base64.b64encode(b"me:hunter2").decode() not in reply.text
    assert reply.json()["X-Other"] == ["shown"]
    assert reply.json()["Authorization"] == ["***"]


# token

LOGIN = "/web/access-token?publicToken="


async def test_a_token_logs_in_once(make_app: Any) -> None:
    app, public = await make_app(AuthenticationMethod="token"), new_token(SECRET, "zoë", time.time())
    assert "orchestray access-token" in (await app.get(READ)).json()["Message"]
    assert not await app.may_change()
    reply = await app.get(LOGIN + public)
    assert (reply.status_code, reply.headers["location"]) == (302, "/")
    cookie, *flags = reply.headers["set-cookie"].split("; ")
    assert cookie.startswith(f"access-token={public}:")
    assert {"HttpOnly", "SameSite=strict"} <= set(flags)
    assert await app.may_change({"cookie": f"theme=dark; {cookie}"}, peer=REMOTE_IP)
    assert not await app.may_change({"cookie": cookie, "sec-fetch-site": "same-site"})
    again = await app.get(LOGIN + public)
    assert "has already been used" in again.text
    assert "set-cookie" not in again.headers
    audit = (await app.get("/api/audit", {"cookie": cookie})).text
    assert f"from {REMOTE_IP}" in audit
    assert public not in audit


async def test_forged_or_expired_tokens_and_cookies_are_rejected(make_app: Any) -> None:
    app, now = await make_app(AuthenticationMethod="token"), time.time()
    good, foreign = new_token(SECRET, "ann", now), new_token(Secret("another"), "ann", now)
    renamed = b"bob".hex() + good[6:]
    expired = new_token(SECRET, "ann", now - 61)
    for public in ("", "é", foreign, renamed, expired):
        reply = await app.get(LOGIN + public)
        reason = "is older than" if public == expired else "was not issued"
        assert reply.json()["Message"].startswith(f"Unauthorized: this token {reason}")
        assert "set-cookie" not in reply.headers
    old = cookie_for(SECRET, new_token(SECRET, "ann", now - 86_401))
    for cookie in ("", ":", '"\\351:x"', good, f"{good}:", f"{good}:{good[-64:]}", old):
        assert not await app.may_change({"cookie": f"access-token={cookie}"})


async def test_revoking_ends_an_owners_tokens_and_cookies_but_no_others(make_app: Any) -> None:
    app = await make_app(AuthenticationMethod="token")

    def logged_in(owner: str) -> dict[str, str]:
        return {"cookie": f"access-token={cookie_for(SECRET, new_token(SECRET, owner, time.time()))}"}

    ann, other, unused = logged_in("ann/dba"), logged_in("Ann/dba"), new_token(SECRET, "ann/dba", time.time())
    assert await app.may_change(ann)
    assert (await app.get("/api/revoke-access-tokens?owner=ann/dba", other)).json()["Code"] == "OK"
    assert not await app.may_change(ann)
    assert "was revoked" in (await app.get(LOGIN + unused)).text
    assert await app.may_change(other) and await app.may_change(logged_in("ann/dba"))
    assert "revoked the tokens of ann/dba, by Ann/dba" in (await app.get("/api/audit", other)).text
    assert "orchestray_api_failed_logins_total 2.0" in (await app.get("/metrics", other)).text


async def test_failed_logins_are_all_counted_but_logged_once_in_a_while(make_app: Any) -> None:
    app = await make_app(AuthenticationMethod="basic", HTTPAuthUser="dba", HTTPAuthPassword="right")
    for headers in ({}, *[basic("mistyped", "wrong")] * 30):
        assert (await app.get(READ, headers, peer=REMOTE_IP)).status_code == 401
    metrics, events = [
        (await app.get(path, basic("dba", "right"))).text for path in ("/metrics", "/api/events")
    ]
    assert "orchestray_api_failed_logins_total 30.0" in metrics
    assert events.count(f"failed login from {REMOTE_IP}") == 1 and "mistyped" not in events


# all routes


async def test_no_route_changes_anything_for_a_reader(make_app: Any) -> None:
    """Every route is called, including those that are declared as read-only."""
    app, refused = await make_app(**MULTI, HTTPReadOnlyPassword="look"), 0
    values = {"host": "orders-1.example.com", "port": "3306", "hint": "orders"}
    for prefix, router in create_app(app.node).state.api.served:
        for route in router.routes:
            path = re.sub(r"{(\w+):\w+}", lambda found: values.get(found[1], "1"), route.path)
            reply = await app.get(f"{prefix}{path}?comment=x&tag=x&alias=x", basic("readonly", "look"))
            if route.endpoint in DESCRIPTIONS and DESCRIPTIONS[route.endpoint].changes:
                assert reply.json()["Message"] == "Unauthorized", path
                refused += 1
    assert refused > 100
    assert {name for name, *_ in app.node.calls} <= {"locate-errant", "poll"}  # both only read
    assert await app.node.store.audit.page() == ()


@pytest.mark.parametrize(
    "path",
    ["forget/users.example.com/3306", "ack-all-recoveries?comment=a%0Ab", "reelect", "reload-configuration",
     "stop-replica/orders-2.example.com/3306", "disable-global-recoveries", "forget/db/1?dry-run=true"],
)  # fmt: skip
async def test_a_change_is_audited_with_caller_address_and_route(make_app: Any, path: str) -> None:
    app = await make_app(AuthenticationMethod="proxy", AuthProxies=["127.0.0.1"])
    headers = {"x-forwarded-user": "ann", "x-forwarded-for": f"10.9.9.9, {REMOTE_IP}"}
    await app.get("/api/stop-replica/orders-2.example.com/3306?dry-run=true", headers)
    await app.get(f"/api/{path}", headers)
    found = [entry.message for entry in await app.node.store.audit.page() if entry.type == "request"]
    assert found == [f"GET /api/{path.removesuffix('?dry-run=true')}, by ann from {REMOTE_IP}"]


async def test_pprof_routes_are_not_served(make_app: Any) -> None:
    app = await make_app()
    for path in ("/debug/pprof/", "/debug/pprof/heap", "/debug/pprof/cmdline"):
        assert (await app.get(path)).status_code == 404
