"""The signature of a forwarded request. Pure.

It covers the request (method, path with query, digest of the body), its caller and their address, the node
that forwards it, the node that it is meant for, the newest term that the former knows, and the challenge of
the latter. It is an HMAC with SHA-256 under a key with no other purpose.

The header and the names of the claims are the protocol between nodes: those of other versions read them.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import hmac
import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, fields

from services.config import Secret

__all__ = [
    "HEADER",
    "REFUSED_SECRET_HEADER",
    "Claims",
    "InvalidSignatureError",
    "OtherSecretError",
    "digest_of",
    "name_digest",
    "sign",
    "verify",
]

HEADER = "X-Orchestray-Passed-On"
REFUSED_SECRET_HEADER = "X-Orchestray-Other-Secret"  # noqa: S105
"""In the reply to a request that was signed with an unknown secret, and so was not carried out."""
_PURPOSE = b"orchestray: a change that is passed on, 1"


class InvalidSignatureError(Exception):
    """Not signed by a node of this setup, or not for this request."""


class OtherSecretError(InvalidSignatureError):
    """The sender may try its second secret."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Claims:
    """What is signed. None of it is a secret; logs show it."""

    request: str  # see digest_of
    user: str  # empty if the method of authentication has no users
    peer: str  # the caller's address
    front: str  # the node that received the request and forwards it
    front_host: str
    to: str  # the node that it is meant for
    term: int  # the newest that `front` knows
    challenge: str


def digest_of(method: str, target: str, body: bytes) -> str:
    """Of one request; ``target`` is path and query as they are on the wire."""
    parts = (method.upper().encode(), target.encode("utf-8", "surrogateescape"), body)
    whole = b"".join(len(part).to_bytes(8, "big") + part for part in parts)
    return hashlib.sha256(whole).hexdigest()


def name_digest(node: str) -> str:
    """Identifies a node to those that know its name already, without revealing the name to others."""
    return hashlib.sha256(node.encode()).hexdigest()[:32]


def sign(secret: Secret, claims: Claims) -> str:
    """The value of HEADER."""
    payload = json.dumps(asdict(claims), separators=(",", ":")).encode()
    return f"{_encoded(payload)}.{_encoded(_mac(secret, payload))}"


def verify(secrets: Sequence[Secret], header: str) -> Claims:
    """Raises InvalidSignatureError with the reason."""
    encoded, _, encoded_mac = header.partition(".")
    try:
        payload, mac = _decoded(encoded), _decoded(encoded_mac)
    except (binascii.Error, ValueError):
        raise InvalidSignatureError("it is not signed") from None
    if not any(hmac.compare_digest(_mac(secret, payload), mac) for secret in secrets):
        raise OtherSecretError("its signature is not of this setup's secret")
    try:
        claims = Claims(**json.loads(payload))
    except (TypeError, ValueError):
        raise InvalidSignatureError("it was signed by another version of orchestray") from None
    for field in fields(Claims):
        if type(getattr(claims, field.name)) is not (int if field.name == "term" else str):
            raise InvalidSignatureError("it was signed by another version of orchestray")
    return claims


def _mac(secret: Secret, payload: bytes) -> bytes:
    key = hmac.new(secret.reveal().encode(), _PURPOSE, hashlib.sha256).digest()
    return hmac.new(key, payload, hashlib.sha256).digest()


def _encoded(octets: bytes) -> str:
    return base64.urlsafe_b64encode(octets).decode()


def _decoded(text: str) -> bytes:
    return base64.b64decode(text.encode("ascii"), b"-_", validate=True)
