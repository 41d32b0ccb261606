"""Tests how a follower forwards changes to the leader, with two applications on real sockets."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import socket
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from pathlib import Path

import httpx
import pytest
import uvicorn
from starlette.types import ASGIApp

from api.access_tokens import new_token
from api.app import create_app
from services.config import Secret
from services.leadership.forwarding.client import CHALLENGE_PATH, Target, request_challenge
from services.leadership.forwarding.signing import HEADER, Claims, name_digest, request_digest, sign
from services.leadership.raft.status import MemberStatus
from services.model.keys import InstanceKey
from services.model.request_errors import RefusedError
from services.node.status import LeaderInfo
from services.store.migrate import prepare
from tests.unit.api.app_client import client_of, memory_node
from tests.unit.api.memory_node import ALONE, SECRET, M, MemoryNode, fleet, settings

FOLLOWER, LEADER = "host-1:/x:1", "host-2:/x:1"
FORGET = f"/api/forget/{ALONE.hostname}/{ALONE.port}"


@contextlib.asynccontextmanager
async def serving(app: ASGIApp) -> AsyncIterator[str]:
    """Serve the application on a free port and yield its URI."""
    with socket.socket() as listening:
        listening.bind(("127.0.0.1", 0))
        listening.listen()
        server = uvicorn.Server(
            uvicorn.Config(app, loop="none", lifespan="off", log_config=None, timeout_graceful_shutdown=1)
        )
        server.capture_signals = contextlib.nullcontext  # type: ignore[method-assign]
        task = asyncio.create_task(server.serve(sockets=[listening]))
        try:
            yield f"http://127.0.0.1:{listening.getsockname()[1]}"
        finally:
            server.should_exit = True
            await asyncio.wait_for(task, 5)


@dataclass
class NodePair:
    """Holds a follower and the leader that it forwards to, which listens at ``uri``."""

    follower: MemoryNode
    leader: MemoryNode
    uri: str

    def client(self, **options: str) -> httpx.AsyncClient:
        return client_of(self.follower, **options)


@pytest.fixture(scope="module")
def prepared_store(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Create the store's schema only once, because that takes longer than most of the tests."""
    file = tmp_path_factory.mktemp("store") / "store.sqlite3"
    prepare(file)
    return file


@pytest.fixture
async def pair(tmp_path: Path, prepared_store: Path) -> AsyncIterator[NodePair]:
    shutil.copy(prepared_store, tmp_path)
    async with memory_node(tmp_path) as leader:
        follower = MemoryNode(leader.store, is_leader=False)
        follower.set_instances(fleet())
        leader.leader_info = LeaderInfo(me=LEADER, term=7)
        async with serving(create_app(leader)) as uri:
            follower.leader_info = LeaderInfo(me=FOLLOWER, node=LEADER, uri=uri, term=7)
            yield NodePair(follower, leader, uri)


def make_claims(path: str = FORGET, **changed: object) -> Claims:
    claims = Claims(
        request=request_digest("GET", path, b""),
        user="ann",
        peer="192.0.2.1",
        front=FOLLOWER,
        front_host="host-1",
        to=LEADER,
        term=7,
        challenge="",
    )
    return replace(claims, **changed)  # type: ignore[arg-type]


async def challenge(pair: NodePair) -> str:
    return (await request_challenge(Target(node=LEADER, uri=pair.uri))).text


async def send_signed(
    pair: NodePair, claims: Claims, path: str = FORGET, secret: Secret = SECRET
) -> tuple[int, str]:
    """Send a request with a signature for the given claims, and return the reply's status and message."""
    async with httpx.AsyncClient() as http:
        reply = await http.get(pair.uri + path, headers={HEADER: sign(secret, claims)})
        return reply.status_code, reply.json()["Message"]


# transparent forwarding


async def test_a_change_runs_on_the_leader_and_the_follower_returns_its_reply(pair: NodePair) -> None:
    async with pair.client() as http:
        reply = await http.get(FORGET)
    async with client_of(pair.leader) as http:
        local = await http.get(FORGET)
    assert pair.leader.calls == [("forget", ALONE)] * 2
    assert pair.follower.calls == [("catch-up",)], "the change is visible here at once"
    assert (reply.status_code, reply.content) == (local.status_code, local.content)
    assert reply.headers["content-type"] == local.headers["content-type"]


async def test_a_post_is_forwarded_only_with_the_web_ui_header(pair: NodePair) -> None:
    async with pair.client() as http:
        reply = await http.post(FORGET, headers={"X-Orchestray": "page"})
        refused = await http.post(FORGET)
    assert reply.json()["Code"] == "OK"
    assert refused.json()["Message"].startswith("Unauthorized")
    assert pair.leader.calls == [("forget", ALONE)]


async def test_the_leaders_error_is_returned_unchanged(pair: NodePair) -> None:
    pair.leader.fails_with = RefusedError("Recovery not attempted: nothing is wrong", M)
    async with pair.client() as http:
        reply = await http.get(f"/api/recover/{M.hostname}/{M.port}")
    assert reply.status_code == 500
    assert reply.json() == {
        "Code": "ERROR",
        "Message": "Recovery not attempted: nothing is wrong",
        "Details": {"Hostname": M.hostname, "Port": M.port},
    }
    assert pair.follower.calls == []


async def test_the_query_string_is_forwarded_unchanged(pair: NodePair) -> None:
    async with pair.client() as http:
        reply = await http.get("/api/ack-all-recoveries?comment=a%20b%26c%2Bd+e%C3%BC&comment=x")
    assert reply.json()["Details"] == "x"
    async with pair.client() as http:
        reply = await http.get("/api/ack-all-recoveries?comment=a%20b%26c%2Bd+e%C3%BC%00'")
    assert reply.json()["Details"] == "a b&c+d eü\x00'"
    assert pair.leader.calls[-1][2:] == ("a b&c+d eü\x00'", "node-1"), "as the receiving node would have it"


async def test_long_replies_are_compressed(pair: NodePair) -> None:
    comment = "x" * 5000
    async with pair.client() as http:
        reply = await http.get(f"/api/ack-all-recoveries?comment={comment}")
    assert reply.headers["content-encoding"] == "gzip"
    assert reply.json()["Details"] == comment


async def test_reads_are_served_by_the_follower(pair: NodePair) -> None:
    pair.leader.set_instances([])
    async with pair.client() as http:
        assert len((await http.get("/api/all-instances")).json()) == 4
        assert (await http.get(f"/api/refresh/{M.hostname}/{M.port}")).status_code == 200
    assert pair.follower.calls == [("refresh", M)]


@pytest.mark.parametrize("path", ["reload-configuration", "raft-snapshot"])
async def test_requests_about_the_node_itself_are_not_forwarded(pair: NodePair, path: str) -> None:
    async with pair.client() as http:
        await http.get(f"/api/{path}")
    assert pair.leader.calls == []


async def test_forwarding_works_with_a_url_prefix(tmp_path: Path) -> None:
    async with memory_node(tmp_path, URLPrefix="/orc") as leader:
        leader.leader_info = LeaderInfo(me=LEADER, term=1)
        async with serving(create_app(leader)) as uri:
            follower = MemoryNode(leader.store, settings=leader.settings, is_leader=False)
            follower.leader_info = LeaderInfo(me=FOLLOWER, node=LEADER, uri=f"{uri}/", term=1)
            async with client_of(follower) as http:
                assert (await http.get(f"/orc{FORGET}")).json()["Code"] == "OK"
                assert (await http.get("/orc/api/routed-leader-check")).status_code == 200
        assert leader.calls == [("forget", ALONE)]


# authorization


async def test_the_leader_learns_the_authenticated_user(tmp_path: Path) -> None:
    keys = {"AuthenticationMethod": "basic", "HTTPAuthUser": "ann", "HTTPAuthPassword": "p"}
    async with memory_node(tmp_path, **keys) as leader:
        leader.leader_info = LeaderInfo(me=LEADER, term=1)
        async with serving(create_app(leader)) as uri:
            follower = MemoryNode(leader.store, settings=leader.settings, is_leader=False)
            follower.leader_info = LeaderInfo(me=FOLLOWER, node=LEADER, uri=uri, term=1)
            async with client_of(follower, peer="192.0.2.1") as http:
                assert (await http.get("/api/ack-all-recoveries?comment=x")).status_code == 401
                assert leader.calls == []
                reply = await http.get("/api/ack-all-recoveries?comment=x", auth=("ann", "p"))
                assert reply.json()["Code"] == "OK"
        assert leader.calls[0][3] == "ann"


@pytest.mark.parametrize(
    ("keys", "peer", "headers"),
    [
        ({"ReadOnly": True}, "127.0.0.1", {}),
        ({"AuthenticationMethod": "none"}, "192.0.2.1", {}),
        ({}, "127.0.0.1", {"origin": "http://evil.example"}),
        ({"AuthenticationMethod": "proxy", "PowerAuthUsers": ["ann"]}, "127.0.0.1",
         {"x-forwarded-user": "bob"}),
        ({"AuthenticationMethod": "multi", "HTTPAuthUser": "a", "HTTPAuthPassword": "p",
          "HTTPReadOnlyPassword": "x"}, "127.0.0.1",
         {"authorization": "Basic cmVhZG9ubHk6eA=="}),
    ],
)  # fmt: skip
async def test_a_caller_without_permission_is_refused_before_forwarding(
    pair: NodePair, keys: dict[str, object], peer: str, headers: dict[str, str]
) -> None:
    pair.follower.settings = settings(**keys)
    async with pair.client(peer=peer) as http:
        reply = await http.get(FORGET, headers=headers)
    assert reply.status_code == 500
    assert reply.json()["Message"].startswith("Unauthorized")
    assert pair.leader.calls == []


async def test_a_read_only_leader_refuses_forwarded_changes(pair: NodePair) -> None:
    pair.leader.settings = replace(pair.leader.settings, ReadOnly=True)
    async with pair.client() as http:
        assert (await http.get(FORGET)).json()["Message"] == "Unauthorized: ReadOnly is configured"
    assert pair.leader.calls == []


# signature checks on the leader


async def test_a_signature_is_valid_once(pair: NodePair) -> None:
    claims = make_claims(challenge=await challenge(pair))
    assert (await send_signed(pair, claims))[0] == 200
    status, message = await send_signed(pair, claims)
    assert (status, message.startswith("Unauthorized")) == (500, True)
    assert "has already been used or has expired" in message
    assert pair.leader.calls == [("forget", ALONE)]


@pytest.mark.parametrize(
    ("changed", "why"),
    [
        ({"challenge": "1-2-3"}, "its challenge has already been used or has expired"),
        ({"challenge": ""}, "its challenge has already been used or has expired"),
        ({"to": "host-3:/x:1"}, f"it is meant for host-3:/x:1, but this node is {LEADER}"),
        ({"term": 8}, f"{FOLLOWER} is at term 8, this node at 7"),
        (
            {"request": request_digest("GET", "/api/forget/other/1", b"")},
            "the request does not match its signature",
        ),
        ({"request": request_digest("GET", FORGET, b"x")}, "the request does not match its signature"),
        ({"request": request_digest("HEAD", FORGET, b"")}, "the request does not match its signature"),
    ],
)
async def test_a_signature_for_another_challenge_node_term_or_request_is_refused(
    pair: NodePair, changed: dict[str, object], why: str
) -> None:
    claims = replace(make_claims(challenge=await challenge(pair)), **changed)  # type: ignore[arg-type]
    status, message = await send_signed(pair, claims)
    assert status == 500
    assert why in message
    assert pair.leader.calls == []


async def test_a_signature_with_another_secret_is_refused(pair: NodePair) -> None:
    claims = make_claims(challenge=await challenge(pair))
    status, message = await send_signed(pair, claims, secret=Secret("guessed"))
    assert (status, "its signature does not match this setup's secret" in message) == (500, True)
    assert (await send_signed(pair, claims))[0] == 200, "and has not used up the challenge"


async def test_a_request_from_a_follower_with_an_older_term_is_accepted(pair: NodePair) -> None:
    assert (await send_signed(pair, make_claims(challenge=await challenge(pair), term=6)))[0] == 200


async def test_a_body_is_signed_too(pair: NodePair) -> None:
    async with httpx.AsyncClient() as http:
        claims = make_claims(challenge=await challenge(pair), request=request_digest("GET", FORGET, b"one"))
        reply = await http.request(
            "GET", pair.uri + FORGET, content=b"two", headers={HEADER: sign(SECRET, claims)}
        )
        assert "the request does not match its signature" in reply.json()["Message"]
        reply = await http.request(
            "GET", pair.uri + FORGET, content=b"one", headers={HEADER: sign(SECRET, claims)}
        )
        assert reply.json()["Code"] == "OK"
    async with pair.client() as http:
        reply = await http.request("GET", FORGET, content=b"a body")
        assert reply.json()["Code"] == "OK"
        reply = await http.request("GET", FORGET, content=b"x" * (1024 * 1024 + 1))
        assert "body exceeds 1048576 bytes" in reply.json()["Message"]


# no reachable leader


@pytest.mark.parametrize("node", ["", FOLLOWER])
async def test_a_change_is_refused_without_a_leader(
    pair: NodePair, node: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("api.forwarding.ELECTION_SECONDS", 0.1)
    pair.follower.leader_info = LeaderInfo(me=FOLLOWER, node=node, uri=pair.uri, term=7)
    async with pair.client() as http:
        reply = await http.get(FORGET)
        assert (reply.status_code, reply.json()["Code"]) == (500, "ERROR")
        assert reply.json()["Message"].startswith("Unauthorized: there is no leader, nothing was done")
        assert (await http.get("/api/routed-leader-check")).status_code == 404
    assert pair.leader.calls == []


async def test_a_change_waits_for_an_election_that_this_node_wins(pair: NodePair) -> None:
    pair.follower.leader_info = LeaderInfo(me=FOLLOWER, term=7)
    async with pair.client() as http:
        request = asyncio.ensure_future(http.get(FORGET))
        await asyncio.sleep(0.1)
        assert not request.done()
        pair.follower.is_leader = True
        assert (await request).json()["Code"] == "OK"
    assert (pair.leader.calls, len(pair.follower.calls)) == ([], 1)


async def test_a_change_waits_for_an_election_that_another_node_wins(pair: NodePair) -> None:
    winner, pair.follower.leader_info = pair.follower.leader_info, LeaderInfo(me=FOLLOWER, term=7)
    async with pair.client() as http:
        request = asyncio.ensure_future(http.get(FORGET))
        await asyncio.sleep(0.1)
        assert not request.done()
        pair.follower.leader_info = winner
        assert (await request).json()["Code"] == "OK"
    assert (len(pair.leader.calls), pair.follower.calls) == (1, [("catch-up",)])


async def test_a_change_is_refused_if_the_leaders_address_is_unknown(
    pair: NodePair, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("api.forwarding.ELECTION_SECONDS", 0.1)
    pair.follower.leader_info = LeaderInfo(me=FOLLOWER, node=LEADER, term=7)
    async with pair.client() as http:
        assert f"nothing was done; the leader is {LEADER}" in (await http.get(FORGET)).json()["Message"]


async def test_a_change_is_refused_if_the_leader_is_unreachable(pair: NodePair) -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        gone = f"http://127.0.0.1:{unused.getsockname()[1]}"
        pair.follower.leader_info = LeaderInfo(me=FOLLOWER, node=LEADER, uri=gone, term=7)
        async with pair.client() as http:
            message = (await http.get(FORGET)).json()["Message"]
            assert (await http.get("/api/routed-leader-check")).status_code == 404
    assert message.startswith(f"nothing was done: the leader {LEADER} cannot be reached at {gone}")


async def test_a_change_is_refused_promptly_if_the_leader_hangs(
    pair: NodePair, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("services.leadership.forwarding.client.CHALLENGE_SECONDS", 0.2)
    with socket.socket() as hanging:
        hanging.bind(("127.0.0.1", 0))
        hanging.listen()
        pair.follower.leader_info = replace(
            pair.follower.leader_info, uri=f"http://127.0.0.1:{hanging.getsockname()[1]}"
        )
        async with pair.client() as http:
            message = (await asyncio.wait_for(http.get(FORGET), 5)).json()["Message"]
            reply = await asyncio.wait_for(http.get("/api/routed-leader-check"), 5)
    assert message.startswith(f"nothing was done: the leader {LEADER} cannot be reached")
    assert reply.status_code == 404


class SlowLeader(MemoryNode):
    def __init__(self, pair: NodePair) -> None:
        super().__init__(pair.leader.store, leader_info=pair.leader.leader_info)
        self.began = asyncio.Event()

    async def forget(self, key: InstanceKey) -> None:
        await super().forget(key)
        self.began.set()
        await asyncio.sleep(20)


@pytest.mark.parametrize("late", ["REPLY_SECONDS", "SUCCEEDED_SECONDS"])
async def test_a_missing_reply_from_the_leader_is_reported_as_an_unknown_outcome(
    pair: NodePair, late: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A dead host never replies, so the wait times out, and sooner if another node has become the leader."""
    monkeypatch.setattr(f"services.leadership.forwarding.client.{late}", 0.3)
    monkeypatch.setattr("services.leadership.forwarding.client._CHECK_SECONDS", 0.1)
    slow = SlowLeader(pair)
    async with serving(create_app(slow)) as uri, pair.client() as http:
        pair.follower.leader_info = replace(pair.follower.leader_info, uri=uri)
        request = asyncio.create_task(http.get(FORGET))
        await slow.began.wait()
        if late == "SUCCEEDED_SECONDS":
            pair.follower.leader_info = replace(pair.follower.leader_info, node="host-3:/x:1")
        message = (await asyncio.wait_for(request, 5)).json()["Message"]
    assert message.startswith(f"no reply from {LEADER} ({uri}) to the forwarded request")
    assert message.endswith("it may have been done. Check before you retry")
    assert slow.calls == [("forget", ALONE)]


@pytest.mark.parametrize("elected", ["leader", "follower"])
async def test_a_change_waits_for_the_successor_of_a_leader_that_has_stepped_down(pair, elected):
    pair.leader.is_leader, successor = False, getattr(pair, elected)
    asyncio.get_running_loop().call_later(0.3, setattr, successor, "is_leader", True)
    async with pair.client() as http:
        assert (await http.get(FORGET)).json()["Code"] == "OK"
    assert ("forget", ALONE) in successor.calls
    assert [*pair.leader.calls, *pair.follower.calls].count(("forget", ALONE)) == 1


async def test_a_change_is_refused_if_the_presumed_leader_has_stepped_down(pair, monkeypatch):
    monkeypatch.setattr("api.forwarding.ELECTION_SECONDS", 0.1)
    pair.leader.is_leader = False
    async with pair.client() as http:
        message = (await http.get(FORGET)).json()["Message"]
        assert (await http.get("/api/routed-leader-check")).status_code == 404
    assert (
        message
        == f"nothing was done: {LEADER} is not the leader, although {FOLLOWER} still lists it as the leader"
    )
    assert pair.leader.calls == []


async def test_a_request_is_never_forwarded_twice(pair: NodePair) -> None:
    """The leader steps down after issuing the challenge, and takes the sender for the new leader."""
    claims = make_claims(challenge=await challenge(pair))
    pair.leader.is_leader = False
    pair.leader.leader_info = LeaderInfo(me=LEADER, node=FOLLOWER, uri="http://127.0.0.1:1", term=7)
    status, message = await send_signed(pair, claims)
    assert (status, message.startswith("Unauthorized")) == (500, True)
    assert (
        f"{FOLLOWER} forwarded this to {LEADER}, which is not the leader either, nothing was done" in message
    )


async def test_a_change_is_refused_if_the_leaders_address_points_to_another_node(pair: NodePair) -> None:
    pair.leader.leader_info = LeaderInfo(me="host-3:/x:1", term=7)
    async with pair.client() as http:
        message = (await http.get(FORGET)).json()["Message"]
    assert f"{pair.uri} points to a different node than the leader {LEADER}; check HTTPAdvertise" in message
    assert pair.leader.calls == []


@pytest.mark.parametrize(
    ("status", "body"),
    [
        (404, b"404 page not found\n"),
        (200, b"{}"),
        (200, b"[]"),
        (200, b"\xff"),
        (200, b"x" * 10_000),
        (302, b""),
    ],
)
async def test_a_change_is_refused_if_the_leaders_address_points_to_another_service(
    pair: NodePair, status: int, body: bytes
) -> None:
    async def other(scope: object, receive: object, send: object) -> None:
        headers = [(b"location", f"{pair.uri}{CHALLENGE_PATH}".encode())]
        await send({"type": "http.response.start", "status": status, "headers": headers})  # type: ignore[operator]
        await send({"type": "http.response.body", "body": body})  # type: ignore[operator]

    async with serving(other) as uri, pair.client() as http:  # type: ignore[arg-type]
        pair.follower.leader_info = replace(pair.follower.leader_info, uri=uri)
        message = (await http.get(FORGET)).json()["Message"]
    assert message.startswith("nothing was done: ")
    assert uri in message
    assert pair.leader.calls == []


# information available without authentication


async def test_a_challenge_reveals_only_a_name_digest_the_role_and_the_term(pair: NodePair) -> None:
    async with httpx.AsyncClient() as http:
        body = (await http.get(pair.uri + CHALLENGE_PATH)).json()
    assert body == {"Node": name_digest(LEADER), "Acts": True, "Term": 7, "Challenge": body["Challenge"]}
    async with pair.client() as http:
        body = (await http.get(CHALLENGE_PATH)).json()
    assert body == {"Node": name_digest(FOLLOWER), "Acts": False, "Term": 7, "Challenge": ""}


async def test_routed_leader_check_is_ok_on_a_follower_that_reaches_the_leader(pair: NodePair) -> None:
    async with pair.client() as http:
        assert (await http.get("/api/leader-check")).status_code == 404
        reply = await http.get("/api/routed-leader-check")
    assert (reply.status_code, reply.text) == (200, '"OK"')


# grab-election


async def test_grab_election_makes_the_leader_resign_first(pair: NodePair) -> None:
    async with pair.client() as http:
        assert (await http.get("/api/grab-election")).json()["Code"] == "OK"
        assert pair.leader.calls == [("reelect",)]
        assert pair.follower.calls == [("stand",)]
        assert (await http.get("/api/grab-election")).json()["Code"] == "OK"
    assert pair.follower.calls == [("stand",)], "it is already the leader"


async def test_grab_election_fails_if_the_leader_refuses_or_is_unreachable(pair: NodePair) -> None:
    pair.leader.fails_with = RefusedError("no")
    async with pair.client() as http:
        message = (await http.get("/api/grab-election")).json()["Message"]
    assert message.startswith(f"The leader {LEADER} refused to resign: ")
    assert pair.follower.calls == []
    pair.follower.leader_info = replace(pair.follower.leader_info, uri="http://127.0.0.1:1")
    async with pair.client() as http:
        assert (await http.get("/api/grab-election")).json()["Message"].startswith("nothing was done: ")
    assert pair.follower.calls == []


async def test_a_lost_election_is_reported(pair: NodePair) -> None:
    pair.follower.wins_election = False
    async with pair.client() as http:
        assert "This node was not elected" in (await http.get("/api/grab-election")).json()["Message"]


async def test_grab_election_without_a_leader_forwards_nothing(pair: NodePair) -> None:
    pair.follower.leader_info = LeaderInfo(me=FOLLOWER, term=7)
    async with pair.client() as http:
        assert (await http.get("/api/grab-election")).json()["Code"] == "OK"
    assert pair.leader.calls == []


async def test_grab_election_is_refused_with_raft(pair: NodePair) -> None:
    pair.follower.raft = MemberStatus(bind="a:1", advertise="a:1")
    async with pair.client() as http:
        assert "not supported with raft" in (await http.get("/api/grab-election")).json()["Message"]
    assert (pair.follower.calls, pair.leader.calls) == ([], [])


async def test_a_token_logs_in_once_whichever_node_is_asked(pair: NodePair) -> None:
    pair.follower.settings = pair.leader.settings = replace(
        pair.leader.settings, AuthenticationMethod="token"
    )
    login = f"/web/access-token?publicToken={new_token(pair.leader.secret, 'ann', time.time())}"
    async with pair.client(peer="192.0.2.1") as follower, client_of(pair.leader) as leader:
        assert (await follower.get(login)).status_code == 302
        assert (await follower.get(FORGET)).json()["Code"] == "OK"
        for client in (follower, leader):
            assert "has already been used" in (await client.get(login)).text
    assert [entry.message for entry in await pair.leader.store.audit.page()] == [
        f"GET {FORGET}, by ann from 192.0.2.1",
        "logged in, by ann from 192.0.2.1",
    ]


async def test_an_import_is_forwarded_with_its_rows(pair: NodePair) -> None:
    tag = {"hostname": "db", "port": "1", "tag_name": "a"}
    async with pair.client() as follower:
        follower.headers["x-orchestray"] = "1"
        reply = await follower.post(
            "/api/import", json={"database_instance_tags": [tag, {**tag, "port": "x"}]}
        )
        one_tag = {"database_instance_tags": 1}
        assert reply.json()["Details"] == {"Added": one_tag, "Unreadable": one_tag}
        for body in (b"", b"[" * 10_000, b'{"database_instance": [1]}'):
            assert "use `orchestray import`" in (await follower.post("/api/import", content=body)).text
