"""Access tokens for ``AuthenticationMethod`` ``token``, signed with the nodes' shared secret.

A public token has the form ``owner.time.id.signature`` and is valid for one login. The login sets the cookie
``public:secret``, which any node can verify. The store has only the used tokens and the revocations.
"""

from __future__ import annotations

import hmac
import re
import secrets
from dataclasses import dataclass

from services.config import Secret
from services.store.attribute_records import TOKEN_REVOCATIONS
from services.store.store import Store

COOKIE = "access-token"
OWNER_BYTES_MAX = 128
_PUBLIC = re.compile(r"(((?:[0-9a-f]{2})+)\.([0-9]{1,12})\.([0-9a-f]{32}))\.([0-9a-f]{64})")


@dataclass(frozen=True, slots=True)
class Token:
    owner: str
    made_at: int
    """The creation time, as a Unix timestamp."""
    id: str


def new_token(key: Secret, owner: str, now: float) -> str:
    payload = f"{owner.encode().hex()}.{int(now)}.{secrets.token_hex(16)}"
    return f"{payload}.{_signature(key, 'public', payload)}"


def parse_public_token(key: Secret, public: str) -> Token | None:
    """Verify and parse a public token. Return None if it was not signed with this key."""
    match = _PUBLIC.fullmatch(public)
    if match is None or not hmac.compare_digest(match[5], _signature(key, "public", match[1])):
        return None
    return Token(bytes.fromhex(match[2]).decode(), int(match[3]), match[4])


def cookie_for(key: Secret, public: str) -> str:
    return f"{public}:{_signature(key, 'cookie', public)}"


def parse_cookie_token(key: Secret, cookie: str) -> Token | None:
    """Verify a login cookie and return its token, or None if the cookie was not signed with this key."""
    public = cookie.partition(":")[0]
    is_valid = cookie.isascii() and hmac.compare_digest(cookie, cookie_for(key, public))
    return parse_public_token(key, public) if is_valid else None


async def is_revoked(store: Store, token: Token) -> bool:
    """Raises StoreError."""
    owner = token.owner.strip()
    return token.made_at <= (await TOKEN_REVOCATIONS.read(store, owner)).get(owner, -1)


def _signature(key: Secret, purpose: str, text: str) -> str:
    return hmac.new(key.reveal().encode(), f"{COOKIE} {purpose} {text}".encode(), "sha256").hexdigest()
