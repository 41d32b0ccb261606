"""The secrets that a node accepts from other nodes and in access tokens."""

from __future__ import annotations

from services.config import Secret, Settings

__all__ = ["accepted_secrets"]


def accepted_secrets(own: Secret, settings: Settings) -> tuple[Secret, ...]:
    """``own`` is the one with which this node signs. During a rotation there is a second."""
    return (own, settings.RaftSecondSecret) if settings.RaftEnabled and settings.RaftSecondSecret else (own,)
