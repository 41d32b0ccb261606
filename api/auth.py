"""Authenticates callers and decides whether they may make changes.

As in orchestrator, change routes accept ``GET``, which any web page can make a browser send. Four rules
therefore protect changes, in addition to orchestrator's authentication methods:

1. Without authentication, only local callers may make changes. A caller behind a proxy counts as remote.
2. Without authentication, the ``Host`` header must be the loopback address or the listen address, because
   another web site's host name can resolve to 127.0.0.1.
3. A browser must indicate that the request came from orchestray's own pages or was typed in by the user.
4. A ``POST`` must have the ``X-Orchestray`` header, which other sites cannot send.
"""

from __future__ import annotations

import base64
import grp
import hmac
import pwd
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from os import getgrouplist
from urllib.parse import urlsplit

from starlette.datastructures import Headers
from starlette.requests import cookie_parser
from starlette.responses import PlainTextResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from api.access_tokens import COOKIE, is_revoked, parse_cookie_token
from api.failed_logins import FailedLogins
from services.config import Settings
from services.host.lookups import Lookups
from services.host.timeouts import wait_for
from services.leadership.forwarding.secrets import accepted_secrets
from services.model.addresses import is_address, is_allowed, is_loopback
from services.model.request_errors import NodeError
from services.node.interface import Node
from services.store.errors import StoreError

_ENABLE_AUTH_HINT = (
    'set AuthenticationMethod to "basic", with HTTPAuthUser and HTTPAuthPassword, to allow remote changes; '
    "callers on 127.0.0.1 are allowed"
)
PAGE_HEADER = "x-orchestray"
"""The header required in every POST. Other sites need CORS approval to send it, which is never given."""
_GROUP_LOOKUPS = Lookups("groups", threads=8)
_GROUP_LOOKUP_SECONDS = 2.0
_READONLY_USER = "readonly"


@dataclass(frozen=True, slots=True)
class Caller:
    """The sender of a request. ``user`` is empty if the authentication method has no user names."""

    user: str = ""
    may_change: bool = True
    front: str = ""
    """The orchestray node that authenticated the caller and forwarded the request, if any."""
    front_host: str = ""
    peer: str = ""
    """The caller's address, as reported by the forwarding node or by a trusted proxy."""
    refusal: str = ""
    """Why the caller's token was refused, if it sent one."""


async def authenticate(node: Node, headers: Mapping[str, str], peer: str | None = None) -> Caller | None:
    """Identify the caller, or return None if the request must get a 401. ``peer`` is the remote address."""
    settings = node.settings
    method = settings.AuthenticationMethod
    if method == "token":
        return await _authenticate_by_token(node, headers)
    if method == "basic":
        user = _basic_user(settings, headers)
        return None if user is None else Caller(user)
    if method == "multi":
        user = _basic_user(settings, headers)
        if user:
            return Caller(user)
        return Caller(_READONLY_USER, may_change=False) if _is_readonly_login(settings, headers) else None
    if method == "proxy":
        return await _authenticate_by_proxy(settings, headers, peer)
    # A reload can set an unsupported method. In that case, allow no changes.
    return Caller(may_change=method == "")


def why_change_denied(
    settings: Settings,
    caller: Caller,
    headers: Mapping[str, str],
    peer: str | None,
    node_names: Sequence[str],
    *,
    is_post: bool = False,
) -> str:
    """Return the reason why this request may not make changes, or "" if it may.

    ``peer`` is the connection's remote address, or None for a Unix socket. ``node_names`` are this node's
    host names and addresses.
    """
    if settings.ReadOnly:
        return "Unauthorized: ReadOnly is configured"
    if not caller.may_change:
        return "Unauthorized"
    if caller.front:  # the forwarding node has done the remaining checks
        return ""
    if not settings.has_authentication:
        if not _is_local(peer, headers):
            return f"Unauthorized: no authentication is configured; {_ENABLE_AUTH_HINT}"
        host = _parse_host_header(headers.get("host", ""))
        if peer is not None and host and not _is_own_host(host, node_names):
            return (
                f"Unauthorized: no authentication is configured, and the Host header {host!r} matches "
                f"neither this host nor ListenAddress; connect to 127.0.0.1, or {_ENABLE_AUTH_HINT}"
            )
    return _check_cross_site(headers, is_post=is_post)


def why_read_only(settings: Settings, caller: Caller) -> str:
    """Explain a plain "Unauthorized" error and its fix. The error itself stays plain for scripts to match."""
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


# basic, multi


def _basic_user(settings: Settings, headers: Mapping[str, str]) -> str | None:
    """Return the configured user name if the credentials match, else None. Compares in constant time."""
    user, password = _basic_credentials(headers)
    user_matches = hmac.compare_digest(_utf8(user), _utf8(settings.HTTPAuthUser))
    password_matches = hmac.compare_digest(_utf8(password), _utf8(settings.HTTPAuthPassword.reveal()))
    has_header = "authorization" in headers
    return settings.HTTPAuthUser if has_header and user_matches and password_matches else None


def _basic_credentials(headers: Mapping[str, str]) -> tuple[str, str]:
    """Return the user and password, which are both empty if the header is missing or malformed."""
    scheme, _, encoded = headers.get("authorization", "").partition(" ")
    if scheme.lower() != "basic":
        return "", ""
    try:
        decoded = base64.b64decode(encoded.strip(), validate=True).decode("utf-8", "surrogateescape")
    except ValueError:
        return "", ""
    user, colon, password = decoded.partition(":")
    return (user, password) if colon else ("", "")


def _utf8(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")


def _is_readonly_login(settings: Settings, headers: Mapping[str, str]) -> bool:
    """Check the read-only user's login. As in orchestrator, any password works unless one is configured."""
    user, password = _basic_credentials(headers)
    secret = settings.HTTPReadOnlyPassword.reveal()
    return user == _READONLY_USER and (not secret or hmac.compare_digest(_utf8(password), _utf8(secret)))


# token


async def _authenticate_by_token(node: Node, headers: Mapping[str, str]) -> Caller:
    """Identify the caller by the login cookie. Without a valid cookie, the caller has read-only access."""
    cookie = cookie_parser(headers.get("cookie", "")).get(COOKIE)
    if not cookie:
        return Caller(may_change=False)
    try:
        keys = accepted_secrets(await node.forwarding_secret(), node.settings)
        token = next(filter(None, (parse_cookie_token(key, cookie) for key in keys)), None)
        if token is None:
            return Caller(may_change=False, refusal="the token was not issued by this installation")
        if time.time() - token.made_at > 60 * node.settings.AccessTokenExpiryMinutes:
            return Caller(may_change=False, refusal=f"the token of {token.owner} has expired")
        if await is_revoked(node.store, token):
            return Caller(may_change=False, refusal=f"the token of {token.owner} was revoked")
    except NodeError, StoreError:
        return Caller(may_change=False)
    return Caller(token.owner)


# proxy


async def _authenticate_by_proxy(settings: Settings, headers: Mapping[str, str], peer: str | None) -> Caller:
    if not _is_trusted_proxy(settings, peer):
        return Caller(may_change=False)
    user = headers.get(settings.AuthUserHeader, "")
    client_address = _forwarded_for(headers) if settings.AuthProxies else ""
    return Caller(user, may_change=await _is_power_user(settings, user), peer=client_address)


def _forwarded_for(headers: Mapping[str, str]) -> str:
    """Return the last X-Forwarded-For address, which the proxy added. Earlier entries can be forged."""
    entries = ",".join(value for name, value in headers.items() if name == "x-forwarded-for")
    last = entries.rpartition(",")[2].strip()
    return last if is_address(last) else ""


def _is_trusted_proxy(settings: Settings, peer: str | None) -> bool:
    """Return whether the peer is trusted to report the caller's identity."""
    return peer is None or is_allowed(peer, settings.AuthProxies)


async def _is_power_user(settings: Settings, user: str) -> bool:
    if "*" in settings.PowerAuthUsers or user in settings.PowerAuthUsers:
        return True
    if not user or not settings.PowerAuthGroups:
        return False
    try:
        # The name service may query a directory over the network.
        groups = await wait_for(_GROUP_LOOKUPS.run(_unix_groups, user), _GROUP_LOOKUP_SECONDS)
    except TimeoutError, OSError:
        return False
    return not groups.isdisjoint(settings.PowerAuthGroups)


def _unix_groups(user: str) -> frozenset[str]:
    try:
        group_ids = getgrouplist(user, pwd.getpwnam(user).pw_gid)
    except KeyError, OSError, ValueError:
        return frozenset()
    names = set()
    for group_id in group_ids:
        with suppress(KeyError):
            names.add(grp.getgrgid(group_id).gr_name)
    return frozenset(names)


# request origin


def _is_own_host(host: str, node_names: Sequence[str]) -> bool:
    """Return whether a host name refers to this host. Browsers resolve ``*.localhost`` to loopback."""
    return is_loopback(host) or host.endswith(".localhost") or host in node_names


def _is_local(peer: str | None, headers: Mapping[str, str]) -> bool:
    """Return whether the request comes from this host and did not pass through a proxy."""
    if any(name in headers for name in ("forwarded", "x-forwarded-for", "x-real-ip")):
        return False
    return peer is None or is_loopback(peer)


def _check_cross_site(headers: Mapping[str, str], *, is_post: bool) -> str:
    """Return an error message if the request could be a cross-site request forgery, or "" otherwise."""
    if is_post and PAGE_HEADER not in headers:
        return _cross_site_message("a POST without the header X-Orchestray")
    site = headers.get("sec-fetch-site")
    if site is not None:
        return "" if site in ("same-origin", "none") else _cross_site_message(f"Sec-Fetch-Site: {site}")
    own_hosts = {headers[name].lower() for name in ("host", "x-forwarded-host") if name in headers}
    for name in ("origin", "referer"):
        if name in headers:
            origin = _url_authority(headers[name])
            return "" if origin in own_hosts else _cross_site_message(f"{name.title()}: {origin or 'null'}")
    if headers.get("user-agent", "").startswith("Mozilla/"):
        # Over plain HTTP, browsers omit Sec-Fetch-Site, and a page can suppress the referrer.
        return _cross_site_message("a browser request without Origin and Referer")
    return ""


def _cross_site_message(evidence: str) -> str:
    return (
        f"Unauthorized: this request may come from another web site ({evidence}); "
        "use orchestray's web UI or the command line"
    )


def _url_authority(url: str) -> str:
    try:
        return urlsplit(url).netloc.rpartition("@")[2].lower()
    except ValueError:
        return ""


def _parse_host_header(header: str) -> str:
    """Extract the host name from a Host header, without the port or IPv6 brackets."""
    header = header.strip().lower()
    if header.startswith("["):
        return header[1:].partition("]")[0]
    return header.partition(":")[0]


@dataclass(slots=True)
class AuthenticationMiddleware:
    """Responds with 401 if authentication fails, and otherwise stores ``caller`` in the request state.

    Anyone may read the ``public`` paths, because load balancers, kubelets and scrapers have no password. The
    ``metrics`` paths reveal cluster and server names, so they are public only with
    ``PrometheusWithoutPassword``.
    """

    app: ASGIApp
    node: Node
    public: Collection[str]
    metrics: Collection[str]
    failures: FailedLogins

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http" or "caller" in scope.get("state", {}):
            await self.app(scope, receive, send)
            return
        caller = await self._identify(scope)
        if caller is None:
            rejected = PlainTextResponse(
                "Not Authorized",
                status_code=401,
                headers={"WWW-Authenticate": 'Basic realm="Authorization Required"'},
            )
            await rejected(scope, receive, send)
            return
        scope.setdefault("state", {})["caller"] = caller
        await self.app(scope, receive, send)

    async def _identify(self, scope: Scope) -> Caller | None:
        path, client = scope["path"], scope.get("client")
        if path in self.public or (path in self.metrics and self.node.settings.PrometheusWithoutPassword):
            return Caller(may_change=False)
        headers, peer = Headers(scope=scope), client[0] if client else None
        caller = await authenticate(self.node, headers, peer)
        if caller is None and "authorization" in headers:  # a browser first asks without a password
            self.failures.note(peer, "wrong user or password")
        elif caller is not None and caller.refusal:
            self.failures.note(peer, caller.refusal)
        return caller
