"""Records that operators register for servers, pools and clusters. ``services.store`` persists them.

Timestamps are UTC strings, such as ``2026-11-22T20:46:24Z``. An expired registration has no effect.
"""

from __future__ import annotations

from dataclasses import dataclass

from services.model.downtime_kinds import LOST_IN_RECOVERY
from services.model.keys import InstanceKey
from services.model.records.audit_messages import DowntimeStartedMessage


@dataclass(frozen=True, slots=True, kw_only=True)
class CandidateRule:
    key: InstanceKey
    promotion_rule: str  # must, prefer, neutral, prefer_not, must_not
    last_suggested: str
    expires_at: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Downtime:
    """A period during which a server is excluded from automatic changes."""

    key: InstanceKey
    owner: str
    reason: str
    begins_at: str
    ends_at: str

    @property
    def is_for_lost_server(self) -> bool:
        return self.reason == LOST_IN_RECOVERY

    @property
    def summary(self) -> str:
        """Return the audit message for the start of the downtime."""
        return DowntimeStartedMessage(self.owner, self.reason, self.ends_at).encode()


@dataclass(frozen=True, slots=True, kw_only=True)
class Maintenance:
    """An operator's exclusive maintenance lock on a server. ``id`` is 0 until the record is stored."""

    id: int = 0
    key: InstanceKey
    owner: str
    reason: str
    begins_at: str
    ends_at: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveriesDisabled:
    """A record that automatic recoveries are disabled, for one cluster or globally."""

    cluster_id: str = ""
    """The affected cluster, or "" for all clusters."""
    owner: str = ""
    reason: str = ""
    begins_at: str = ""
    ends_at: str = ""
    """The end time, or "" if recoveries stay disabled until they are enabled again."""

    @property
    def details(self) -> str:
        """Return the owner, reason and end time, where known, as a suffix for the words "switched off"."""
        by = f" by {self.owner}" if self.owner else ""
        why = f" ({self.reason})" if self.reason else ""
        return f"{by}{why}" + (f" until {self.ends_at}" if self.ends_at else "")


@dataclass(frozen=True, slots=True, kw_only=True)
class InstanceTag:
    """A tag on a server, with an optional value. Tag names are unique per server."""

    key: InstanceKey
    name: str
    value: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolMember:
    """A server in a pool. All members of a pool are registered together."""

    pool: str
    key: InstanceKey
    registered_at: str
    expires_at: str


@dataclass(frozen=True, slots=True, kw_only=True)
class HostnameUnresolve:
    """The name that replicas should use for a host, instead of its resolved name."""

    hostname: str
    unresolved_hostname: str
    registered_at: str
    expires_at: str


@dataclass(frozen=True, slots=True, kw_only=True)
class HostAttribute:
    """A named attribute of a host, which external programs set and read."""

    hostname: str
    name: str
    value: str
    submitted_at: str
