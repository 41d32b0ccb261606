"""Serializes audit log entries and the analysis changelog for the API."""

from __future__ import annotations

from collections.abc import Iterable

from api.wire.codecs import COMPUTED_TIME, key_to_wire
from api.wire.json_types import Audit, Changelog
from services.model.keys import InstanceKey
from services.model.records.recoveries import AuditEntry

__all__ = ["audit_to_wire", "changelog_to_wire"]


def audit_to_wire(entry: AuditEntry) -> Audit:
    return {
        "AuditId": entry.id,
        "AuditTimestamp": entry.at,
        "AuditType": entry.type,
        "AuditInstanceKey": key_to_wire(entry.instance),
        "Message": entry.message,
    }


def changelog_to_wire(key: InstanceKey, changes: Iterable[tuple[str, str]]) -> Changelog:
    """Serialize the changelog of a server from pairs of timestamp and analysis code, oldest first."""
    lines = [f"{COMPUTED_TIME.encode(at)};{code}," for at, code in changes]
    return {"AnalyzedInstanceKey": key_to_wire(key), "Changelog": lines}
