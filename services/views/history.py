"""Builds the history page, which describes each audit entry, detection and recovery in one sentence."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from urllib.parse import parse_qsl, unquote

from services.analysis import LIVING_MASTER_PROBLEMS, PROBLEMS
from services.model.keys import InstanceKey
from services.model.records.audit_messages import DowntimeStartedMessage
from services.model.records.recoveries import AuditEntry, FailureDetection, Recovery
from services.model.topology.tree import Topology
from services.store.history import HISTORY_PAGE, HistoryFilter, HistoryRow
from services.views.outcomes import summarize_recovery
from services.views.words import ShortNames, capitalize_first, format_time_of_day

_FINDING_TYPES = ("alias", "cluster", "deposed", "resolve", "witness", "on-failure-detection")
"""The types of audit entries that orchestray generates without a user request."""
_NODE_TYPES = ("leader", "import")
KINDS = ("recovery", "finding", "change", "node")
_SENTENCES = {
    "begin-downtime": "{name} is in downtime: {message}",
    "end-downtime": "The downtime of {name} ended: {message}",
    "begin-maintenance": "{name} is in maintenance: {message}",
    "end-maintenance": "The maintenance of {name} ended: {message}",
    "register-candidate": "{name} has the promotion rule {message}",
    "put-instance-tag": "{name} has the tag {message}",
    "delete-instance-tag": "A tag was removed: {message}",
    "disable-recoveries": "Automatic recovery was switched off: {message}",
    "enable-recoveries": "Automatic recovery was switched on: {message}",
    "set-cluster-alias": "A cluster alias was changed: {message}",
}
_REQUEST = re.compile(r"[A-Z]+ \S*?/api/(?P<path>[^?\s]+?)(?:\?(?P<query>\S*))?(?:, by (?P<by>.+))?")
_SERVER = re.compile(r"([^/]+)/(\d{1,5})(?=/|$)")
_DESCRIPTIONS = {row.code.value: row.description for row in reversed((*PROBLEMS, *LIVING_MASTER_PROBLEMS))}


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryEntry:
    id: int
    at: str
    kind: str
    type: str
    cluster_name: str
    cluster_alias: str
    instance_key: InstanceKey
    recovery_uid: str = ""
    sentence: str


@dataclass(frozen=True, slots=True)
class History:
    entries: tuple[HistoryEntry, ...]
    before: str
    """The cursor for the next page, or "" on the last page."""


def build_history_filter(which: HistoryFilter, kind: str, before: str) -> HistoryFilter:
    """Add a kind and a page cursor to a filter. ``before`` is a time plus the rows to skip at that time."""
    until, _, skip = before.partition("+")
    types = {"finding": _FINDING_TYPES, "node": _NODE_TYPES, "change": _FINDING_TYPES + _NODE_TYPES}
    return replace(
        which,
        until=until or which.until,
        types=types.get(kind, ()),
        without_types=kind == "change",
        audit=kind != "recovery",
        detections=kind in ("", "finding"),
        recoveries=kind in ("", "recovery"),
        skip=int(skip) if skip.isascii() and skip.isdecimal() and len(skip) < 5 else 0,
    )


def build_history_page(
    rows: Sequence[HistoryRow], topology: Topology, name: ShortNames, which: HistoryFilter
) -> History:
    """Build one page of history. ``which`` must be the filter that selected the rows."""
    entries = tuple(_history_entry(row, topology, name) for row in rows)
    if len(entries) < HISTORY_PAGE:
        return History(entries, "")
    last = entries[-1].at
    same = sum(entry.at == last for entry in entries)
    if last == which.until:
        same += which.skip
    return History(entries, f"{last}+{same}")


def _history_entry(row: HistoryRow, topology: Topology, name: ShortNames) -> HistoryEntry:
    if isinstance(row, AuditEntry):
        cluster = topology.cluster_of(row.instance)
        return HistoryEntry(
            id=row.id,
            at=row.at,
            kind="finding" if row.type in _FINDING_TYPES else "node" if row.type in _NODE_TYPES else "change",
            type=row.type,
            cluster_name=cluster.name if cluster is not None else "",
            cluster_alias=cluster.alias if cluster is not None else "",
            instance_key=row.instance,
            sentence=_describe_audit_entry(row, name),
        )
    entry = row.analysis_entry
    failed = entry.analyzed_instance_key
    if isinstance(row, FailureDetection):
        description = _DESCRIPTIONS.get(entry.analysis, entry.analysis)
        sentence = f"{name(failed)}: {description[:1].lower()}{description[1:]}."
    else:
        sentence = summarize_recovery(row, name)
    return HistoryEntry(
        id=row.id,
        at=row.recovery_start_timestamp,
        kind="recovery" if isinstance(row, Recovery) else "finding",
        type=entry.analysis,
        cluster_name=entry.cluster_name,
        cluster_alias=entry.cluster_alias,
        instance_key=failed,
        recovery_uid=row.uid if isinstance(row, Recovery) else "",
        sentence=sentence,
    )


def _describe_audit_entry(entry: AuditEntry, name: ShortNames) -> str:
    message = entry.message.strip().removesuffix(".")
    server = name(entry.instance) if entry.instance.is_server_address else ""
    downtime = DowntimeStartedMessage.decode(message) if entry.type == "begin-downtime" else None
    if downtime:
        why = f": {downtime.reason}" if downtime.reason else ""
        return (
            f"{server} is in downtime until "
            f"{format_time_of_day(downtime.ends_at, entry.at)}{why} ({downtime.owner})."
        )
    if entry.type == "request" and (request := _REQUEST.fullmatch(message)):
        return _describe_request(request, name)
    if entry.type in _SENTENCES:
        return _SENTENCES[entry.type].format(name=server, message=message) + "."
    if entry.type in _NODE_TYPES:
        message = message.replace(" acts with term ", " is the leader in term ")  # the stored text is parsed
        return f"{message}."
    if entry.type in _FINDING_TYPES or entry.type in message:
        return capitalize_first(message) + "."
    about = f" of {server}" if server else ""
    return f"{capitalize_first(entry.type.replace('-', ' '))}{about}: {message}."


def _describe_request(request: re.Match[str], name: ShortNames) -> str:
    """Describe an audited API request: the user, and the command and arguments taken from its URL."""
    command, *words = request["path"].split("/")
    arguments = [
        name.within(unquote(word)) for word in _SERVER.sub(r"\1:\2", "/".join(words)).split("/") if word
    ]
    arguments += (f"{key}: {value}" for key, value in parse_qsl(request["query"] or "") if key != "plan")
    details = f" ({', '.join(arguments)})" if arguments else ""
    return f"{request['by'] or 'An unknown user'} requested {command}{details}."
