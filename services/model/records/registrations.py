"""What people register about servers, pools and clusters: values only. ``services.store`` keeps them.

Times are texts in UTC, ``2026-11-22T20:46:24Z``. A registration has no effect after its end.
"""

from __future__ import annotations

from dataclasses import dataclass

from services.model.keys import InstanceKey
from services.model.records.audit_messages import DowntimeBegun

__all__ = [
    "CandidateRule",
    "Downtime",
    "HostAttribute",
    "HostnameUnresolve",
    "InstanceTag",
    "Maintenance",
    "PoolMember",
    "RecoveriesOff",
]


@dataclass(frozen=True, slots=True, kw_only=True)
class CandidateRule:
    """A registered promotion rule of a server."""

    key: InstanceKey
    promotion_rule: str  # must, prefer, neutral, prefer_not, must_not
    last_suggested: str
    expires_at: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Downtime:
    """A server that is to be left alone until ``ends_at``."""

    key: InstanceKey
    owner: str
    reason: str
    begins_at: str
    ends_at: str

    @property
    def summary(self) -> str:
        """For the audit, when it begins."""
        return DowntimeBegun(self.owner, self.reason, self.ends_at).encode()


@dataclass(frozen=True, slots=True, kw_only=True)
class Maintenance:
    """A person works on a server, and no one else may. ``id`` is 0 before it is stored."""

    id: int = 0
    key: InstanceKey
    owner: str
    reason: str
    begins_at: str
    ends_at: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveriesOff:
    """Automatic recoveries are switched off, of one cluster or of all."""

    cluster_id: str = ""
    """Empty: of all."""
    owner: str = ""
    reason: str = ""
    begins_at: str = ""
    ends_at: str = ""
    """Empty: until they are switched on again."""

    @property
    def details(self) -> str:
        """Who did it, why and until when, to follow "switched off"; "" if nothing of it is known."""
        by = f" by {self.owner}" if self.owner else ""
        why = f" ({self.reason})" if self.reason else ""
        return f"{by}{why}" + (f" until {self.ends_at}" if self.ends_at else "")


@dataclass(frozen=True, slots=True, kw_only=True)
class InstanceTag:
    """A label of a server, with a value or without. A server has each name once."""

    key: InstanceKey
    name: str
    value: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolMember:
    """A server in a pool, of which the whole content is registered at once."""

    pool: str
    key: InstanceKey
    registered_at: str
    expires_at: str


@dataclass(frozen=True, slots=True, kw_only=True)
class HostnameUnresolve:
    """The name by which replicas are to know a host, in place of the one that it resolves to."""

    hostname: str
    unresolved_hostname: str
    registered_at: str
    expires_at: str


@dataclass(frozen=True, slots=True, kw_only=True)
class HostAttribute:
    """A named value of a host, for the programs that set and read it."""

    hostname: str
    name: str
    value: str
    submitted_at: str
