"""Forwards change requests to the leader, so that clients can send them to any node.

The receiving node authenticates and authorizes the caller. The leader trusts that decision (see
``services.leadership.forwarding``) and checks only its own ``ReadOnly`` setting. Three rules apply:

1. Only changes and ``routed-leader-check`` are forwarded. The receiving node serves reads itself.
2. A request is forwarded at most once. If two nodes each consider the other the leader, the response is an
   error that names both.
3. If forwarding fails, the error states either that nothing was done or that the outcome is unknown.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import structlog
from starlette.datastructures import Headers
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from api.auth import Caller
from api.replies import envelope, json_reply
from api.request_limits import MAX_BODY_BYTES, BodyTooLargeError
from services.host.clock import boottime
from services.leadership.forwarding.challenges import Challenges
from services.leadership.forwarding.client import (
    CHALLENGE_PATH,
    ForwardedRequest,
    Reply,
    Target,
    forward,
    request_challenge,
)
from services.leadership.forwarding.secrets import accepted_secrets
from services.leadership.forwarding.signing import (
    HEADER,
    REFUSED_SECRET_HEADER,
    InvalidSignatureError,
    UnknownSecretError,
    name_digest,
    request_digest,
    verify,
)
from services.leadership.forwarding.tls import peer_tls_context
from services.model.request_errors import NodeError, NotLeaderError, RefusedError
from services.node.interface import Node
from services.node.status import LeaderInfo

_CHECK_SECONDS = 0.8
"""The timeout for ``routed-leader-check``. Clients wait only one second for the response."""
ELECTION_SECONDS = 5.0
"""An upper bound on the duration of an election, including a lease-based election."""
_POLL_SECONDS, _RETRY_SECONDS = 0.05, 0.2

_log = structlog.get_logger(__name__)


# the receiving node


def _leader(node: Node, acting: LeaderInfo, prefix: str) -> Target:
    """Return the leader's endpoint. Raises NotLeaderError if the leader or its address is unknown."""
    if not acting.node or acting.node == acting.me:
        why = f" ({problem})" if (problem := node.status().error) else ""
        raise NotLeaderError(f"Unauthorized: there is no leader, nothing was done; try again{why}")
    if not acting.uri:
        raise NotLeaderError(
            f"Unauthorized: this node is not the leader, nothing was done; the leader is {acting.node}, but "
            "its HTTP address is not known"
        )
    tls = peer_tls_context(node.settings)
    return Target(node=acting.node, uri=acting.uri.rstrip("/"), prefix=prefix, tls=tls)


async def _wait_for_leadership(node: Node) -> bool:
    """Return whether this node is the leader. Waits a few seconds for a pending election, as at startup."""
    deadline = boottime() + ELECTION_SECONDS
    while not node.status().is_leader:
        acting = node.acting()
        is_reachable = acting.uri and acting.node not in ("", acting.me)
        if is_reachable or boottime() >= deadline:
            return False
        await asyncio.sleep(_POLL_SECONDS)
    return True


async def run_on_leader(
    request: Request, node: Node, prefix: str, run_here: Callable[[Request], Awaitable[Response]]
) -> Response:
    """Run the request here or forward it, waiting out a change of leader. Raises NodeError."""
    body, deadline = await read_body(request.receive, request.headers), boottime() + ELECTION_SECONDS
    caller: Caller = request.state.caller
    while not await _wait_for_leadership(node):
        acting = node.acting()
        if caller.front:
            raise NotLeaderError(
                f"Unauthorized: {caller.front} forwarded this to {acting.me}, which is not the leader "
                f"either, nothing was done; the leader is {acting.node or 'not elected yet'}"
            )
        target = _leader(node, acting, prefix)
        try:
            return await _forward_change(request, node, target, body)
        except NotLeaderError:
            if boottime() >= deadline:
                raise
        await asyncio.sleep(_RETRY_SECONDS)
    return await run_here(Request(request.scope, _replay_body(body)))


async def _forward_change(request: Request, node: Node, target: Target, body: bytes) -> Response:
    content_type = request.headers.get("content-type", "")
    change = _to_change(request, node, _raw_path(request.scope), body=body, content_type=content_type)
    reply = await _forward(node, target, change)
    if reply.status < 400:
        await node.catch_up()
    headers = {"content-type": reply.content_type} if reply.content_type else {}
    return Response(reply.body, status_code=reply.status, headers=headers)


async def ask_leader_to_resign(request: Request, node: Node, prefix: str) -> None:
    """Send ``reelect`` to the leader on the caller's behalf, if another node leads. Raises NodeError."""
    if node.acting().node in ("", node.acting().me):
        return
    change = _to_change(request, node, f"{prefix}/api/reelect")
    reply = await _forward(node, _leader(node, node.acting(), prefix), change)
    if reply.status >= 400:
        raise RefusedError(f"The leader {node.acting().node} refused to resign: {reply.body.decode()[:500]}")


def _to_change(
    request: Request, node: Node, path: str, *, body: bytes = b"", content_type: str = ""
) -> ForwardedRequest:
    caller: Caller = request.state.caller
    return ForwardedRequest(
        method=request.method,
        path=path,
        body=body,
        content_type=content_type,
        user=caller.user,
        peer=caller.peer or (request.client.host if request.client else ""),
        front=node.acting().me,
        front_host=node.status().hostname,
        term=node.acting().term,
    )


async def _forward(node: Node, target: Target, change: ForwardedRequest) -> Reply:
    secrets = accepted_secrets(await node.forwarding_secret(), node.settings)
    return await forward(target, change, secrets, is_still_leader=lambda: node.acting().node == target.node)


async def is_leader_reachable(node: Node, prefix: str) -> bool:
    try:
        return (
            await request_challenge(_leader(node, node.acting(), prefix), timeout=_CHECK_SECONDS)
        ).is_leader
    except NodeError:
        return False


# the leader


@dataclass(slots=True)
class ForwardedRequestMiddleware:
    """Issues challenges and verifies forwarded requests. A verified request skips normal authentication."""

    app: ASGIApp
    node: Node
    prefix: str = ""
    challenges: Challenges = field(default_factory=Challenges)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "http":
            if scope["path"] == self.prefix + CHALLENGE_PATH:
                return await self._challenge_response()(scope, receive, send)
            signed = Headers(scope=scope).get(HEADER)
            if signed is not None:
                try:
                    receive = await self._verify_forwarded(scope, receive, signed)
                except (InvalidSignatureError, NodeError) as error:
                    message = f"Unauthorized: the forwarded request was rejected: {error}"
                    refusal = envelope("ERROR", message)
                    if isinstance(error, UnknownSecretError):
                        refusal.headers[REFUSED_SECRET_HEADER] = "1"
                    return await refusal(scope, receive, send)
        return await self.app(scope, receive, send)

    def _challenge_response(self) -> Response:
        acting, is_leader = self.node.acting(), self.node.status().is_leader
        return json_reply(
            {
                "Node": name_digest(acting.me),
                "Acts": is_leader,
                "Term": acting.term,
                "Challenge": self.challenges.issue() if is_leader else "",
            }
        )

    async def _verify_forwarded(self, scope: Scope, receive: Receive, signed: str) -> Receive:
        """Verify a forwarded request and record its caller. Raises InvalidSignatureError or NodeError."""
        claims = verify(accepted_secrets(await self.node.forwarding_secret(), self.node.settings), signed)
        body = await read_body(receive, Headers(scope=scope))
        me = self.node.acting()
        if claims.request != request_digest(scope["method"], _raw_path(scope), body):
            raise InvalidSignatureError("the request does not match its signature")
        if claims.to != me.me:
            raise InvalidSignatureError(f"it is meant for {claims.to}, but this node is {me.me}")
        if not self.challenges.redeem(claims.challenge):
            raise InvalidSignatureError("its challenge has already been used or has expired; try again")
        if claims.term > me.term:
            raise InvalidSignatureError(f"{claims.front} is at term {claims.term}, this node at {me.term}")
        _log.info("forwarded", path=scope["path"], user=claims.user, peer=claims.peer, by=claims.front)
        scope.setdefault("state", {})["caller"] = Caller(
            claims.user, may_change=True, front=claims.front, front_host=claims.front_host, peer=claims.peer
        )
        return _replay_body(body)


def _raw_path(scope: Scope) -> str:
    """Return the path and query string exactly as they were received."""
    path: bytes = scope.get("raw_path") or scope["path"].encode()
    query: bytes = scope["query_string"]
    return (path + b"?" + query if query else path).decode("latin-1")


async def read_body(receive: Receive, headers: Headers) -> bytes:
    """Read the request body. Raises BodyTooLargeError if it exceeds the size limit."""
    if headers.get("content-length", "0") == "0" and "transfer-encoding" not in headers:
        return b""
    parts, length, more = [], 0, True
    while more:
        message = await receive()
        part: bytes = message.get("body", b"")
        length += len(part)
        if length > MAX_BODY_BYTES:
            raise BodyTooLargeError
        parts.append(part)
        more = message.get("more_body", False)
    return b"".join(parts)


def _replay_body(body: bytes) -> Receive:
    """Return an ASGI ``receive`` callable that replays a body that has already been read."""
    pending: list[Message] = [{"type": "http.request", "body": body, "more_body": False}]

    async def receive() -> Message:
        return pending.pop() if pending else {"type": "http.disconnect"}

    return receive
