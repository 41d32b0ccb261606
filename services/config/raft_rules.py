"""Validates the raft settings: the member list, and the protection against unauthorised members."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from services.config.addresses import parse_listen_address
from services.config.kinds import display_value
from services.model.addresses import is_loopback
from services.model.keys import InstanceKey

if TYPE_CHECKING:
    from services.config.settings import Settings


Rule = tuple[tuple[str, ...], Callable[["Settings"], str | None]]
"""Key names and their check, which returns None, or an error that starts with the offending key."""

SECRET_CHARACTERS_MIN = 16
_TLS_KEYS = ("RaftSSLCertFile", "RaftSSLPrivateKeyFile", "RaftSSLCAFile")


def own_raft_address(s: Settings) -> InstanceKey:
    """Return the address at which the other members reach this node. It is also the node's member name."""
    return InstanceKey.parse(s.RaftAdvertise or s.RaftBind, s.DefaultRaftPort)


def raft_members(s: Settings) -> tuple[InstanceKey, ...]:
    """Return the raft members without duplicates. If RaftNodes is empty, this node is the only member."""
    members = tuple(dict.fromkeys(InstanceKey.parse(entry, s.DefaultRaftPort) for entry in s.RaftNodes))
    return members or (own_raft_address(s),)


def _check_data_dir(s: Settings) -> str | None:
    if s.RaftEnabled and not s.RaftDataDir:
        return "RaftDataDir: is empty, but RaftEnabled is true; set it to the path of a directory"
    return None


def _check_bind_address(s: Settings) -> str | None:
    if s.RaftEnabled and not s.RaftBind:
        return 'RaftBind: is empty, but RaftEnabled is true; set it to this node\'s address, as "host:port"'
    return None


def _check_node_is_member(s: Settings) -> str | None:
    if not s.RaftEnabled or not s.RaftBind or own_raft_address(s) in raft_members(s):
        return None
    return (
        f"RaftNodes: does not list this node, {display_value(str(own_raft_address(s)))} "
        "(RaftAdvertise, or RaftBind); add "
        "it with the same spelling on every node, or set RaftAdvertise to this node's entry"
    )


def lacks_credentials(s: Settings) -> bool:
    """Return whether raft needs a secret or certificates, and has neither. A lone member on loopback needs
    none, because it then accepts no connection."""
    if not s.RaftEnabled or s.RaftSecret or any(getattr(s, name) for name in _TLS_KEYS):
        return False
    bind, members = InstanceKey.parse(s.RaftBind, s.DefaultRaftPort), raft_members(s)
    return len(members) > 1 or not all(is_loopback(key.hostname) for key in (bind, *members))


def check_guessable_secret(s: Settings) -> str | None:
    """Return an error if there is nothing to derive a secret from. It stops only a node: offline commands,
    such as a backup, still load the file."""
    if not lacks_credentials(s) or s.MySQLTopologyPassword:
        return None
    return (
        "RaftSecret: is empty, as is MySQLTopologyPassword, so anyone could guess raft's secret and become "
        'the leader; add "RaftSecret": "${ORCHESTRAY_RAFT_SECRET}", and set that variable to the same value '
        "on all members (`openssl rand -hex 24` makes one)"
    )


def _check_secret_length(s: Settings) -> str | None:
    for name in ("RaftSecret", "RaftSecondSecret") if s.RaftEnabled else ():
        if 0 < len(getattr(s, name).reveal()) < SECRET_CHARACTERS_MIN:
            return (
                f"{name}: is too short and could be guessed; use at least {SECRET_CHARACTERS_MIN} characters"
            )
    return None


def _check_tls_files(s: Settings) -> str | None:
    missing = [name for name in _TLS_KEYS if not getattr(s, name)]
    if not s.RaftEnabled or len(missing) in (0, len(_TLS_KEYS)):
        return None
    (given, *_) = (name for name in _TLS_KEYS if getattr(s, name))
    return f"{missing[0]}: is empty, but {given} is set; TLS between members needs all three files"


_MEMBERSHIP_KEYS = ("RaftEnabled", "RaftBind", "RaftAdvertise", "RaftNodes", "DefaultRaftPort")

RAFT_RULES: tuple[Rule, ...] = (
    (("RaftDataDir", "RaftEnabled"), _check_data_dir),
    (("RaftBind", "RaftEnabled"), _check_bind_address),
    (_MEMBERSHIP_KEYS, _check_node_is_member),
    (("RaftSecret", "RaftSecondSecret", "RaftEnabled"), _check_secret_length),
    ((*_TLS_KEYS, "RaftEnabled"), _check_tls_files),
)


def raft_warnings(s: Settings) -> Iterator[tuple[str, str]]:
    if not s.RaftEnabled or not s.RaftBind:
        return
    members = raft_members(s)
    number = len(members)
    if number < len(s.RaftNodes):
        yield "RaftNodes", f"lists a member twice (the default port is {s.DefaultRaftPort}); list each once"
    if number % 2 == 0:
        yield (
            "RaftNodes",
            f"lists {number} members, which tolerate no more failures than {number - 1} would; use 3 or 5",
        )
    if number > 1 and not s.RaftSecret and not lacks_credentials(s):
        yield "RaftSecret", "is empty, so followers refuse changes: they cannot sign forwarded requests"
    if number > 7:
        yield "RaftNodes", f"lists {number} members, and each change waits for a majority; 3 or 5 are enough"
    host, _ = parse_listen_address(s.ListenAddress)
    if is_loopback(host) and not s.HTTPAdvertise and not all(is_loopback(key.hostname) for key in members):
        yield (
            "ListenAddress",
            (
                f"{display_value(s.ListenAddress)} is reachable only from this host, "
                "but the other RaftNodes need "
                'access; set ListenAddress to ":3000", or HTTPAdvertise to the URL of a proxy for this node'
            ),
        )
