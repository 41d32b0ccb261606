"""Serves the API over TLS, with a certificate from a private CA."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Iterator
from pathlib import Path
from urllib.parse import urlsplit

from api.cli.certificates import is_host
from api.cli.setup.authority import CA, CERTIFICATE, KEY
from api.cli.setup.config_file import ConfigFile
from services.config import Settings
from services.config.raft_rules import raft_members
from services.host.certificate_authority import is_from_own_authority
from services.host.lookups import addresses_of, own_address_towards


def add_tls(config: ConfigFile) -> None:
    """Replace the values that orchestrator's files have without TLS."""
    settings, folder = config.loaded().settings, config.path.parent
    if not settings.SSLCertFile:
        config.replace("SSLCertFile", str(folder / CERTIFICATE))
        config.replace("SSLPrivateKeyFile", str(folder / KEY))
        config.replace("SSLCAFile", settings.SSLCAFile or str(folder / CA))
    if settings.HTTPAdvertise.startswith("http://"):
        config.replace("HTTPAdvertise", settings.HTTPAdvertise.replace("http", "https", 1))
    config.replace("UseSSL", True)


def lacks_certificate(config: ConfigFile) -> bool:
    return _names_certificate(config) and not config.path.with_name(CERTIFICATE).exists()


def uses_own_certificate(config: ConfigFile) -> bool:
    """Return whether setup has made the nodes' certificate, and so renews it."""
    return _names_certificate(config) and is_from_own_authority(
        config.path.with_name(CERTIFICATE).read_bytes()
    )


def _names_certificate(config: ConfigFile) -> bool:
    settings = config.loaded().settings
    return settings.UseSSL and Path(settings.SSLCertFile) == config.path.with_name(CERTIFICATE)


def required_hosts(settings: Settings) -> list[str]:
    """Return the names by which the nodes reach each other."""
    hosts = (host for host in _configured_hosts(settings) if host not in ("0.0.0.0", "::"))  # noqa: S104
    return list(filter(is_host, hosts))


def certificate_hosts(settings: Settings, neighbours: Iterable[str]) -> list[str]:
    """Also name this host as its ``neighbours`` can reach it."""
    own = (own_address_towards(address) for host in neighbours for address in addresses_of(host))
    return [*filter(is_host, (socket.gethostname(), socket.getfqdn(), *own)), *required_hosts(settings)]


def _configured_hosts(settings: Settings) -> Iterator[str]:
    yield from (settings.listen_endpoint[0], urlsplit(settings.HTTPAdvertise).hostname or "")
    if settings.RaftEnabled:
        yield from (member.hostname for member in raft_members(settings))
