"""Authentication of callers, and whether they may change anything.

Every changing route accepts ``GET``, as orchestrator's do, which a browser sends for any web page. So beside
orchestrator's methods of authentication, four rules protect changes:

1. Without authentication, only callers on this host may change anything. A caller behind a proxy counts as
   one on another host.
2. Without authentication, the ``Host`` header must name the loopback address or the listen address: the name
   of a foreign web site can resolve to 127.0.0.1.
3. A browser must state that the request comes from orchestray's own pages or was typed by its user.
4. A ``POST`` must have the header ``X-Orchestray``, which other sites cannot send.
"""

from __future__ import annotations

import asyncio
import base64
import binascii
import grp
import hmac
import ipaddress
import pwd
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from os import getgrouplist
from urllib.parse import urlsplit

from starlette.datastructures import Headers
from starlette.requests import cookie_parser
from starlette.responses import PlainTextResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from api.access_tokens import COOKIE, token_in
from services.config import Settings
from services.host.lookups import Lookups
from services.host.timeouts import wait_for
from services.leadership.forwarding.secrets import accepted_secrets
from services.model.addresses import is_address, is_loopback
from services.model.request_errors import NodeError
from services.node.interface import Node

__all__ = [
    "AuthenticationMiddleware",
    "Caller",
    "authenticate",
    "why_not_change",
    "why_read_only",
]

_PERMITTING_KEYS = (
    'set AuthenticationMethod to "basic", with HTTPAuthUser and HTTPAuthPassword, to allow it to others; '
    "callers on 127.0.0.1 are allowed"
)
PAGE_HEADER = "x-orchestray"
"""Must be in each POST. Browsers let another site send it only if we agree, which we never do."""
_GROUP_LOOKUPS = Lookups("groups", threads=8)
_GROUP_LOOKUP_SECONDS = 2.0
_READONLY_USER = "readonly"


@dataclass(frozen=True, slots=True)
class Caller:
    """The sender of a request. ``user`` is empty if the method of authentication has no users."""

    user: str = ""
    may_change: bool = True
    front: str = ""
    """The node of this setup that authenticated the caller and forwarded the request."""
    front_host: str = ""
    peer: str = ""
    """The caller's address, as that node saw it, or a proxy that is believed."""


async def authenticate(node: Node, headers: Mapping[str, str], peer: str | None = None) -> Caller | None:
    """The caller; None if the method rejects the request (401). ``peer``: as in `why_not_change`."""
    settings = node.settings
    method = settings.AuthenticationMethod
    if method == "token":
        return await _token_holder(node, headers)
    if method == "basic":
        user = _basic_user(settings, headers)
        return None if user is None else Caller(user)
    if method == "multi":
        user = _basic_user(settings, headers)
        if user:
            return Caller(user)
        return Caller(_READONLY_USER, may_change=False) if _is_readonly(settings, headers) else None
    if method == "proxy":
        return await _proxied(settings, headers, peer)
    # After a reload the method may be one that is not supported: it permits no changes.
    return Caller(may_change=method == "")


def why_not_change(
    settings: Settings,
    caller: Caller,
    headers: Mapping[str, str],
    peer: str | None,
    node_names: Sequence[str],
    *,
    is_post: bool = False,
) -> str:
    """Why this caller may not change anything with this request; empty if it may.

    ``peer`` is the address of the other end of the connection; None for a unix socket. ``node_names``
    are the host names and addresses of this node.
    """
    if settings.ReadOnly:
        return "Unauthorized: ReadOnly is configured"
    if not caller.may_change:
        return "Unauthorized"
    if caller.front:  # it has checked the rest
        return ""
    if _is_open(settings):
        if not _is_local(peer, headers):
            return f"Unauthorized: no authentication is configured; {_PERMITTING_KEYS}"
        host = _host_of(headers.get("host", ""))
        if peer is not None and host and not _names_this_host(host, node_names):
            return (
                f"Unauthorized: no authentication is configured, and the Host header {host!r} names "
                f"neither this host nor ListenAddress; call 127.0.0.1, or {_PERMITTING_KEYS}"
            )
    return _why_foreign(headers, is_post=is_post)


def why_read_only(settings: Settings, caller: Caller) -> str:
    """The cause and the fix of a bare "Unauthorized", which stays bare because scripts compare it."""
    if settings.AuthenticationMethod == "token":
        return "you are not logged in: open a link from `orchestray access-token`"
    if settings.AuthenticationMethod != "proxy":
        return f"{caller.user or 'this user'} has read-only access: log in as HTTPAuthUser"
    if caller.user:
        return f"{caller.user} has read-only access: add the user to PowerAuthUsers or PowerAuthGroups"
    return (
        f"the request has no {settings.AuthUserHeader} header from a trusted proxy: go through the proxy, "
        "or send the header (-e) from an address in AuthProxies"
    )


def _is_open(settings: Settings) -> bool:
    """Whether requests need no credentials."""
    method = settings.AuthenticationMethod
    return method == "" or (method == "basic" and not (settings.HTTPAuthUser or settings.HTTPAuthPassword))


# basic, multi


def _basic_user(settings: Settings, headers: Mapping[str, str]) -> str | None:
    """The configured user if the request proves to be it. Takes the same time whatever is wrong."""
    user, password = _basic_credentials(headers) or ("", "")
    user_fits = hmac.compare_digest(_octets(user), _octets(settings.HTTPAuthUser))
    password_fits = hmac.compare_digest(_octets(password), _octets(settings.HTTPAuthPassword.reveal()))
    given = "authorization" in headers
    return settings.HTTPAuthUser if given and user_fits and password_fits else None


def _basic_credentials(headers: Mapping[str, str]) -> tuple[str, str] | None:
    scheme, _, encoded = headers.get("authorization", "").partition(" ")
    if scheme.lower() != "basic":
        return None
    try:
        decoded = base64.b64decode(encoded.strip(), validate=True).decode("utf-8", "surrogateescape")
    except (binascii.Error, ValueError):
        return None
    user, colon, password = decoded.partition(":")
    return (user, password) if colon else None


def _octets(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")


def _is_readonly(settings: Settings, headers: Mapping[str, str]) -> bool:
    """As in orchestrator any password will do, unless one is configured."""
    user, password = _basic_credentials(headers) or ("", "")
    wanted = settings.HTTPReadOnlyPassword.reveal()
    return user == _READONLY_USER and (not wanted or hmac.compare_digest(_octets(password), _octets(wanted)))


# token


async def _token_holder(node: Node, headers: Mapping[str, str]) -> Caller:
    """Without a good cookie a caller may read."""
    cookie = cookie_parser(headers.get("cookie", "")).get(COOKIE)
    try:
        keys = accepted_secrets(await node.forwarding_secret(), node.settings) if cookie else ()
        token = next(filter(None, (token_in(key, cookie or "") for key in keys)), None)
    except NodeError:
        token = None
    if token is None or time.time() - token.made_at > 60 * node.settings.AccessTokenExpiryMinutes:
        return Caller(may_change=False)
    return Caller(token.owner)


# proxy


async def _proxied(settings: Settings, headers: Mapping[str, str], peer: str | None) -> Caller:
    if not _is_proxy(settings, peer):
        return Caller(may_change=False)
    user = headers.get(settings.AuthUserHeader, "")
    behind = _forwarded_for(headers) if settings.AuthProxies else ""
    return Caller(user, may_change=await _has_power(settings, user), peer=behind)


def _forwarded_for(headers: Mapping[str, str]) -> str:
    """The last entry is the proxy's own; the caller may have written those before."""
    entries = ",".join(value for name, value in headers.items() if name == "x-forwarded-for")
    last = entries.rpartition(",")[2].strip()
    return last if is_address(last) else ""


def _is_proxy(settings: Settings, peer: str | None) -> bool:
    """Whether what the peer says of its caller is believed."""
    if not settings.AuthProxies or peer is None:
        return True
    address = ipaddress.ip_address(peer)
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return any((mapped or address) in ipaddress.ip_network(one, strict=False) for one in settings.AuthProxies)


async def _has_power(settings: Settings, user: str) -> bool:
    if "*" in settings.PowerAuthUsers or user in settings.PowerAuthUsers:
        return True
    if not user or not settings.PowerAuthGroups:
        return False
    try:
        # The name service may query a directory over the network.
        groups = await wait_for(_GROUP_LOOKUPS.run(_unix_groups, user), _GROUP_LOOKUP_SECONDS)
    except (asyncio.TimeoutError, OSError):
        return False
    return not groups.isdisjoint(settings.PowerAuthGroups)


def _unix_groups(user: str) -> frozenset[str]:
    try:
        group_ids = getgrouplist(user, pwd.getpwnam(user).pw_gid)
    except (KeyError, OSError, ValueError):
        return frozenset()
    names = set()
    for group_id in group_ids:
        try:
            names.add(grp.getgrgid(group_id).gr_name)
        except KeyError:
            continue
    return frozenset(names)


# the origin of a request


def _names_this_host(host: str, node_names: Sequence[str]) -> bool:
    """Browsers resolve each name below ``localhost`` to the loopback address."""
    return is_loopback(host) or host.endswith(".localhost") or host in node_names


def _is_local(peer: str | None, headers: Mapping[str, str]) -> bool:
    """Whether the caller itself is on this host, not only a proxy."""
    if any(name in headers for name in ("forwarded", "x-forwarded-for", "x-real-ip")):
        return False
    return peer is None or is_loopback(peer)


def _why_foreign(headers: Mapping[str, str], *, is_post: bool) -> str:
    """Why another web site may have caused this request; empty if none can have."""
    if is_post and PAGE_HEADER not in headers:
        return _foreign("a POST without the header X-Orchestray")
    site = headers.get("sec-fetch-site")
    if site is not None:
        return "" if site in ("same-origin", "none") else _foreign(f"Sec-Fetch-Site: {site}")
    own = {headers[name].lower() for name in ("host", "x-forwarded-host") if name in headers}
    for name in ("origin", "referer"):
        if name in headers:
            their = _authority(headers[name])
            return "" if their in own else _foreign(f"{name.title()}: {their or 'null'}")
    if headers.get("user-agent", "").startswith("Mozilla/"):
        # Over plain http browsers send no Sec-Fetch-Site, and a page can suppress the referrer.
        return _foreign("a browser's request without Origin and Referer")
    return ""


def _foreign(what: str) -> str:
    return (
        f"Unauthorized: this request may come from another web site ({what}); "
        "use the pages of orchestray itself, or the command line"
    )


def _authority(url: str) -> str:
    try:
        return urlsplit(url).netloc.rpartition("@")[2].lower()
    except ValueError:
        return ""


def _host_of(header: str) -> str:
    """The host of a Host header, without port and brackets."""
    header = header.strip().lower()
    if header.startswith("["):
        return header[1:].partition("]")[0]
    return header.partition(":")[0]


class AuthenticationMiddleware:
    """Replies 401 to requests that the method rejects, and sets ``caller`` in the ``state`` of the others."""

    def __init__(self, app: ASGIApp, node: Node) -> None:
        self._app = app
        self._node = node

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http" or "caller" in scope.get("state", {}):
            await self._app(scope, receive, send)
            return
        client = scope.get("client")
        caller = await authenticate(self._node, Headers(scope=scope), client[0] if client else None)
        if caller is None:
            rejected = PlainTextResponse(
                "Not Authorized",
                status_code=401,
                headers={"WWW-Authenticate": 'Basic realm="Authorization Required"'},
            )
            await rejected(scope, receive, send)
            return
        scope.setdefault("state", {})["caller"] = caller
        await self._app(scope, receive, send)
