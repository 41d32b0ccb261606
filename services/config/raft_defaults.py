"""Determines what a raft configuration of orchestrator leaves open.

*Which member this node is.* orchestrator resolves names, so ``RaftBind`` may be a number where ``RaftNodes``
has names. Here a member's name is its entry in ``RaftNodes``: the one that is the same name with more or
fewer domains (``orc-0.ns`` and ``orc-0.ns.svc``), else the one with the same address. Where ``RaftBind`` is
``0.0.0.0``, the host's own name counts, so that all members can have one file.

*A secret.* orchestrator's members do not authenticate each other. Without ``RaftSecret`` and TLS the secret
is derived from the account on the topology servers, which every member has and which allows more than raft.

Both are determined once, when the node starts, and stored for all of its processes: names may not resolve
later, and after a password change the other members still use the old secret.
"""

from __future__ import annotations

import hashlib
import time
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from services.config.kinds import shown
from services.config.raft_rules import is_unprotected, raft_members, raft_self
from services.model.addresses import is_address
from services.model.keys import InstanceKey

if TYPE_CHECKING:
    from services.config.settings import Settings

__all__ = ["raft_default_remarks", "raft_defaults"]

_LOOKUP_SECONDS = 3.0  # for all names together
_ALL_ADDRESSES = ("0.0.0.0", "::")  # noqa: S104
_SALT = b"orchestray raft "


def raft_defaults(s: Settings) -> dict[str, str]:
    """Values for keys that no file sets."""
    if not s.RaftEnabled or not s.RaftBind:
        return {}
    found = {}
    me, members = raft_self(s), raft_members(s)
    if s.RaftNodes and not s.RaftAdvertise and _binds_all(s):
        me = InstanceKey(_own_name(), me.port)
        if me in members:
            found["RaftAdvertise"] = str(me)
    if me not in members and (entry := _same_name(me, members) or _same_address(me, members)):
        found["RaftAdvertise"] = str(entry)
    if is_unprotected(s):
        found["RaftSecret"] = _secret(s.MySQLTopologyUser, s.MySQLTopologyPassword.reveal())
    return found


def raft_default_remarks(s: Settings, found: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """A warning, as key and text, for each of them."""
    if "RaftAdvertise" in found and not _binds_all(s):
        entry = shown(found["RaftAdvertise"])
        problem = f"is the host of {entry} in RaftNodes; set RaftAdvertise to that entry"
        yield ("RaftAdvertise" if s.RaftAdvertise != found["RaftAdvertise"] else "RaftBind"), problem
    if "RaftSecret" in found:
        fix = 'set the same one on all members (as "${VARIABLE}", or in a file that only the service reads)'
        if s.MySQLTopologyPassword:
            problem = (
                "is empty; members use one derived from MySQLTopologyUser and MySQLTopologyPassword, which "
                f"must be the same on all of them; {fix}"
            )
        else:
            problem = f"is empty, and so is MySQLTopologyPassword: any host could join and lead; {fix}"
        yield "RaftSecret", problem


def _secret(user: str, password: str) -> str:
    """Slow to compute, because a recorded handshake allows guessing the password."""
    salt = _SALT + user.encode()
    return hashlib.scrypt(password.encode(), salt=salt, n=2**14, r=8, p=1, dklen=32).hex()


def _binds_all(s: Settings) -> bool:
    return InstanceKey.parse(s.RaftBind, s.DefaultRaftPort).hostname in _ALL_ADDRESSES


def _own_name() -> str:
    import socket  # see _resolved

    return socket.gethostname()


def _same_name(me: InstanceKey, members: tuple[InstanceKey, ...]) -> InstanceKey | None:
    """The only member whose name is ours, written longer or shorter. A name without domains is a host's own
    one, and no two members may have that."""
    ours = me.hostname.lower().rstrip(".").split(".")
    if is_address(me.hostname):
        return None
    same = [
        key
        for key in members
        if key.port == me.port
        and not is_address(key.hostname)
        and all(one == other for one, other in zip(ours, key.hostname.lower().split("."), strict=False))
    ]
    return same[0] if len(same) == 1 else None


def _same_address(me: InstanceKey, members: tuple[InstanceKey, ...]) -> InstanceKey | None:
    """The only member with an address of ``me``, if the names resolve in time."""
    hosts = {key.hostname for key in (me, *members)}
    addresses = _resolved(hosts)
    same = [
        key
        for key in members
        if key.port == me.port and addresses.get(key.hostname, set()) & addresses.get(me.hostname, set())
    ]
    return same[0] if len(same) == 1 else None


def _resolved(hosts: set[str]) -> dict[str, set[str]]:
    """The addresses of each name. A lookup that hangs is abandoned at the deadline."""
    import socket  # seldom needed, and the command line client starts with this package
    from threading import Thread

    found: dict[str, set[str]] = {}

    def look_up(host: str) -> None:
        try:
            found[host] = {str(answer[4][0]) for answer in socket.getaddrinfo(host, None)}
        except (OSError, UnicodeError):
            return

    threads = [Thread(target=look_up, args=(host,), daemon=True) for host in hosts]
    deadline = time.monotonic() + _LOOKUP_SECONDS
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0.0, deadline - time.monotonic()))
    return dict(found)
