"""Tokens of ``AuthenticationMethod`` ``token``, signed with the secret that the nodes share.

The public token, ``owner.time.id.signature``, is good for one login. That gives the cookie ``public:secret``,
which every node can check without the store.
"""

from __future__ import annotations

import hmac
import re
import secrets
from dataclasses import dataclass

from services.config import Secret

__all__ = ["COOKIE", "OWNER_BYTES_MAX", "Token", "cookie_for", "new_token", "token_in", "token_of"]

COOKIE = "access-token"
OWNER_BYTES_MAX = 128
_PUBLIC = re.compile(r"(((?:[0-9a-f]{2})+)\.([0-9]{1,12})\.([0-9a-f]{32}))\.([0-9a-f]{64})")


@dataclass(frozen=True, slots=True)
class Token:
    owner: str
    made_at: int
    """Seconds since 1970."""
    id: str


def new_token(key: Secret, owner: str, now: float) -> str:
    facts = f"{owner.encode().hex()}.{int(now)}.{secrets.token_hex(16)}"
    return f"{facts}.{_signature(key, 'public', facts)}"


def token_of(key: Secret, public: str) -> Token | None:
    """None if it was not made with this key."""
    found = _PUBLIC.fullmatch(public)
    if found is None or not hmac.compare_digest(found[5], _signature(key, "public", found[1])):
        return None
    return Token(bytes.fromhex(found[2]).decode(), int(found[3]), found[4])


def cookie_for(key: Secret, public: str) -> str:
    return f"{public}:{_signature(key, 'cookie', public)}"


def token_in(key: Secret, cookie: str) -> Token | None:
    """None if it was not made with this key."""
    public = cookie.partition(":")[0]
    is_ours = cookie.isascii() and hmac.compare_digest(cookie, cookie_for(key, public))
    return token_of(key, public) if is_ours else None


def _signature(key: Secret, purpose: str, text: str) -> str:
    return hmac.new(key.reveal().encode(), f"{COOKIE} {purpose} {text}".encode(), "sha256").hexdigest()
