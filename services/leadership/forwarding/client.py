"""Requests to the acting node: for a challenge, then the change itself. Each has a time-out."""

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
    digest_of,
    name_digest,
    sign,
)
from services.model.request_errors import RequestUnconfirmedError, UnavailableError

if TYPE_CHECKING:
    import aiohttp

__all__ = ["CHALLENGE_PATH", "Challenge", "Change", "Reply", "Target", "forward", "request_challenge"]

CHALLENGE_PATH = "/api/passing-on"
"""Replies to any caller whether the node acts, and if so with a challenge."""
CONNECT_SECONDS = 2.0
CHALLENGE_SECONDS = 3.0
REPLY_SECONDS = 150.0
"""More than any change takes at most on the acting node."""
SUCCEEDED_SECONDS = 5.0
"""How long to wait for the reply after another node has begun to act."""
_CHECK_SECONDS = 0.5
_CHALLENGE_BYTES_MAX = 4096
_REPLY_BYTES_MAX = 64 * 1024 * 1024


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """The acting node: its name in the setup, and the address of its HTTP interface, without path."""

    node: str
    uri: str
    prefix: str = ""
    """``URLPrefix``, which is the same on all nodes of a setup."""
    tls: ssl.SSLContext | None = None
    """None: as the host trusts."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """The request to forward; ``path`` with its query, as received."""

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
    """The reply of a node to a request for a challenge; without one if it does not act."""

    acts: bool
    text: str


@dataclass(frozen=True, slots=True)
class Reply:
    status: int
    content_type: str
    body: bytes
    is_other_secret: bool = False


async def request_challenge(target: Target, *, timeout: float = CHALLENGE_SECONDS) -> Challenge:
    """Raises UnavailableError."""
    async with _session(target) as session:
        return await _request_challenge(session, target, timeout)


async def forward(
    target: Target,
    change: Change,
    secrets: Sequence[Secret],
    *,
    still_acts: Callable[[], bool] = lambda: True,
) -> Reply:
    """Have the target carry out a change. ``still_acts``: whether this node knows it as the acting node.

    Raises UnavailableError (nothing was done) or RequestUnconfirmedError.
    """
    async with _session(target) as session:
        challenge = await _request_challenge(session, target, CHALLENGE_SECONDS)
        if not challenge.acts:
            raise UnavailableError(
                f"nothing was done: {target.node} is not the leader, though {change.front} takes it for the "
                "leader"
            )
        claims = Claims(
            request=digest_of(change.method, change.path, change.body),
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
                reply = await _reply(sending, target, still_acts)
            finally:
                sending.cancel()
            if not reply.is_other_secret:
                break
        return reply


async def _reply(sending: asyncio.Future[Reply], target: Target, still_acts: Callable[[], bool]) -> Reply:
    """Waits less long once another node acts: the connection to a host that is gone stays open and silent."""
    succeeded = 0.0
    while not sending.done() and succeeded < SUCCEEDED_SECONDS:
        await asyncio.wait({sending}, timeout=_CHECK_SECONDS)
        succeeded = 0.0 if still_acts() else succeeded + _CHECK_SECONDS
    if not sending.done():
        raise _unknown(target, "another node is the leader now")
    return await sending


async def _send(session: aiohttp.ClientSession, target: Target, change: Change, signed: str) -> Reply:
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
            body = await _read(response, _REPLY_BYTES_MAX)
            content_type = response.headers.get("Content-Type", "")
            return Reply(response.status, content_type, body, REFUSED_SECRET_HEADER in response.headers)
    except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
        raise _unreachable(target, error) from None
    except (aiohttp.ClientError, asyncio.TimeoutError, OSError) as error:
        raise _unknown(target, str(error) or f"none within {REPLY_SECONDS:g} s") from None


async def _request_challenge(session: aiohttp.ClientSession, target: Target, timeout: float) -> Challenge:
    import aiohttp

    url = f"{target.uri}{target.prefix}{CHALLENGE_PATH}"
    limit = aiohttp.ClientTimeout(total=timeout, sock_connect=min(timeout, CONNECT_SECONDS))
    try:
        async with session.get(_url(url), allow_redirects=False, timeout=limit) as response:
            body = await _read(response, _CHALLENGE_BYTES_MAX)
            status = response.status
    except (aiohttp.ClientError, asyncio.TimeoutError, OSError) as error:
        raise _unreachable(target, error) from None
    try:
        found: Any = json.loads(body) if status == 200 else None
        node, challenge = found["Node"], Challenge(bool(found["Acts"]), found["Challenge"])
    except (ValueError, TypeError, KeyError):
        raise UnavailableError(
            f"nothing was done: {url} is not a node of orchestray (HTTP status {status}); check "
            f"HTTPAdvertise and URLPrefix of {target.node}"
        ) from None
    if node != name_digest(target.node):
        raise UnavailableError(
            f"nothing was done: {target.uri} is not the leader {target.node}, but another one; check "
            "HTTPAdvertise there: it must lead to the node itself"
        )
    return challenge


async def _read(response: aiohttp.ClientResponse, bytes_max: int) -> bytes:
    """Raises aiohttp.ClientError if the body is longer."""
    import aiohttp

    parts, length = [], 0
    async for part in response.content.iter_chunked(65536):
        length += len(part)
        if length > bytes_max:
            raise aiohttp.ClientPayloadError(f"a reply of more than {bytes_max} bytes")
        parts.append(part)
    return b"".join(parts)


@contextlib.asynccontextmanager
async def _session(target: Target) -> AsyncIterator[aiohttp.ClientSession]:
    """A session for one change: no proxies of the environment, no cookies, no compression.

    Each request has its own connection: aiohttp repeats a GET by itself if a reused connection ends.
    """
    import aiohttp

    from services.host.http_connector import http_connector

    async with aiohttp.ClientSession(
        connector=http_connector("forwarding", force_close=True, ssl=target.tls or True),
        headers={"User-Agent": "orchestray", "Accept-Encoding": "identity"},
        cookie_jar=aiohttp.DummyCookieJar(),
    ) as session:
        yield session


def _url(text: str) -> Any:
    from yarl import URL

    return URL(text, encoded=True)  # what was signed is what is sent


def _unreachable(target: Target, error: BaseException) -> UnavailableError:
    return UnavailableError(
        f"nothing was done: the leader {target.node} cannot be reached at {target.uri} "
        f"({str(error) or 'no reply in time'})"
    )


def _unknown(target: Target, why: str) -> RequestUnconfirmedError:
    return RequestUnconfirmedError(
        f"no reply from {target.node} ({target.uri}), to which the change was forwarded ({why}): it may "
        "have been done. Check before you repeat it"
    )
