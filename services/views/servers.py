"""Shows a server's worst finding, or else its planned work, as a tone, a short label and a sentence."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from services.analysis import AnalysisCode
from services.analysis.catalog import Consequence, Severity
from services.analysis.finding import Finding
from services.model.channel import Channel, ThreadState
from services.model.gtid import GtidSet, GtidSyntaxError
from services.model.gtid_text import parse_gtids
from services.model.instance import CheckOutcome, Instance
from services.model.keys import NO_KEY, InstanceKey
from services.views.words import ShortNames, capitalize_first, format_time_of_day, shorten_times

TONES = {Severity.CRITICAL: "down", Severity.WARNING: "warn", Severity.INFO: "ok"}


@dataclass(frozen=True, slots=True)
class ServerStatus:
    tone: str
    brief: str = ""
    sentence: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusContext:
    """The information, apart from the server's own state, that is needed to word its status."""

    name: ShortNames
    now: str = ""
    reasonable_lag_seconds: int = 10
    stopped_at: Callable[[InstanceKey], str] = lambda _key: ""
    """Returns the time at which a server stopped replicating, or "" if it is unknown."""
    rebuilding: frozenset[InstanceKey] = frozenset()
    held_by: InstanceKey = NO_KEY
    """The failed master of a running recovery. Its replicas are waiting for the new master."""


def sentence_of(finding: Finding, about: StatusContext) -> str:
    text = f"{capitalize_first(shorten_times(about.name.within(finding.reason), about.now))}."
    is_stopped = finding.code in (AnalysisCode.REPLICA_FAILED, AnalysisCode.REPLICA_STOPPED)
    at = about.stopped_at(finding.server) if is_stopped else ""
    return f"{text} It stopped replicating at {format_time_of_day(at, about.now)}." if at else text


def server_status(
    server: Instance, findings: Sequence[Finding], about: StatusContext, *, is_old_master: bool = False
) -> ServerStatus:
    """Return the status of a server with these findings. Those about the next failover are the cluster's."""
    worst = next((one for one in findings if one.consequence is not Consequence.FAILOVER), None)
    if worst is None:
        return _planned_status(server, about, is_old_master=is_old_master)
    tone = TONES[worst.severity]
    if worst.severity is Severity.WARNING and (is_old_master or not server.last_check_outcome.has_replied):
        tone = "left" if is_old_master else "down"
    label = shorten_times(worst.label, about.now) or worst.meaning.removesuffix(".")
    return ServerStatus(tone, label[:1].upper() + label[1:], sentence_of(worst, about))


def _planned_status(server: Instance, about: StatusContext, *, is_old_master: bool) -> ServerStatus:
    name, end = about.name(server.key), server.downtime_end_timestamp
    until = f" until {format_time_of_day(end, about.now)}" if end else ""
    why = f": {server.downtime_reason}" if server.downtime_reason else ""
    is_held = about.held_by != NO_KEY and server.master_key == about.held_by
    states = (
        (server.key in about.rebuilding, "Being rebuilt", "is being rebuilt"),
        (server.last_check_outcome is CheckOutcome.UNKNOWN, "Not polled yet", "has not been polled yet"),
        (is_held, "Waiting for the new master", "is waiting for the new master"),
        (is_old_master, "Old master", "is the old master"),
        (server.is_downtimed, f"Downtime{until}{why}", f"is in downtime{until}{why}"),
        (
            server.maintenance,
            f"Maintenance: {server.maintenance}",
            f"is in maintenance: {server.maintenance}",
        ),
    )
    brief, state = next(((brief, state) for holds, brief, state in states if holds), ("", ""))
    return ServerStatus("pause", brief, f"{name} {state}.") if brief else ServerStatus("ok")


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
    lag = server.effective_lag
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
