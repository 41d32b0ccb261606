"""Opens a `Channel` on a TCP connection: TLS first, and then an exchange of identities.

With certificates, the connection begins with mutual TLS. With a secret, a TLS session with a pre-shared key
follows, inside the first one if there are both. All frames travel in the innermost session, so a holder of
only a certificate cannot borrow a member's proof of the secret. TLS 1.3 cannot check both in one handshake,
and the ``ssl`` module has no channel binding for it.

Each side then sends its own id, the id that it expects of the peer, and its `AnnouncedStatus`, which the
caller uses to admit or refuse the peer. A member's certificate must name its id or host.
"""

from __future__ import annotations

import ssl

from services.leadership.raft.admission import AnnouncedStatus
from services.leadership.raft.channel import Channel
from services.leadership.raft.config import RaftConfig
from services.leadership.raft.credentials import Contexts, Proof, check_certificate_name
from services.leadership.raft.errors import PeerError, SecretMismatchError
from services.leadership.raft.handshake_errors import (
    EARLIER_RELEASE,
    LACKS_SECRET,
    explain_client_failure,
    explain_missing_identity,
    explain_server_failure,
)
from services.leadership.raft.streams import Stream, TcpStream, TlsStream
from services.leadership.raft.wire import decode_as, encode

_IDENTITY_BYTES_MAX = 4096


async def client_handshake(
    tcp: TcpStream, contexts: Contexts, config: RaftConfig, standing: AnnouncedStatus, member: str
) -> Channel:
    """Perform the client side of the handshake with ``member``. Raises PeerError."""
    stream: Stream = tcp
    try:
        if contexts.certificate is not None:
            stream = outer = await _start_with_certificate(tcp, contexts.certificate)
            check_certificate_name(outer.session, config, member)
        if contexts.secret is not None:
            stream = await TlsStream.start(stream, contexts.secret)
    except OSError as error:
        raise explain_client_failure(error, tcp.opening, config, is_inner=stream is not tcp) from error
    channel = Channel(tcp, stream)
    channel.write(_encode_identity(config, standing, member))
    try:
        identity = await channel.read(_IDENTITY_BYTES_MAX)
    except PeerError as error:
        raise explain_missing_identity(error, has_secret=contexts.secret is not None) from error
    channel.member, channel.standing = _decode_identity(identity, config)
    if channel.member != member:
        raise PeerError(f"the peer identified itself as {channel.member!r} instead of {member}")
    return channel


async def server_handshake(
    tcp: TcpStream, contexts: Contexts, config: RaftConfig, standing: AnnouncedStatus
) -> Channel:
    """Perform the server side of the handshake. Raises PeerError."""
    assert contexts.secret is not None
    try:
        outer = await _start_with_certificate(tcp, contexts.certificate) if contexts.certificate else None
        if outer is None or outer.session.selected_alpn_protocol() == Proof.BOTH:
            channel = Channel(tcp, await TlsStream.start(outer or tcp, contexts.secret))
        elif None in config.secrets:
            channel = Channel(tcp, outer)
        else:
            raise SecretMismatchError(LACKS_SECRET)
    except OSError as error:
        raise explain_server_failure(error, tcp.opening, config) from error
    channel.member, channel.standing = _decode_identity(await channel.read(_IDENTITY_BYTES_MAX), config)
    if outer is not None:
        check_certificate_name(outer.session, config, channel.member)
    channel.write(_encode_identity(config, standing, channel.member))
    return channel


async def _start_with_certificate(tcp: TcpStream, context: ssl.SSLContext) -> TlsStream:
    stream = await TlsStream.start(tcp, context)
    if stream.session.selected_alpn_protocol() is None:
        raise PeerError(EARLIER_RELEASE)
    return stream


def _encode_identity(config: RaftConfig, standing: AnnouncedStatus, to: str) -> bytes:
    return encode((config.node_id, to, standing))


def _decode_identity(identity: bytes, config: RaftConfig) -> tuple[str, AnnouncedStatus]:
    try:
        member, to, standing = decode_as(tuple[str, str, AnnouncedStatus], identity, "id")
        config.address_of(member)
    except (ValueError, PeerError) as error:
        raise PeerError("the peer did not send a valid id") from error
    if to != config.node_id:
        raise PeerError(f"{member} tried to reach {to!r}, but reached {config.node_id}: an address is wrong")
    if member == config.node_id:
        raise PeerError(f"the peer uses the same id as this node, {member}")
    return member, standing
