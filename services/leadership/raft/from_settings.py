"""The configuration of a raft member, and of a node's HTTP address, from the settings.

The id of a member is its entry in ``RaftNodes``, with a port. It stays the same when the host gets another
address: names are resolved again for each connection.
"""

from __future__ import annotations

import json
from pathlib import Path

from services.config import Settings
from services.config.raft_rules import raft_members, raft_self
from services.leadership.consensus.state import Timing
from services.leadership.raft.config import Address, RaftConfig, TlsFiles
from services.leadership.raft.errors import RaftConfigurationError
from services.model.keys import InstanceKey

__all__ = ["http_uri", "member_id", "raft_config", "shared_http_uri"]

_TIMING = Timing(heartbeat=0.1, election_min=0.6, election_max=1.1)
"""A dead leader is replaced within about a second; a process that gets no processor for half of one still
leads."""
_LOG_FILE = "orchestray-raft.db"
_ANY = frozenset({"", "0.0.0.0", "::"})  # noqa: S104 - the addresses that name no interface


def raft_config(settings: Settings) -> RaftConfig:
    """Raises RaftConfigurationError if they can never work."""
    configured = [str(_address(member)) for member in raft_members(settings)]
    members = _with_released_changes(Path(settings.RaftDataDir), configured)
    tls = (settings.RaftSSLCertFile, settings.RaftSSLPrivateKeyFile, settings.RaftSSLCAFile)
    return RaftConfig(
        node_id=str(_address(raft_self(settings))),
        members={member: _address(InstanceKey.parse(member)) for member in members},
        bind=_address(InstanceKey.parse(settings.RaftBind, settings.DefaultRaftPort)),
        file=Path(settings.RaftDataDir) / _LOG_FILE,
        secret=settings.RaftSecret.reveal() or None,
        second_secret=settings.RaftSecondSecret.reveal() or None,
        timing=_TIMING,
        tls=TlsFiles(*map(Path, tls)) if all(tls) else None,
    )


def member_id(settings: Settings, text: str) -> str:
    """The id of the member with that address, which may lack its port. Raises InvalidInstanceKeyError."""
    return str(_address(InstanceKey.parse(text, settings.DefaultRaftPort)))


def _with_released_changes(folder: Path, configured: list[str]) -> list[str]:
    """Earlier releases kept requested changes of the members in a file, valid until RaftNodes changed."""
    file = folder / "members.json"
    try:
        kept = json.loads(file.read_text())
        return (
            list(map(str, kept["members"]))
            if sorted(kept["configured"]) == sorted(configured)
            else configured
        )
    except FileNotFoundError:
        return configured
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise RaftConfigurationError(
            f"{file} cannot be read ({error}): remove it to use RaftNodes"
        ) from error


def http_uri(settings: Settings) -> str:
    """The address at which other nodes reach this one's HTTP interface: ``HTTPAdvertise``, or else the host
    of the raft member with the port of ``ListenAddress``."""
    if settings.HTTPAdvertise:
        return settings.HTTPAdvertise
    _, port = settings.listen_endpoint
    scheme = "https" if settings.UseSSL else "http"
    return f"{scheme}://{Address(raft_self(settings).hostname, port)}"


def shared_http_uri(settings: Settings, hostname: str) -> str:
    """The same without raft: ``HTTPAdvertise``, or else the listening address, or this host's name if the
    node listens on all interfaces."""
    if settings.HTTPAdvertise:
        return settings.HTTPAdvertise
    host, port = settings.listen_endpoint
    scheme = "https" if settings.UseSSL else "http"
    return f"{scheme}://{Address(hostname if host in _ANY else host, port)}"


def _address(key: InstanceKey) -> Address:
    return Address(key.hostname, key.port)
