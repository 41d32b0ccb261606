"""Who looks at the page, what they may do, and how the page shows things."""

from __future__ import annotations

from typing_extensions import TypedDict

__all__ = ["Session"]


class Session(TypedDict):
    User: str
    """Empty if the method of authentication has no users."""
    MayChange: bool
    NoRecoveryReason: str
    """Why changes are refused to this user."""
    Node: str
    Version: str
    URLPrefix: str
    """``/prefix``, or empty."""
    Time: str
    """UTC, of the node."""
    ReasonableLagSeconds: int
    IsAuditKept: bool
    """False: AuditToBackendDB is off, and the audit is empty."""
    Message: str
    """WebMessage: a text for everybody."""
