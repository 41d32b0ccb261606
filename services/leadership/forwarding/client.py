"""The HTTP client that gets a challenge from the leader and then forwards a request, both with timeouts."""

from __future__ import annotations

import asyncio
import contextlib
import json
import ssl
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from services.config import Secret
from services.leadership.forwarding.signing import (
    HEADER,
    REFUSED_SECRET_HEADER,
    Claims,
    name_digest,
    request_digest,
    sign,
)
from services.model.request_errors import NotLeaderError, RequestUnconfirmedError, UnavailableError

if TYPE_CHECKING:
    import aiohttp


CHALLENGE_PATH = "/api/passing-on"
"""The unauthenticated endpoint that reports whether a node is the leader and, if so, issues a challenge."""
CONNECT_SECONDS = 2.0
CHALLENGE_SECONDS = 3.0
REPLY_SECONDS = 150.0
"""The reply timeout, which exceeds the longest time that the leader spends on a request."""
SUCCEEDED_SECONDS = 5.0
"""How long to keep waiting for the reply after another node has become the leader."""
_CHECK_SECONDS = 0.5
_CHALLENGE_BYTES_MAX = 4096
_REPLY_BYTES_MAX = 64 * 1024 * 1024


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """The leader's node name and the base address of its HTTP interface."""

    node: str
    uri: str
    prefix: str = ""
    """The value of ``URLPrefix``, which is the same on all nodes of a setup."""
    tls: ssl.SSLContext | None = None
    """The TLS context, or None to use the system's trusted certificates."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ForwardedRequest:
    """The request to forward. ``path`` includes the query string, exactly as received."""

    method: str
    path: str
    body: bytes
    content_type: str
    user: str
    peer: str
    front: str
    front_host: str
    term: int


@dataclass(frozen=True, slots=True)
class Challenge:
    """A node's reply to a challenge request. Only the leader includes a challenge."""

    is_leader: bool
    text: str


@dataclass(frozen=True, slots=True)
class Reply:
    status: int
    content_type: str
    body: bytes
    is_other_secret: bool = False


async def request_challenge(target: Target, *, timeout: float = CHALLENGE_SECONDS) -> Challenge:
    """Request a challenge from the target node. Raises UnavailableError."""
    async with _session(target) as session:
        return await _request_challenge(session, target, timeout)


async def forward(
    target: Target,
    change: ForwardedRequest,
    secrets: Sequence[Secret],
    *,
    is_still_leader: Callable[[], bool] = lambda: True,
) -> Reply:
    """Forward a request to the leader. ``is_still_leader`` returns whether the target is the known leader.

    Raises NotLeaderError or UnavailableError if it was not executed, or else RequestUnconfirmedError.
    """
    async with _session(target) as session:
        challenge = await _request_challenge(session, target, CHALLENGE_SECONDS)
        if not challenge.is_leader:
            raise NotLeaderError(
                f"nothing was done: {target.node} is not the leader, although {change.front} still lists it "
                "as the leader"
            )
        claims = Claims(
            request=request_digest(change.method, change.path, change.body),
            user=change.user,
            peer=change.peer,
            front=change.front,
            front_host=change.front_host,
            to=target.node,
            term=change.term,
            challenge=challenge.text,
        )
        for secret in secrets:
            sending = asyncio.ensure_future(_send(session, target, change, sign(secret, claims)))
            try:
                reply = await _wait_for_reply(sending, target, is_still_leader)
            finally:
                sending.cancel()
            if not reply.is_other_secret:
                break
        return reply


async def _wait_for_reply(
    sending: asyncio.Future[Reply], target: Target, is_still_leader: Callable[[], bool]
) -> Reply:
    """Wait for the reply, but only briefly after a leader change: a connection to a dead host just hangs."""
    since_leader_change = 0.0
    while not sending.done() and since_leader_change < SUCCEEDED_SECONDS:
        await asyncio.wait({sending}, timeout=_CHECK_SECONDS)
        since_leader_change = 0.0 if is_still_leader() else since_leader_change + _CHECK_SECONDS
    if not sending.done():
        raise _unconfirmed_error(target, "another node is the leader now")
    return await sending


async def _send(
    session: aiohttp.ClientSession, target: Target, change: ForwardedRequest, signed: str
) -> Reply:
    import aiohttp

    headers = {HEADER: signed}
    if change.content_type:
        headers["Content-Type"] = change.content_type
    limit = aiohttp.ClientTimeout(total=REPLY_SECONDS, sock_connect=CONNECT_SECONDS)
    try:
        async with session.request(
            change.method,
            _url(target.uri + change.path),
            data=change.body or None,
            headers=headers,
            allow_redirects=False,
            timeout=limit,
        ) as response:
            body = await _read_body(response, _REPLY_BYTES_MAX)
            content_type = response.headers.get("Content-Type", "")
            return Reply(response.status, content_type, body, REFUSED_SECRET_HEADER in response.headers)
    except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
        raise _unreachable_error(target, error) from None
    except (TimeoutError, aiohttp.ClientError, OSError) as error:
        raise _unconfirmed_error(target, str(error) or f"timed out after {REPLY_SECONDS:g} s") from None


async def _request_challenge(session: aiohttp.ClientSession, target: Target, timeout: float) -> Challenge:
    import aiohttp

    url = f"{target.uri}{target.prefix}{CHALLENGE_PATH}"
    limit = aiohttp.ClientTimeout(total=timeout, sock_connect=min(timeout, CONNECT_SECONDS))
    try:
        async with session.get(_url(url), allow_redirects=False, timeout=limit) as response:
            body = await _read_body(response, _CHALLENGE_BYTES_MAX)
            status = response.status
    except (TimeoutError, aiohttp.ClientError, OSError) as error:
        raise _unreachable_error(target, error) from None
    try:
        reply: Any = json.loads(body) if status == 200 else None
        node, challenge = reply["Node"], Challenge(bool(reply["Acts"]), reply["Challenge"])
    except ValueError, TypeError, KeyError:
        raise UnavailableError(
            f"nothing was done: {url} is not an orchestray node (HTTP status {status}); check "
            f"HTTPAdvertise and URLPrefix of {target.node}"
        ) from None
    if node != name_digest(target.node):
        raise UnavailableError(
            f"nothing was done: {target.uri} points to a different node than the leader {target.node}; check "
            "HTTPAdvertise on the leader: it must point directly to that node"
        )
    return challenge


async def _read_body(response: aiohttp.ClientResponse, bytes_max: int) -> bytes:
    """Read the response body. Raises aiohttp.ClientError if it exceeds ``bytes_max``."""
    import aiohttp

    parts, length = [], 0
    async for part in response.content.iter_chunked(65536):
        length += len(part)
        if length > bytes_max:
            raise aiohttp.ClientPayloadError(f"the reply exceeds {bytes_max} bytes")
        parts.append(part)
    return b"".join(parts)


@contextlib.asynccontextmanager
async def _session(target: Target) -> AsyncIterator[aiohttp.ClientSession]:
    """Create an HTTP session that uses no proxy settings from the environment, cookies or compression.

    Connections are not reused, because aiohttp retries a GET automatically if a reused connection closes.
    """
    import aiohttp

    from services.host.http_connector import http_connector

    async with aiohttp.ClientSession(
        connector=http_connector("forwarding", target.tls, force_close=True),
        headers={"User-Agent": "orchestray", "Accept-Encoding": "identity"},
        cookie_jar=aiohttp.DummyCookieJar(),
    ) as session:
        yield session


def _url(text: str) -> Any:
    from yarl import URL

    return URL(text, encoded=True)  # send the URL exactly as it was signed


def _unreachable_error(target: Target, error: BaseException) -> UnavailableError:
    return UnavailableError(
        f"nothing was done: the leader {target.node} cannot be reached at {target.uri} "
        f"({str(error) or 'timed out'})"
    )


def _unconfirmed_error(target: Target, why: str) -> RequestUnconfirmedError:
    return RequestUnconfirmedError(
        f"no reply from {target.node} ({target.uri}) to the forwarded request ({why}): it may have been "
        "done. Check before you retry"
    )
