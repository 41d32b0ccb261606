"""The JSON type for a web session: the user, the user's permissions, and the display settings."""

from __future__ import annotations

from typing_extensions import TypedDict

__all__ = ["Session"]


class Session(TypedDict):
    User: str
    """Empty if the authentication method does not identify users."""
    MayChange: bool
    WhyNot: str
    """The reason why this user is not allowed to make changes."""
    Node: str
    Version: str
    URLPrefix: str
    """The URL prefix with its leading slash, or an empty string."""
    Time: str
    """The current time on the node, in UTC."""
    ReasonableLagSeconds: int
    IsAuditKept: bool
    """False if AuditToBackendDB is disabled, in which case the audit log is empty."""
    Message: str
    """The WebMessage setting, which is shown to all users."""
