"""Decides whether a request comes from the node's own host, and from one of its trusted users."""

from __future__ import annotations

import grp
import os
import pwd
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from urllib.parse import urlsplit

from starlette.datastructures import Headers
from starlette.types import Scope

from services.host.lookups import Lookups
from services.host.socket_owner import PEER_USER
from services.host.timeouts import wait_for
from services.model.addresses import is_address, is_loopback
from services.node.interface import Node

_GROUP_LOOKUPS = Lookups("groups", threads=8)
_GROUP_LOOKUP_SECONDS = 2.0
_PROXY_HEADERS = ("forwarded", "x-forwarded-for", "x-real-ip")


@dataclass(frozen=True, slots=True)
class Origin:
    headers: Mapping[str, str]
    peer: str | None
    """The connection's remote address, or None for a Unix socket."""
    user_id: int | None = None

    @classmethod
    def of(cls, scope: Scope) -> Origin:
        client = scope.get("client")
        return cls(Headers(scope=scope), client[0] if client else None, scope.get("state", {}).get(PEER_USER))

    @property
    def is_proxied(self) -> bool:
        return any(name in self.headers for name in _PROXY_HEADERS)

    @property
    def is_loopback(self) -> bool:
        return not self.is_proxied and (self.peer is None or is_loopback(self.peer))


async def why_stranger(node: Node, origin: Origin) -> str:
    """Return "" for root, the service's user and its group on this host, or else the reason."""
    if origin.is_proxied:
        return "this request came through a proxy"
    if origin.user_id is None:
        return f"{origin.peer} is not known as a process of this host"
    if origin.user_id not in (0, os.geteuid()) and os.getegid() not in await groups_of(origin.user_id):
        group = (await groups_of(os.geteuid())).get(os.getegid(), os.getegid())
        # Root's group would give away more than the API.
        fix = f"; `usermod -aG {group} USER` adds it" if os.getegid() else ""
        return f"the user {origin.user_id} is not in the group {group}{fix}"
    return why_foreign_host(node, origin)


def why_foreign_host(node: Node, origin: Origin) -> str:
    """Check the ``Host`` header, because another web site can make its name resolve to this host."""
    host = _host_in(origin.headers.get("host", ""))
    if origin.peer is None or not host or is_address(host) or f".{host}".endswith(".localhost"):
        return ""
    settings = node.settings
    names = settings.listen_endpoint[0], node.status().hostname, urlsplit(settings.HTTPAdvertise).hostname
    if host in (name.lower() for name in names if name):
        return ""
    return f"the Host header {host!r} matches neither this host nor ListenAddress; connect to 127.0.0.1"


async def groups_of(user: int | str) -> Mapping[int, str]:
    """Return a user's groups by id, or none if the name service fails. It may query a remote directory."""
    try:
        return await wait_for(_GROUP_LOOKUPS.run(_unix_groups, user), _GROUP_LOOKUP_SECONDS)
    except TimeoutError, KeyError, OSError, ValueError:
        return {}


def _unix_groups(user: int | str) -> dict[int, str]:
    account = pwd.getpwuid(user) if isinstance(user, int) else pwd.getpwnam(user)
    groups = dict.fromkeys(os.getgrouplist(account.pw_name, account.pw_gid), "")
    for group_id in groups:
        with suppress(KeyError):
            groups[group_id] = grp.getgrgid(group_id).gr_name
    return groups


def _host_in(header: str) -> str:
    """Return the host of a Host header, without the port or IPv6 brackets."""
    header = header.strip().lower()
    if header.startswith("["):
        return header[1:].partition("]")[0]
    return header.partition(":")[0]
