"""Explains a failed TLS handshake between members, with the fix.

The evidence is not authenticated. It selects the message, and never the credentials that a peer needs.
"""

from __future__ import annotations

import ssl

from services.leadership.raft.config import RaftConfig
from services.leadership.raft.credentials import Proof
from services.leadership.raft.errors import PeerError, SecretMismatchError

EARLIER_RELEASE = (
    "the peer runs orchestray 0.6.0 or earlier, which cannot connect to this release: upgrade it"
)
LACKS_SECRET = "the peer has no secret: set the same RaftSecret on all members"  # noqa: S105
_OTHER_SECRET = "the peer has another secret: set the same RaftSecret on all members"  # noqa: S105
_SAME_FILES = "set RaftSSLCertFile, RaftSSLPrivateKeyFile and RaftSSLCAFile on all members, or on none"
_HAS_CERTIFICATE = f"the peer uses certificates, but this node does not: {_SAME_FILES}"
_LACKS_CERTIFICATE = f"this node uses certificates, but the peer does not: {_SAME_FILES}"
_NO_MEMBER = "the peer is not a raft member, or runs orchestray 0.6.0 or earlier and must be upgraded"
_EARLIER_GREETING = b"orchestray raft 1"


def explain_client_failure(
    error: OSError, opening: bytes, config: RaftConfig, *, is_inner: bool
) -> PeerError:
    """Explain an outgoing failure. ``is_inner`` says that this side had accepted the peer's certificate."""
    if _EARLIER_GREETING in opening:
        return PeerError(EARLIER_RELEASE)
    if not isinstance(error, ssl.SSLError):
        return PeerError("the peer closed the connection during the TLS handshake: check its health and log")
    if isinstance(error, ssl.SSLCertVerificationError):
        return _untrusted_certificate(error, config)
    if "ALERT_HANDSHAKE_FAILURE" in _reason(error):  # the peer has neither this key nor a certificate
        is_secret = is_inner or config.tls is None
        return SecretMismatchError(_OTHER_SECRET) if is_secret else PeerError(_LACKS_CERTIFICATE)
    return _refused_certificate(error) if is_inner else _other_failure(error)


def explain_missing_identity(error: PeerError, *, has_secret: bool) -> PeerError:
    """Explain why the server ended a connection whose TLS handshake the client had completed."""
    if isinstance(cause := error.__cause__, ssl.SSLError):  # TLS 1.3 checks the client's certificate last
        return _other_failure(cause) if has_secret else _refused_certificate(cause)
    refused = "does not accept this node's address or the name in its certificate; check its health and log"
    if has_secret:
        return PeerError(f"the peer aborted the handshake ({error}): it {refused}")
    return SecretMismatchError(
        f"the peer aborted the handshake ({error}): it requires a RaftSecret, or {refused}"
    )


def explain_server_failure(error: OSError, opening: bytes, config: RaftConfig) -> PeerError:
    """Explain an incoming failure. The client's first message names its `Proof` in clear text."""
    proof = next((proof for proof in Proof if proof.encode() in opening), None)
    if proof is None:
        reason = EARLIER_RELEASE if _EARLIER_GREETING in opening else _NO_MEMBER
        return PeerError(reason if opening else "the connection was closed")
    if (proof is Proof.SECRET) != (config.tls is None):
        return PeerError(_LACKS_CERTIFICATE if proof is Proof.SECRET else _HAS_CERTIFICATE)
    if not isinstance(error, ssl.SSLError):
        return PeerError("the connection was closed")
    if isinstance(error, ssl.SSLCertVerificationError):
        return _untrusted_certificate(error, config)
    if _reason(error) in ("NO_SHARED_CIPHER", "NO_SUITABLE_SIGNATURE_ALGORITHM"):  # no key was selected
        return SecretMismatchError(_OTHER_SECRET)
    return _other_failure(error) if config.tls is None else _refused_certificate(error)


def _untrusted_certificate(error: ssl.SSLCertVerificationError, config: RaftConfig) -> PeerError:
    if config.tls is None:
        return PeerError(_HAS_CERTIFICATE)
    return PeerError(
        f"its certificate is not accepted ({error.verify_message}): it must be signed by "
        f"the authority in {config.tls.authority}, which must be the same on all members"
    )


def _refused_certificate(error: ssl.SSLError) -> PeerError:
    if "ALERT" not in _reason(error):
        return _other_failure(error)
    return PeerError(
        f"the peer does not accept this node's certificate ({error.reason}): it must be valid, and signed by "
        "an authority in the peer's RaftSSLCAFile"
    )


def _other_failure(error: ssl.SSLError) -> PeerError:
    return PeerError(f"TLS failed ({error.reason or error}): check the peer's address, health and log")


def _reason(error: ssl.SSLError) -> str:
    return error.reason or ""
