"""Builds the raft configuration and the node's HTTP address from the settings.

A member's id is its entry in ``RaftNodes``, including the port. The id survives a change of IP address,
because host names are resolved for every connection.
"""

from __future__ import annotations

from pathlib import Path

from services.config import Settings
from services.config.raft_rules import own_raft_address, raft_members
from services.leadership.consensus.state import Timing
from services.leadership.raft.config import Address, RaftConfig, TlsFiles
from services.model.keys import InstanceKey

_TIMING = Timing(heartbeat=0.1, election_min=0.6, election_max=1.1)
"""A dead leader is replaced in about a second, but a leader survives half a second of CPU starvation."""
_LOG_FILE = "orchestray-raft.db"
_WILDCARD_HOSTS = frozenset({"", "0.0.0.0", "::"})  # noqa: S104 - only compared, never bound


def raft_config(settings: Settings) -> RaftConfig:
    """Build the raft configuration. Raises RaftConfigurationError if the settings are invalid."""
    tls = (settings.RaftSSLCertFile, settings.RaftSSLPrivateKeyFile, settings.RaftSSLCAFile)
    return RaftConfig(
        node_id=str(_address(own_raft_address(settings))),
        members={str(address): address for address in map(_address, raft_members(settings))},
        bind=_address(InstanceKey.parse(settings.RaftBind, settings.DefaultRaftPort)),
        file=Path(settings.RaftDataDir) / _LOG_FILE,
        secret=settings.RaftSecret.reveal() or None,
        second_secret=settings.RaftSecondSecret.reveal() or None,
        timing=_TIMING,
        tls=TlsFiles(*map(Path, tls)) if all(tls) else None,
    )


def member_id(settings: Settings, text: str) -> str:
    """Return the member id for an address with an optional port. Raises InvalidInstanceKeyError."""
    return str(_address(InstanceKey.parse(text, settings.DefaultRaftPort)))


def http_uri(settings: Settings) -> str:
    """Return the URI at which other nodes reach this node's HTTP API: ``HTTPAdvertise`` if set, or else the
    raft host with the port of ``ListenAddress``."""
    if settings.HTTPAdvertise:
        return settings.HTTPAdvertise
    _, port = settings.listen_endpoint
    scheme = "https" if settings.UseSSL else "http"
    return f"{scheme}://{Address(own_raft_address(settings).hostname, port)}"


def shared_http_uri(settings: Settings, hostname: str) -> str:
    """Return this node's HTTP URI in a setup without raft: ``HTTPAdvertise`` if set, or else the listen
    address, with ``hostname`` in place of a wildcard host."""
    if settings.HTTPAdvertise:
        return settings.HTTPAdvertise
    host, port = settings.listen_endpoint
    scheme = "https" if settings.UseSSL else "http"
    return f"{scheme}://{Address(hostname if host in _WILDCARD_HOSTS else host, port)}"


def _address(key: InstanceKey) -> Address:
    return Address(key.hostname, key.port)
