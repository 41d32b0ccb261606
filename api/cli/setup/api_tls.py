"""Serves the API over TLS, with a certificate from a private CA."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from api.cli.certificates import CA, CERTIFICATE, KEY, is_host, write_certificates
from api.cli.setup.config_file import ConfigFile
from services.config import Settings
from services.config.raft_rules import raft_members

_ANY_PORT = 9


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
    settings, file = config.loaded().settings, config.path.with_name(CERTIFICATE)
    return settings.UseSSL and Path(settings.SSLCertFile) == file and not file.exists()


def create_certificate(config: ConfigFile, neighbours: Iterable[str]) -> None:
    """Name this host as its ``neighbours`` can reach it, and all raft members. Raises SetupError."""
    hosts = (*_configured_hosts(config.loaded().settings), *_own_addresses(neighbours))
    write_certificates(config.path.parent, filter(is_host, (socket.gethostname(), socket.getfqdn(), *hosts)))


def _configured_hosts(settings: Settings) -> Iterator[str]:
    yield from (settings.listen_endpoint[0], urlsplit(settings.HTTPAdvertise).hostname or "")
    if settings.RaftEnabled:
        yield from (member.hostname for member in raft_members(settings))


def _own_addresses(neighbours: Iterable[str]) -> Iterator[str]:
    """Connecting a datagram socket sends nothing, but selects the address that leads there."""
    for address in neighbours:
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((address, _ANY_PORT))
            yield probe.getsockname()[0]
