"""The credentials and announced status that a member's connections share. Both can change at runtime."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import Callable
from dataclasses import astuple, replace

from services.host.clock import boottime
from services.host.tls_errors import isolate_errors
from services.leadership.raft.admission import (
    PROTOCOL,
    AnnouncedStatus,
    must_yield,
    supersedes,
    why_not_admitted,
)
from services.leadership.raft.channel import Channel, check_certificate_name
from services.leadership.raft.config import RaftConfig, TlsFiles
from services.leadership.raft.errors import NotAdmittedError, PeerError, RaftConfigurationError

_RIVAL_SECONDS = 5.0


class LocalEndpoint:
    """The local side of all raft connections. Raises RaftConfigurationError if the TLS files are unusable.

    ``superseded`` is called with the id of any peer that has run disaster recovery without this member.
    """

    def __init__(self, config: RaftConfig, superseded: Callable[[str], None] = lambda member: None) -> None:
        self.config = config
        self.standing = AnnouncedStatus(members=frozenset(config.members), protocol=PROTOCOL)
        self.is_ready = asyncio.Event()
        """Set once ``standing`` has been loaded from the log. No connections are made until then."""
        self.server_context, self.client_context = tls_contexts(config.tls)
        self._tls_material = _read_tls_files(config.tls)
        self._on_superseded = superseded
        self.refused: dict[str, tuple[float, AnnouncedStatus]] = {}
        """The time and the announced status of the last refusal of each configured or former member."""

    def use_credentials(self, config: RaftConfig) -> bool:
        """Load the secrets and TLS files from ``config``, and return whether they have changed."""
        material = _read_tls_files(config.tls)
        if (config.secrets, material) == (self.config.secrets, self._tls_material):
            return False
        self.server_context, self.client_context = verified_tls_contexts(config)
        self.config = replace(
            self.config, secret=config.secret, second_secret=config.second_secret, tls=config.tls
        )
        self._tls_material = material
        return True

    def refusal(self, channel: Channel) -> str:
        return why_not_admitted(self.config.node_id, self.standing, channel.member, channel.standing)

    def admit(self, channel: Channel) -> None:
        """Raise NotAdmittedError unless the authenticated peer belongs to this cluster."""
        if supersedes(channel.member, channel.standing, self.standing):
            self._on_superseded(channel.member)
        if reason := self.refusal(channel):
            self.refused[channel.member] = boottime(), channel.standing
            raise NotAdmittedError(channel.member, reason)

    def rival_cluster_error(self) -> str:
        """Return an error message if this member must yield to another working cluster, or else ""."""
        me, oldest = self.config.node_id, boottime() - _RIVAL_SECONDS
        for member, (at, theirs) in self.refused.items():
            if at > oldest and member in self.config.members and must_yield(me, self.standing, theirs):
                return (
                    f"{member} is in another working raft cluster, so this node cannot be the leader: stop "
                    "the nodes with the obsolete log, empty their RaftDataDir, and run `orchestray raft add`"
                )
        return ""


def _read_tls_files(files: TlsFiles | None) -> tuple[bytes, ...]:
    try:
        return tuple(file.read_bytes() for file in astuple(files)) if files is not None else ()
    except OSError as error:
        raise RaftConfigurationError(f"cannot read a raft TLS file: {error}") from error


def verified_tls_contexts(config: RaftConfig) -> tuple[ssl.SSLContext | None, ssl.SSLContext | None]:
    """Create the TLS contexts, and verify that this member would accept its own certificate."""
    server, client = tls_contexts(config.tls)
    if config.tls is None or server is None or client is None:
        return None, None
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(to_client, to_server), server.wrap_bio(to_server, to_client, server_side=True)
    try:
        for end in ends * 2:
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
        check_certificate_name(ends[0].getpeercert() or {}, config, config.node_id)
    except (ssl.SSLError, PeerError) as error:
        raise RaftConfigurationError(
            f"{config.tls.certificate} would be refused ({getattr(error, 'verify_message', error)}): it must "
            f"be valid, name this member, and be signed by an authority in {config.tls.authority}"
        ) from None
    return server, client


def tls_contexts(files: TlsFiles | None) -> tuple[ssl.SSLContext | None, ssl.SSLContext | None]:
    """Create the server and client TLS contexts. The name in the certificate is checked by ``channel``."""
    if files is None:
        return None, None
    contexts = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for context in contexts:
        isolate_errors(context)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.check_hostname = False
        context.verify_mode = ssl.CERT_REQUIRED
        try:
            context.load_cert_chain(files.certificate, files.key)
            context.load_verify_locations(files.authority)
        except (OSError, ssl.SSLError) as error:
            raise RaftConfigurationError(
                f"cannot load the raft TLS files {files.certificate}, {files.key} and {files.authority}: "
                f"{error}"
            ) from error
    return contexts
