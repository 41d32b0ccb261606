"""Changes may be requested of any node: one that does not act forwards them to the acting node.

The receiving node authenticates its caller and decides whether they may change anything. The acting node
trusts that decision (``services.leadership.forwarding``) and adds only its own ``ReadOnly``. Three rules:

1. Only changes are forwarded, and ``routed-leader-check``. Reads are answered by the receiving node.
2. A forwarded request is never forwarded again: if two nodes each take the other for the acting one, the
   reply is an error that names both.
3. If forwarding fails, the error says that nothing was done, or that the outcome is unknown.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

import structlog
from starlette.datastructures import Headers
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from api.auth import Caller
from api.replies import bare, envelope
from services.host.clock import boottime
from services.leadership.forwarding.challenges import Challenges
from services.leadership.forwarding.client import (
    CHALLENGE_PATH,
    Change,
    Reply,
    Target,
    forward,
    request_challenge,
)
from services.leadership.forwarding.secrets import accepted_secrets
from services.leadership.forwarding.signing import (
    HEADER,
    REFUSED_SECRET_HEADER,
    Claims,
    InvalidSignatureError,
    OtherSecretError,
    digest_of,
    name_digest,
    verify,
)
from services.leadership.forwarding.tls import tls_of_nodes
from services.model.request_errors import NodeError, NotLeaderError, RefusedError, UnavailableError
from services.node.interface import Node
from services.node.status import ActingNode

__all__ = [
    "ForwardedRequestMiddleware",
    "acting_node_is_reached",
    "forward_change",
    "have_acting_node_resign",
    "read_body",
    "wins_election",
]

_BODY_BYTES_MAX = 1024 * 1024
_CHECK_SECONDS = 0.8
"""Clients wait for a second for ``routed-leader-check``."""
ELECTION_SECONDS = 5.0
"""More than an election takes, with a lease too."""
_POLL_SECONDS = 0.05

_log = structlog.get_logger(__name__)


# the receiving node


def _target(node: Node, acting: ActingNode, prefix: str) -> Target:
    """Raises NotLeaderError if the acting node or its address is not known."""
    if not acting.node or acting.node == acting.me:
        why = f" ({problem})" if (problem := node.status().error) else ""
        raise NotLeaderError(f"Unauthorized: there is no leader, nothing was done; try again{why}")
    if not acting.uri:
        raise NotLeaderError(
            f"Unauthorized: this node does not lead, nothing was done; {acting.node} does, but the address "
            "of its HTTP interface is not known"
        )
    tls = tls_of_nodes(node.settings)
    return Target(node=acting.node, uri=acting.uri.rstrip("/"), prefix=prefix, tls=tls)


async def wins_election(node: Node) -> bool:
    """Whether this node acts. Waits some seconds for the end of an election, such as after a start."""
    deadline = boottime() + ELECTION_SECONDS
    while not node.status().is_leader:
        acting = node.acting()
        is_reachable = acting.uri and acting.node not in ("", acting.me)
        if is_reachable or boottime() >= deadline:
            return False
        await asyncio.sleep(_POLL_SECONDS)
    return True


async def forward_change(request: Request, node: Node, prefix: str) -> Response:
    """Forward this request; returns the reply of the acting node. Raises NodeError."""
    caller: Caller = request.state.caller
    acting = node.acting()
    if caller.front:
        raise NotLeaderError(
            f"Unauthorized: {caller.front} forwarded this to {acting.me}, which is not the leader either, "
            f"nothing was done; the leader is {acting.node or 'not elected yet'}"
        )
    target = _target(node, acting, prefix)
    body = await read_body(request.receive, request.headers)
    content_type = request.headers.get("content-type", "")
    change = _change(request, node, _raw_path(request.scope), body=body, content_type=content_type)
    reply = await _forward(node, target, change)
    if reply.status < 400:
        await node.catch_up()
    headers = {"content-type": reply.content_type} if reply.content_type else {}
    return Response(reply.body, status_code=reply.status, headers=headers)


async def have_acting_node_resign(request: Request, node: Node, prefix: str) -> None:
    """Forward a ``reelect`` on behalf of this caller, unless no other node acts. Raises NodeError."""
    if node.acting().node in ("", node.acting().me):
        return
    change = _change(request, node, f"{prefix}/api/reelect")
    reply = await _forward(node, _target(node, node.acting(), prefix), change)
    if reply.status >= 400:
        raise RefusedError(
            f"{node.acting().node} is the leader and does not resign: {reply.body.decode()[:500]}"
        )


def _change(request: Request, node: Node, path: str, *, body: bytes = b"", content_type: str = "") -> Change:
    caller: Caller = request.state.caller
    return Change(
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


async def _forward(node: Node, target: Target, change: Change) -> Reply:
    secrets = accepted_secrets(await node.forwarding_secret(), node.settings)
    return await forward(target, change, secrets, still_acts=lambda: node.acting().node == target.node)


async def acting_node_is_reached(node: Node, prefix: str) -> bool:
    """Whether this node can reach the acting one."""
    try:
        return (await request_challenge(_target(node, node.acting(), prefix), timeout=_CHECK_SECONDS)).acts
    except NodeError:
        return False


# the acting node


@dataclass(slots=True)
class ForwardedRequestMiddleware:
    """Issues challenges, and verifies forwarded requests: these skip the authentication behind it."""

    app: ASGIApp
    node: Node
    prefix: str = ""
    challenges: Challenges = field(default_factory=Challenges)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "http":
            if scope["path"] == self.prefix + CHALLENGE_PATH:
                return await self._challenge()(scope, receive, send)
            signed = Headers(scope=scope).get(HEADER)
            if signed is not None:
                try:
                    receive = await self._admit(scope, receive, signed)
                except (InvalidSignatureError, NodeError) as error:
                    message = f"Unauthorized: this forwarded request is refused: {error}"
                    refusal = envelope("ERROR", message)
                    if isinstance(error, OtherSecretError):
                        refusal.headers[REFUSED_SECRET_HEADER] = "1"
                    return await refusal(scope, receive, send)
        return await self.app(scope, receive, send)

    def _challenge(self) -> Response:
        acting, acts = self.node.acting(), self.node.status().is_leader
        return bare(
            {
                "Node": name_digest(acting.me),
                "Acts": acts,
                "Term": acting.term,
                "Challenge": self.challenges.issue() if acts else "",
            }
        )

    async def _admit(self, scope: Scope, receive: Receive, signed: str) -> Receive:
        """Set the caller that the other node authenticated. Raises InvalidSignatureError, NodeError."""
        claims = verify(accepted_secrets(await self.node.forwarding_secret(), self.node.settings), signed)
        body = await read_body(receive, Headers(scope=scope))
        me = self.node.acting()
        if claims.request != digest_of(scope["method"], _raw_path(scope), body):
            raise InvalidSignatureError("it differs from the one that was signed")
        if claims.to != me.me:
            raise InvalidSignatureError(f"it is meant for {claims.to}, this is {me.me}")
        if not self.challenges.redeem(claims.challenge):
            raise InvalidSignatureError("its challenge was used before, or has expired; try again")
        if claims.term > me.term:
            raise InvalidSignatureError(f"{claims.front} knows term {claims.term}, this node only {me.term}")
        _log.info("forwarded", path=scope["path"], user=claims.user, peer=claims.peer, by=claims.front)
        scope.setdefault("state", {})["caller"] = _caller(claims)
        return _replay(body)


def _caller(claims: Claims) -> Caller:
    return Caller(
        claims.user, may_change=True, front=claims.front, front_host=claims.front_host, peer=claims.peer
    )


def _raw_path(scope: Scope) -> str:
    """Path and query, as received."""
    path: bytes = scope.get("raw_path") or scope["path"].encode()
    query: bytes = scope["query_string"]
    return (path + b"?" + query if query else path).decode("latin-1")


async def read_body(receive: Receive, headers: Headers) -> bytes:
    """The body. Raises UnavailableError if it is too long."""
    if headers.get("content-length", "0") == "0" and "transfer-encoding" not in headers:
        return b""
    parts, length, more = [], 0, True
    while more:
        message = await receive()
        part: bytes = message.get("body", b"")
        length += len(part)
        if length > _BODY_BYTES_MAX:
            raise UnavailableError(f"nothing was done: a body of more than {_BODY_BYTES_MAX} bytes")
        parts.append(part)
        more = message.get("more_body", False)
    return b"".join(parts)


def _replay(body: bytes) -> Receive:
    """Gives the application a body that has been read already."""
    given = False

    async def receive() -> Message:
        nonlocal given
        if given:
            return {"type": "http.disconnect"}
        given = True
        return {"type": "http.request", "body": body, "more_body": False}

    return receive
