"""The secrets used to verify access tokens and requests from other nodes."""

from __future__ import annotations

from services.config import Secret, Settings


def accepted_secrets(own: Secret, settings: Settings) -> tuple[Secret, ...]:
    """Return this node's signing secret, plus the second secret while a rotation is in progress."""
    return (own, settings.RaftSecondSecret) if settings.RaftEnabled and settings.RaftSecondSecret else (own,)
