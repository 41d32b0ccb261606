"""Pure functions that sign and verify forwarded requests, using HMAC-SHA256 with a dedicated key.

The signature covers the request (method, path, query and body digest), the client's user and address, the
forwarding node and the newest term it knows, and the target node and its challenge.

The header and claim names are part of the protocol between nodes, which may run different versions.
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

HEADER = "X-Orchestray-Passed-On"
REFUSED_SECRET_HEADER = "X-Orchestray-Other-Secret"  # noqa: S105
"""The response header that marks a request as rejected because it was signed with an unknown secret."""
_PURPOSE = b"orchestray: a change that is passed on, 1"


class InvalidSignatureError(Exception):
    """The request was not signed by a node of this setup, or the signature belongs to another request."""


class UnknownSecretError(InvalidSignatureError):
    """The request was signed with an unknown secret. The sender may retry with its second secret."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Claims:
    """The signed fields of a forwarded request. They are not secret and may appear in logs."""

    request: str  # see request_digest
    user: str  # empty if the authentication method has no user names
    peer: str  # the caller's address
    front: str  # the node that received the request and forwards it
    front_host: str
    to: str  # the target node
    term: int  # the newest term known to `front`
    challenge: str


def request_digest(method: str, target: str, body: bytes) -> str:
    """Return the digest of a request. ``target`` is the raw path and query string."""
    parts = (method.upper().encode(), target.encode("utf-8", "surrogateescape"), body)
    whole = b"".join(len(part).to_bytes(8, "big") + part for part in parts)
    return hashlib.sha256(whole).hexdigest()


def name_digest(node: str) -> str:
    """Return a digest that identifies a node without disclosing its name."""
    return hashlib.sha256(node.encode()).hexdigest()[:32]


def sign(secret: Secret, claims: Claims) -> str:
    """Return the signed claims, as the value for HEADER."""
    payload = json.dumps(asdict(claims), separators=(",", ":")).encode()
    return f"{_b64encode(payload)}.{_b64encode(_mac(secret, payload))}"


def verify(secrets: Sequence[Secret], header: str) -> Claims:
    """Verify the signature header and return its claims. Raises InvalidSignatureError with the reason."""
    encoded, _, encoded_mac = header.partition(".")
    try:
        payload, mac = _b64decode(encoded), _b64decode(encoded_mac)
    except binascii.Error, ValueError:
        raise InvalidSignatureError("it is not signed") from None
    if not any(hmac.compare_digest(_mac(secret, payload), mac) for secret in secrets):
        raise UnknownSecretError("its signature does not match this setup's secret")
    try:
        claims = Claims(**json.loads(payload))
    except TypeError, ValueError:
        raise InvalidSignatureError("it was signed by another version of orchestray") from None
    for field in fields(Claims):
        if type(getattr(claims, field.name)) is not (int if field.name == "term" else str):
            raise InvalidSignatureError("it was signed by another version of orchestray")
    return claims


def _mac(secret: Secret, payload: bytes) -> bytes:
    key = hmac.new(secret.reveal().encode(), _PURPOSE, hashlib.sha256).digest()
    return hmac.new(key, payload, hashlib.sha256).digest()


def _b64encode(octets: bytes) -> str:
    return base64.urlsafe_b64encode(octets).decode()


def _b64decode(text: str) -> bytes:
    return base64.b64decode(text.encode("ascii"), b"-_", validate=True)
