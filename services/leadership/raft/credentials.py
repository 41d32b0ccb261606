"""Turns a member's certificates and secrets into TLS 1.3 contexts.

A secret becomes an external pre-shared key (RFC 8446, section 2.2). A recorded handshake allows offline
guesses at that key, so it is derived with scrypt. That takes a fraction of a second: use a thread.
"""

from __future__ import annotations

import contextlib
import hashlib
import secrets
import ssl
from dataclasses import astuple, dataclass, field
from enum import StrEnum
from functools import lru_cache
from typing import Any

from services.host.tls_errors import isolate_errors
from services.leadership.raft.config import RaftConfig, TlsFiles
from services.leadership.raft.errors import PeerError, RaftConfigurationError

_SALT = b"orchestray raft pre-shared key"  # constant, because members share nothing but the secret
_KEY_BYTES, _IDENTITY_BYTES = 32, 16
_OP_ALLOW_NO_DHE_KEX = 1 << 10  # the ssl module has no name for this option of OpenSSL


class Proof(StrEnum):
    """The credentials that a client presents. It names them as its application protocol (ALPN)."""

    SECRET = "orchestray-raft/secret"  # noqa: S105
    CERTIFICATE = "orchestray-raft/certificate"
    BOTH = "orchestray-raft/both"


@dataclass(frozen=True, slots=True)
class Contexts:
    """The contexts for one end of a connection. With both, the secret's session runs inside the other."""

    certificate: ssl.SSLContext | None
    secret: ssl.SSLContext | None


@dataclass(frozen=True, slots=True)
class Credentials:
    """The server's contexts, and the client's for each secret, in the order in which they are tried."""

    server: Contexts
    clients: tuple[Contexts, ...]


@dataclass(frozen=True, slots=True)
class _PreSharedKey:
    identity: str
    key: bytes = field(repr=False)


def load_credentials(config: RaftConfig) -> Credentials:
    """Derive the keys and load the TLS files. Raises RaftConfigurationError."""
    files = config.tls
    if files is None:
        # A member without any credentials gets a key that no client can know.
        keys = [_derive_key(secret) if secret else _random_key() for secret in config.secrets]
        clients = [Contexts(None, _secret_client(key)) for key in keys]
        return Credentials(Contexts(None, _secret_server(keys)), tuple(clients))
    keys = [_derive_key(secret) for secret in config.secrets if secret]
    clients = [
        Contexts(_certificate_client(files, Proof.BOTH), _secret_client(_derive_key(secret)))
        if secret
        else Contexts(_certificate_client(files, Proof.CERTIFICATE), None)
        for secret in config.secrets
    ]
    return Credentials(Contexts(_certificate_server(files), _secret_server(keys)), tuple(clients))


def read_tls_files(files: TlsFiles | None) -> tuple[bytes, ...]:
    try:
        return tuple(file.read_bytes() for file in astuple(files)) if files is not None else ()
    except OSError as error:
        raise RaftConfigurationError(f"cannot read a raft TLS file: {error}") from error


def verify_own_certificate(config: RaftConfig) -> None:
    """Raise RaftConfigurationError if this member has a certificate that it would refuse from a peer."""
    if config.tls is None:
        return
    server, client = _certificate_server(config.tls), _certificate_client(config.tls, Proof.CERTIFICATE)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(to_client, to_server), server.wrap_bio(to_server, to_client, server_side=True)
    try:
        for end in ends * 2:
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
        check_certificate_name(ends[0], config, config.node_id)
    except (ssl.SSLError, PeerError) as error:
        raise RaftConfigurationError(
            f"{config.tls.certificate} would be refused ({getattr(error, 'verify_message', error)}): it must "
            f"be valid, name this member, and be signed by an authority in {config.tls.authority}"
        ) from None


def check_certificate_name(session: ssl.SSLObject, config: RaftConfig, member: str) -> None:
    """Raise PeerError unless the peer's certificate names the member's id or host."""
    certificate: dict[str, Any] = session.getpeercert() or {}
    names = {name for _, name in certificate.get("subjectAltName", ())}
    host = config.address_of(member).host
    if not names & {member, host}:
        raise PeerError(
            f"the certificate of {member} is issued for {', '.join(sorted(names)) or 'no host'}: its subject "
            f"alternative names must include {member} or {host}"
        )


@lru_cache(maxsize=4)  # the steps of a rotation and renewed certificates reuse the keys
def _derive_key(secret: str) -> _PreSharedKey:
    """Derive the key, and the public name by which a server with two secrets selects it."""
    # Repeating the work (p) adds time but not memory, which stays at 16 MiB.
    derived = hashlib.scrypt(
        secret.encode(), salt=_SALT, n=2**14, r=8, p=5, dklen=_KEY_BYTES + _IDENTITY_BYTES
    )
    return _PreSharedKey(derived[_KEY_BYTES:].hex(), derived[:_KEY_BYTES])


def _random_key() -> _PreSharedKey:
    return _PreSharedKey(secrets.token_hex(_IDENTITY_BYTES), secrets.token_bytes(_KEY_BYTES))


def _secret_server(keys: list[_PreSharedKey]) -> ssl.SSLContext:
    """Create a context without a certificate, so that a handshake can only succeed with one of the keys."""
    by_identity = {key.identity: key.key for key in keys}
    context = _context(Proof.SECRET, is_server=True)
    context.set_psk_server_callback(lambda identity: by_identity.get(identity or "", b""))
    return context


def _secret_client(key: _PreSharedKey) -> ssl.SSLContext:
    """Create a context that trusts no authority, so that a server cannot present a certificate instead."""
    context = _context(Proof.SECRET, is_server=False)
    context.set_psk_client_callback(lambda _hint: (key.identity, key.key))
    return context


def _certificate_server(files: TlsFiles) -> ssl.SSLContext:
    return _load_files(_context(Proof.BOTH, Proof.CERTIFICATE, is_server=True), files)


def _certificate_client(files: TlsFiles, proof: Proof) -> ssl.SSLContext:
    return _load_files(_context(proof, is_server=False), files)


def _context(*proofs: Proof, is_server: bool) -> ssl.SSLContext:
    context = isolate_errors(
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    )
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False  # see check_certificate_name
    context.verify_mode = ssl.CERT_REQUIRED
    context.options &= ~_OP_ALLOW_NO_DHE_KEX  # keep forward secrecy, whatever openssl.cnf says
    context.set_alpn_protocols(proofs)
    if is_server:
        context.num_tickets = 0  # every connection presents its credentials again
    return context


def _load_files(context: ssl.SSLContext, files: TlsFiles) -> ssl.SSLContext:
    try:
        context.load_cert_chain(files.certificate, files.key)
        context.load_verify_locations(files.authority)
    except OSError as error:
        raise RaftConfigurationError(
            f"cannot load the raft TLS files {files.certificate}, {files.key} and {files.authority}: {error}"
        ) from error
    return context
