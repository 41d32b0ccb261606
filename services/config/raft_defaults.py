"""Derives the raft settings that a configuration written for orchestrator does not provide.

*This node's member name.* orchestrator resolves names, so ``RaftBind`` may be an IP address while
``RaftNodes`` has host names. In orchestray, a member's name is its entry in ``RaftNodes``. The entry is found
by host name, allowing more or fewer domain labels (``orc-0.ns`` and ``orc-0.ns.svc``), or else by address.
If ``RaftBind`` is a wildcard address, the local host name is used, so that all members can share one file.

*The secret.* orchestrator's members do not authenticate each other. Without ``RaftSecret`` or TLS, the secret
is derived from the topology account, which every member has and which already grants more than raft access.
Without a password there is no secret, and the node refuses to start.

Both are derived once, at node startup, and stored for all of its processes: names may not resolve later, and
after a password change the other members still use the old secret.
"""

from __future__ import annotations

import hashlib
import time
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from services.config.kinds import display_value
from services.config.raft_rules import lacks_credentials, own_raft_address, raft_members
from services.model.addresses import is_address
from services.model.keys import InstanceKey

if TYPE_CHECKING:
    from services.config.settings import Settings


_LOOKUP_SECONDS = 3.0  # total for all lookups
_ALL_ADDRESSES = ("0.0.0.0", "::")  # noqa: S104
_SALT = b"orchestray raft "


def raft_defaults(s: Settings) -> dict[str, str]:
    """Return derived values for ``RaftAdvertise`` and ``RaftSecret``, where they are needed."""
    if not s.RaftEnabled or not s.RaftBind:
        return {}
    defaults = {}
    me, members = own_raft_address(s), raft_members(s)
    if s.RaftNodes and not s.RaftAdvertise and _binds_all_interfaces(s):
        me = InstanceKey(_own_name(), me.port)
        if me in members:
            defaults["RaftAdvertise"] = str(me)
    if me not in members and (entry := _member_by_name(me, members) or _member_by_address(me, members)):
        defaults["RaftAdvertise"] = str(entry)
    elif me not in members and not s.RaftAdvertise and _binds_all_interfaces(s):
        defaults |= _member_on_this_host(me.port, members)
    if lacks_credentials(s) and s.MySQLTopologyPassword:
        defaults["RaftSecret"] = _derive_secret(s.MySQLTopologyUser, s.MySQLTopologyPassword.reveal())
    return defaults


def raft_default_warnings(s: Settings, found: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield a (key, message) warning for each derived raft value."""
    if "RaftAdvertise" in found and not _binds_all_interfaces(s):
        entry = display_value(found["RaftAdvertise"])
        problem = f"refers to the same host as {entry} in RaftNodes; set RaftAdvertise to that entry"
        yield ("RaftAdvertise" if s.RaftAdvertise != found["RaftAdvertise"] else "RaftBind"), problem
    if "RaftSecret" in found:
        fix = 'set the same secret on all members (as "${VARIABLE}", or in a file only the service can read)'
        problem = (
            "is empty, so the secret is derived from MySQLTopologyUser and MySQLTopologyPassword, which "
            f"must be the same on all members; {fix}"
        )
        yield "RaftSecret", problem


def _derive_secret(user: str, password: str) -> str:
    """Derive the secret with a slow hash, because a recorded handshake allows guessing the password."""
    salt = _SALT + user.encode()
    return hashlib.scrypt(password.encode(), salt=salt, n=2**14, r=8, p=1, dklen=32).hex()


def _binds_all_interfaces(s: Settings) -> bool:
    return InstanceKey.parse(s.RaftBind, s.DefaultRaftPort).hostname in _ALL_ADDRESSES


def _own_name() -> str:
    import socket  # imported late, as in _resolve_hosts

    return socket.gethostname()


def _member_by_name(me: InstanceKey, members: tuple[InstanceKey, ...]) -> InstanceKey | None:
    """Return the member whose host name is this node's with more or fewer domain labels, if it is unique.
    An unqualified name identifies a host, so two members must not share it."""
    ours = me.hostname.lower().rstrip(".").split(".")
    if is_address(me.hostname):
        return None
    same = [
        key
        for key in members
        if key.port == me.port
        and not is_address(key.hostname)
        and all(label == other for label, other in zip(ours, key.hostname.lower().split("."), strict=False))
    ]
    return same[0] if len(same) == 1 else None


def _member_by_address(me: InstanceKey, members: tuple[InstanceKey, ...]) -> InstanceKey | None:
    """Return the member that shares an IP address with this node, if it is unique and resolves in time."""
    hosts = {key.hostname for key in (me, *members)}
    addresses = _resolve_hosts(hosts)
    same = [
        key
        for key in members
        if key.port == me.port and addresses.get(key.hostname, set()) & addresses.get(me.hostname, set())
    ]
    return same[0] if len(same) == 1 else None


def _member_on_this_host(port: int, members: tuple[InstanceKey, ...]) -> dict[str, str]:
    """Find the member by this host's addresses, as its name in the DNS can differ from the host's own."""
    from services.host.lookups import is_own_host

    addresses = _resolve_hosts({key.hostname for key in members})
    own = [
        key for key in members if key.port == port and any(map(is_own_host, addresses.get(key.hostname, ())))
    ]
    return {"RaftAdvertise": str(own[0])} if len(own) == 1 else {}


def _resolve_hosts(hosts: set[str]) -> dict[str, set[str]]:
    """Resolve each host name to its addresses. A lookup that hangs is abandoned at the deadline."""
    from threading import Thread

    from services.host.lookups import addresses_of  # at the top, it would slow down the command line client

    addresses: dict[str, set[str]] = {}

    def look_up(host: str) -> None:
        addresses[host] = set(addresses_of(host))

    threads = [Thread(target=look_up, args=(host,), daemon=True) for host in hosts]
    deadline = time.monotonic() + _LOOKUP_SECONDS
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0.0, deadline - time.monotonic()))
    return dict(addresses)
