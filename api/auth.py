"""Identifies callers, and decides whether they may read and make changes."""

from __future__ import annotations

import base64
import hmac
import time
from collections.abc import Mapping
from dataclasses import dataclass

from starlette.requests import cookie_parser

from api.access_tokens import COOKIE, is_revoked, parse_cookie_token
from api.cross_site import why_cross_site
from api.local_callers import Origin, groups_of, why_foreign_host, why_stranger
from services.config import Settings
from services.leadership.forwarding.secrets import accepted_secrets
from services.model.addresses import is_address, is_allowed, is_loopback
from services.model.request_errors import NodeError
from services.node.interface import Node
from services.store.errors import StoreError

_SET_BASIC = 'set "AuthenticationMethod": "basic", with HTTPAuthUser and HTTPAuthPassword'
_LOG_IN = "open a link from `orchestray access-token`"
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
    denial: str = ""
    """Why the caller gets only the checks of the node's health, and what would admit it."""


def _denied(why: str, *, user: str = "", refusal: str = "") -> Caller:
    return Caller(user, may_change=False, refusal=refusal, denial=why)


async def authenticate(node: Node, origin: Origin) -> Caller | None:
    """Identify the caller, or return None if the request must get a 401."""
    settings, headers = node.settings, origin.headers
    match settings.AuthenticationMethod:
        case "token":
            return await _authenticate_by_token(node, headers)
        case "proxy":
            return await _authenticate_by_proxy(settings, origin)
        case "multi":
            user = _basic_user(settings, headers)
            return Caller(user) if user else _authenticate_reader(settings, headers)
        case "basic" if _basic_user(settings, headers) is None:
            return None
        case "oauth":  # only a reload can set it
            return _denied('"oauth" is not supported; use "proxy", behind a proxy that logs users in')
    return (
        Caller(settings.HTTPAuthUser) if settings.has_authentication else await _without_login(node, origin)
    )


async def _without_login(node: Node, origin: Origin) -> Caller:
    if not node.settings.is_for_own_users or not (why := await why_stranger(node, origin)):
        return Caller()
    return _denied(
        "no authentication is configured, so only root, the service's user and its group are admitted, on "
        f'the node\'s own host, and {why}. To admit others, {_SET_BASIC}; or "AuthenticationMethod": "none", '
        "which lets everyone read"
    )


def why_change_denied(node: Node, caller: Caller, origin: Origin, *, is_post: bool = False) -> str:
    """Return the reason why this request may not make changes, or "" if it may."""
    settings = node.settings
    if settings.ReadOnly:
        return "Unauthorized: ReadOnly is configured"
    if not caller.may_change:
        return "Unauthorized"
    if caller.front:  # the forwarding node has done the remaining checks
        return ""
    if not (settings.has_authentication or settings.is_for_own_users):
        if not origin.is_loopback:
            return (
                f"Unauthorized: no authentication is configured; {_SET_BASIC}, to allow remote changes; "
                "callers on 127.0.0.1 are allowed"
            )
        if why := why_foreign_host(node, origin):
            return f"Unauthorized: no authentication is configured, and {why}, or {_SET_BASIC}"
    return why_cross_site(origin.headers, is_post=is_post)


def why_read_only(settings: Settings, caller: Caller) -> str:
    """Explain a plain "Unauthorized" error and its fix. The error itself stays plain for scripts to match."""
    if settings.AuthenticationMethod == "token":
        return f"you are not logged in: {_LOG_IN}"
    if settings.AuthenticationMethod != "proxy":
        return f"{caller.user or 'this user'} has read-only access: log in as HTTPAuthUser"
    if caller.user:
        return f"{caller.user} has read-only access: add the user to PowerAuthUsers or PowerAuthGroups"
    return _lacks_user(settings)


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


def _authenticate_reader(settings: Settings, headers: Mapping[str, str]) -> Caller | None:
    """Without a configured password any works, as the probes of Percona's operator expect."""
    user, password = _basic_credentials(headers)
    if user != _READONLY_USER:
        return None
    if not (secret := settings.HTTPReadOnlyPassword.reveal()):
        why = f"{user} has no password, and gets only the health checks: set HTTPReadOnlyPassword"
        return _denied(why, user=user)
    return Caller(user, may_change=False) if hmac.compare_digest(_utf8(password), _utf8(secret)) else None


# token


async def _authenticate_by_token(node: Node, headers: Mapping[str, str]) -> Caller:
    cookie = cookie_parser(headers.get("cookie", "")).get(COOKIE)
    if not cookie:
        return _denied(f"you are not logged in: {_LOG_IN}")
    try:
        keys = accepted_secrets(await node.forwarding_secret(), node.settings)
        token = next(filter(None, (parse_cookie_token(key, cookie) for key in keys)), None)
        if token is None:
            refusal = "the token was not issued by this installation"
        elif time.time() - token.made_at > 60 * node.settings.AccessTokenExpiryMinutes:
            refusal = f"the token of {token.owner} has expired"
        elif await is_revoked(node.store, token):
            refusal = f"the token of {token.owner} was revoked"
        else:
            return Caller(token.owner)
    except NodeError, StoreError:
        return _denied("the token cannot be checked while the store is unavailable: try again")
    return _denied(f"{refusal}: {_LOG_IN}", refusal=refusal)


# proxy


async def _authenticate_by_proxy(settings: Settings, origin: Origin) -> Caller:
    user = origin.headers.get(settings.AuthUserHeader, "")
    if not (user and _is_trusted_proxy(settings, origin.peer)):
        return _denied(_lacks_user(settings))
    client_address = _forwarded_for(origin.headers) if settings.AuthProxies else ""
    return Caller(user, may_change=await _is_power_user(settings, user), peer=client_address)


def _lacks_user(settings: Settings) -> str:
    return (
        f"the request has no {settings.AuthUserHeader} header from a trusted proxy: go through the proxy, "
        "or send the header (-e) from an address in AuthProxies, which by default is only loopback"
    )


def _forwarded_for(headers: Mapping[str, str]) -> str:
    """Return the last X-Forwarded-For address, which the proxy added. Earlier entries can be forged."""
    entries = ",".join(value for name, value in headers.items() if name == "x-forwarded-for")
    last = entries.rpartition(",")[2].strip()
    return last if is_address(last) else ""


def _is_trusted_proxy(settings: Settings, peer: str | None) -> bool:
    """Return whether the peer is trusted to report the caller's identity."""
    if peer is None:
        return True
    return is_allowed(peer, settings.AuthProxies) if settings.AuthProxies else is_loopback(peer)


async def _is_power_user(settings: Settings, user: str) -> bool:
    if "*" in settings.PowerAuthUsers or user in settings.PowerAuthUsers:
        return True
    return bool(settings.PowerAuthGroups) and not set(settings.PowerAuthGroups).isdisjoint(
        filter(None, (await groups_of(user)).values())
    )
