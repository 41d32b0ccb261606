"""The rules about raft: which nodes are members, and that no other node can be one."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from services.config.addresses import parse_listen_address
from services.config.kinds import shown
from services.model.addresses import is_loopback
from services.model.keys import InstanceKey

if TYPE_CHECKING:
    from services.config.settings import Settings

__all__ = [
    "RAFT_RULES",
    "SECRET_CHARACTERS_MIN",
    "is_unprotected",
    "raft_members",
    "raft_remarks",
    "raft_self",
]

SECRET_CHARACTERS_MIN = 16
_TLS_KEYS = ("RaftSSLCertFile", "RaftSSLPrivateKeyFile", "RaftSSLCAFile")


def raft_self(s: Settings) -> InstanceKey:
    """The address at which the other members reach this one, which is its name too."""
    return InstanceKey.parse(s.RaftAdvertise or s.RaftBind, s.DefaultRaftPort)


def raft_members(s: Settings) -> tuple[InstanceKey, ...]:
    """All members, each once; without RaftNodes this node alone."""
    members = tuple(dict.fromkeys(InstanceKey.parse(entry, s.DefaultRaftPort) for entry in s.RaftNodes))
    return members or (raft_self(s),)


def _directory(s: Settings) -> str | None:
    if s.RaftEnabled and not s.RaftDataDir:
        return "RaftDataDir: is empty, while RaftEnabled is true; give the path of a directory"
    return None


def _address(s: Settings) -> str | None:
    if s.RaftEnabled and not s.RaftBind:
        return 'RaftBind: is empty, while RaftEnabled is true; give this node\'s address as "host:port"'
    return None


def _not_one_of_them(s: Settings) -> str | None:
    if not s.RaftEnabled or not s.RaftBind or raft_self(s) in raft_members(s):
        return None
    return (
        f"RaftNodes: does not name this node, {shown(str(raft_self(s)))} (RaftAdvertise, or RaftBind); add "
        "it, written alike on every node, or set RaftAdvertise to the entry that means this node"
    )


def is_unprotected(s: Settings) -> bool:
    """Whether somebody on another host could speak as a member without proving to be one."""
    if not s.RaftEnabled or s.RaftSecret or any(getattr(s, name) for name in _TLS_KEYS):
        return False
    bind = InstanceKey.parse(s.RaftBind, s.DefaultRaftPort)
    return not all(is_loopback(key.hostname) for key in (bind, *raft_members(s)))


def _short_secret(s: Settings) -> str | None:
    for name in ("RaftSecret", "RaftSecondSecret") if s.RaftEnabled else ():
        if 0 < len(getattr(s, name).reveal()) < SECRET_CHARACTERS_MIN:
            return f"{name}: can be guessed; give at least {SECRET_CHARACTERS_MIN} characters"
    return None


def _half_of_tls(s: Settings) -> str | None:
    missing = [name for name in _TLS_KEYS if not getattr(s, name)]
    if not s.RaftEnabled or len(missing) in (0, len(_TLS_KEYS)):
        return None
    (given, *_) = (name for name in _TLS_KEYS if getattr(s, name))
    return f"{missing[0]}: is empty, while {given} is set; TLS between members needs all three files"


_OWN = ("RaftEnabled", "RaftBind", "RaftAdvertise", "RaftNodes", "DefaultRaftPort")

RAFT_RULES: tuple[tuple[tuple[str, ...], Callable[[Settings], str | None]], ...] = (
    (("RaftDataDir", "RaftEnabled"), _directory),
    (("RaftBind", "RaftEnabled"), _address),
    (_OWN, _not_one_of_them),
    (("RaftSecret", "RaftSecondSecret", "RaftEnabled"), _short_secret),
    ((*_TLS_KEYS, "RaftEnabled"), _half_of_tls),
)
"""Keys, and what is wrong with them; see ``rules``."""


def raft_remarks(s: Settings) -> Iterator[tuple[str, str]]:
    if not s.RaftEnabled or not s.RaftBind:
        return
    members = raft_members(s)
    number = len(members)
    if number < len(s.RaftNodes):
        yield "RaftNodes", f"names a member twice (a missing port is {s.DefaultRaftPort}); name each once"
    if number % 2 == 0:
        yield (
            "RaftNodes",
            (
                f"names {number} members, which survive the loss of no more than {number - 1} would; "
                "name 3 or 5"
            ),
        )
    if number > 1 and not s.RaftSecret:
        yield (
            "RaftSecret",
            "is empty: a node that does not lead refuses changes, for it cannot sign what it would pass on",
        )
    if number > 7:
        yield (
            "RaftNodes",
            f"names {number} members, and each change waits for a majority of them; 3 or 5 are enough",
        )
    host, _ = parse_listen_address(s.ListenAddress)
    if is_loopback(host) and not s.HTTPAdvertise and not all(is_loopback(key.hostname) for key in members):
        yield (
            "ListenAddress",
            (
                f"{shown(s.ListenAddress)} is reached from this host alone, while RaftNodes names others, "
                'which need it; set ListenAddress to ":3000", or HTTPAdvertise to where a proxy leads to it'
            ),
        )
