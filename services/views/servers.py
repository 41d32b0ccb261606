"""Determines the status of a server: a colour tone, a short label for its card, and a sentence for lists."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from services.analysis import AnalysisCode, ReplicationAnalysis
from services.analysis.severity import Severity
from services.model.channel import Channel, ThreadState
from services.model.gtid import GtidSet, GtidSyntaxError
from services.model.gtid_text import parse_gtids
from services.model.instance import CheckOutcome, Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.topology.aliases import REBUILDING
from services.views.words import ShortNames, capitalize_first, format_duration, format_time_of_day, pluralize

__all__ = [
    "ServerStatus",
    "StatusContext",
    "count_transactions",
    "effective_lag",
    "link_state",
    "queued_transactions",
    "server_status",
]

_APPLIER_ERRORS = {
    1007: "the database already exists",
    1008: "the database does not exist",
    1032: "a row is missing",
    1050: "the table already exists",
    1051: "the table does not exist",
    1054: "a column is missing",
    1062: "duplicate key",
    1146: "the table does not exist",
    1205: "lock wait timeout",
    1213: "deadlock",
    1236: "its source has purged the binary logs that it needs",
    1396: "a user already exists, or does not exist",
    1451: "foreign key violation",
    1452: "foreign key violation",
    1594: "its relay log cannot be read",
    1677: "column type mismatch",
    1950: "out-of-order GTID",
    3100: "a replication hook failed",
}
_RECEIVER_ERRORS = {
    1045: "access denied for the replication account",
    1130: "the host is not allowed to connect",
    1158: "network error",
    1236: "the source has purged the binary logs that it needs",
    1593: "source and replica have the same server_id",
    2002: "the source is unreachable",
    2003: "the source is unreachable",
    2005: "the name of the source does not resolve",
    2013: "the connection was lost",
    2026: "TLS connection error",
    2061: "the account needs TLS or the source's public key",
    13114: "the source has purged the binary logs that it needs",
}
_TABLE = re.compile(r"on table [`'\"]?(?:[^\s.;`'\"]+[`'\"]?\.)?[`'\"]?([^\s.;`'\"]+)")
_KEY_OF_TABLE = re.compile(r"for key '([^'.]+)\.[^']+'")
_ERROR_CODE = re.compile(r"(?:Error_code: (?:MY-)?|error )0*(\d{4,5})")


def applier_error(server: Instance | Channel) -> str:
    """Summarise the SQL thread's error, such as ``duplicate key in line_items``, or return ""."""
    return _summarize_error(server.last_sql_error, server.last_sql_errno, _APPLIER_ERRORS)


def receiver_error(server: Instance | Channel) -> str:
    return _summarize_error(server.last_io_error, server.last_io_errno, _RECEIVER_ERRORS)


def _summarize_error(text: str, number: int | None, known: dict[int, str]) -> str:
    if not text:
        return ""
    if not number:
        match = _ERROR_CODE.search(text)
        number = int(match[1]) if match else 0
    words = known.get(number, f"error {number}" if number else "an error")
    table = _TABLE.search(text) or _KEY_OF_TABLE.search(text)
    return f"{words} in {table[1]}" if table and number in (1032, 1054, 1062, 1451, 1452, 1677) else words


@dataclass(frozen=True, slots=True)
class ServerStatus:
    tone: str
    brief: str = ""
    sentence: str = ""
    stops: bool = False
    """Whether the server is unreachable or not replicating, which is more serious than lag."""
    is_lag: bool = False
    is_consequence: bool = False
    """Whether the status results from problems on other servers, whose own statuses are more informative."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusContext:
    """The information, apart from the server's own state, that is needed to determine its status."""

    name: ShortNames
    now: str = ""
    reasonable_lag_seconds: int = 10
    findings: Mapping[InstanceKey, ReplicationAnalysis] = field(default_factory=dict)
    stopped_at: Callable[[InstanceKey], str] = lambda _key: ""
    """Returns the time at which a server stopped replicating, or "" if it is unknown."""
    rebuilding: frozenset[InstanceKey] = frozenset()
    held_by: InstanceKey = NO_KEY
    """The failed master of a running recovery. Its replicas are waiting for the new master."""


_HEALTHY = ServerStatus("ok")
_WARNING_LABELS = {
    AnalysisCode.GROUP_QUORUM_LOST: "Cannot commit: its group has no quorum",
    AnalysisCode.COMMITS_BLOCKED: "Cannot commit: too few semi-sync replicas",
    AnalysisCode.CLOSED_MASTER: "Is writable, but a setting keeps applications from writing",
    AnalysisCode.MASTER_LOST_DATA: "Lacks transactions that its replicas have",
    AnalysisCode.UNPROTECTED_MASTER: "Is unprotected: automatic failover is off",
    AnalysisCode.APPLIER_BLOCKED: "Cannot apply: source-side semi-sync is on",
    AnalysisCode.ACKNOWLEDGER_STOPPED: "Depends on a replica whose SQL thread is stopped",
    AnalysisCode.DURABILITY_POLICY_NOT_MET: "Does not meet its durability policy",
    AnalysisCode.EVENTS_ON_REPLICA: "Runs scheduled events, but is not the master",
    AnalysisCode.LEFTOVER_CHANNEL: "Has a leftover replication channel",
    AnalysisCode.EXTERNAL_SOURCE: "Has a problem with its external source",
    AnalysisCode.DUPLICATE_SERVER_ID: "Has replicas that share a server_id",
    AnalysisCode.WRITABLE_REPLICA: "Is a writable replica",
    AnalysisCode.MISSING_PRIVILEGES: "Lacks a privilege that failover needs",
    AnalysisCode.NO_WRITEABLE_MASTER: "Is a read-only master",
}
"""The labels of the structure findings that have warning severity."""


def server_status(server: Instance, about: StatusContext, *, is_old_master: bool = False) -> ServerStatus:
    """Return the server's most severe status. A downtime changes its tone, but does not hide a problem."""
    if server.key in about.rebuilding:
        return ServerStatus("warn", "Being rebuilt", f"{about.name(server.key)} is being rebuilt.")
    if server.is_downtimed and server.downtime_reason == REBUILDING:
        text = f"The rebuild of {about.name(server.key)} did not finish, so its data may be incomplete."
        return ServerStatus("warn", "Rebuild unfinished", text, stops=True)
    status = _old_master_status(server, about) if is_old_master else next(_problems(server, about), _HEALTHY)
    if status.tone == "left" or not (server.is_downtimed or server.maintenance):
        return status
    return _downtime_status(server, status, about)


def _downtime_status(server: Instance, status: ServerStatus, about: StatusContext) -> ServerStatus:
    if server.is_downtimed:
        end = server.downtime_end_timestamp
        until = f" until {format_time_of_day(end, about.now)}" if end else ""
        why = f": {server.downtime_reason}" if server.downtime_reason else ""
        brief, state = f"Downtime{until}{why}", f"is in downtime{until}{why}."
    else:
        brief, state = f"Maintenance: {server.maintenance}", f"is in maintenance: {server.maintenance}."
    if status.brief:
        return replace(status, tone="pause", sentence=f"{status.sentence} It {state}", stops=False)
    return ServerStatus("pause", brief, f"{about.name(server.key)} {state}")


def _old_master_status(server: Instance, about: StatusContext) -> ServerStatus:
    name = about.name(server.key)
    if not server.last_check_outcome.has_replied:
        text = f"{name} is the old master. It will be set read-only if it returns."
        return ServerStatus("left", "Old master, fenced if it returns", text)
    finding = about.findings.get(server.key)
    way_back = (
        f" {capitalize_first(finding.description)}." if finding is not None and finding.description else ""
    )
    state = "read-only" if server.read_only else "still writable"
    return ServerStatus("left", f"Old master, {state}", f"{name} is an old master, {state}.{way_back}")


def _problems(server: Instance, about: StatusContext) -> Iterator[ServerStatus]:
    """Yield the server's problems, most severe first."""
    name = about.name(server.key)
    if server.last_check_outcome is CheckOutcome.UNKNOWN:
        yield ServerStatus("pause", "Not polled yet", f"{name} has not been polled yet.")
        return
    if server.last_check_outcome is not CheckOutcome.OK:
        yield _failed_check_status(server, name, about)
        return
    if about.held_by != NO_KEY and server.master_key == about.held_by:
        yield ServerStatus("pause", "Waiting for the new master", f"{name} is waiting for the new master.")
    if server.is_replica or (server.source_channels and server.leftover_source == NO_KEY):
        yield from _replication_statuses(server, name, about)
    if server.replication_group_name and server.replication_group_member_state != "ONLINE":
        state = server.replication_group_member_state.lower() or "not online"
        yield ServerStatus("warn", f"Group member, {state}", f"{name} is {state} in its group.", stops=True)
    yield from _finding_statuses(server, name, about)
    if server.gtid_errant:
        count = count_transactions(server.gtid_errant, mariadb=False)
        errant = pluralize(count, "errant transaction") if count else "errant transactions"
        yield ServerStatus("warn", errant, f"{name} has {errant}.")


def _failed_check_status(server: Instance, name: str, about: StatusContext) -> ServerStatus:
    outcome, seen = server.last_check_outcome, server.last_seen_timestamp
    if outcome.has_replied or outcome in (CheckOutcome.NOT_MYSQL, CheckOutcome.UNRESOLVED):
        problems = {
            CheckOutcome.DENIED: "refuses orchestray's login",
            CheckOutcome.NOT_MYSQL: "is not a MySQL server",
            CheckOutcome.UNRESOLVED: "has a name that does not resolve",
        }
        problem = problems.get(outcome, "is reachable, but cannot be read")
        return ServerStatus("warn", capitalize_first(problem), f"{name} {problem}.", stops=True)
    since = f" since {format_time_of_day(seen, about.now, seconds=True)}" if seen else ""
    return ServerStatus(
        "down",
        f"Unreachable{since}",
        f"{name} {'has been' if since else 'is'} unreachable{since}.",
        stops=True,
    )


def _replication_statuses(server: Instance, name: str, about: StatusContext) -> Iterator[ServerStatus]:
    at = about.stopped_at(server.key)
    since = f" at {format_time_of_day(at, about.now)}" if at else ""
    verb = "stopped replicating" if since else "is not replicating"
    for channel in server.source_channels or (server,):
        source = about.name(channel.master_key)
        of = f" from {source}" if server.has_several_sources else ""
        if why := applier_error(channel):
            yield ServerStatus("warn", f"Stopped: {why}", f"{name} {verb}{of}{since}: {why}.", stops=True)
        elif (why := receiver_error(channel)) and channel.receiver_state is not ThreadState.RUNNING:
            text = f"{name} cannot replicate from {source}: {why}."
            yield ServerStatus("warn", f"IO thread error: {why}", text, stops=True)
        elif channel.receiver_state is ThreadState.OTHER:
            yield ServerStatus(
                "warn", f"Cannot connect to {source}", f"{name} cannot connect to {source}.", stops=True
            )
        elif ThreadState.STOPPED in (channel.receiver_state, channel.applier_state):
            yield ServerStatus("warn", "Stopped", f"{name} {verb}{of}{since}: it was stopped.", stops=True)
    lag = effective_lag(server)
    if lag is not None and lag > about.reasonable_lag_seconds:
        queued = queued_transactions(server)
        brief = f"{pluralize(queued, 'transaction')} to apply" if queued else f"{format_duration(lag)} behind"
        yield ServerStatus("warn", brief, f"{name} is {format_duration(lag)} behind.", is_lag=True)


def _finding_statuses(server: Instance, name: str, about: StatusContext) -> Iterator[ServerStatus]:
    finding = about.findings.get(server.key)
    if finding is None:
        return
    if finding.severity >= Severity.ERROR:
        text = f"{name}: {finding.description[:1].lower()}{finding.description[1:]}."
        yield ServerStatus("warn", finding.description, text, stops=True, is_consequence=True)
    for code, brief in _WARNING_LABELS.items():
        if code in finding.structure_analysis:
            yield ServerStatus("warn", brief, f"{name} {brief[:1].lower()}{brief[1:]}.", stops=False)


def effective_lag(server: Instance) -> int | None:
    """Return the replication lag in seconds beyond the configured delay, or None if it is unknown."""
    lag = server.replication_lag_seconds
    return None if lag is None else max(0, lag - server.sql_delay_seconds)


def queued_transactions(server: Instance) -> int | None:
    """Return the number of transactions that are retrieved but not yet executed, or None if unknown."""
    if not server.retrieved_gtid_set or not server.using_oracle_gtid:
        return None
    if not server.replication_lag_seconds and server.replication_running:
        return 0
    try:
        return (GtidSet.parse(server.retrieved_gtid_set) - GtidSet.parse(server.executed_gtid_set)).count
    except GtidSyntaxError:
        return None


def count_transactions(gtids: str, *, mariadb: bool) -> int:
    try:
        return parse_gtids(gtids, mariadb=mariadb).count if gtids else 0
    except GtidSyntaxError:
        return 0


def link_state(server: Instance, channel: Instance | Channel, about: StatusContext) -> str:
    lag = effective_lag(server)
    runs = (channel.receiver_state, channel.applier_state) == (ThreadState.RUNNING, ThreadState.RUNNING)
    states = (
        (not channel.master_key.hostname, "group" if server.is_group_member else "none"),
        (about.held_by != NO_KEY and channel.master_key == about.held_by, "held"),
        (channel.receiver_state is ThreadState.OTHER, "cannot connect"),
        (not runs, "stopped"),
        (bool(server.sql_delay_seconds), "delayed"),
        (lag is not None and lag > about.reasonable_lag_seconds, "lags"),
        (server.semi_sync_replica_status, "semi-sync"),
    )
    return next((link for holds, link in states if holds), "replicates")
