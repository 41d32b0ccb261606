"""Builds an `Instance` from poll results, or updates the previous one with the changes. Performs no I/O."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from services.model.coordinates import NO_COORDINATES, BinlogCoordinates
from services.model.instance import Instance
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.reported_replica import DumpThread, ReportedReplica
from services.model.scheduled_event import ScheduledEvent
from services.mysql.clients.processes import (
    Process,
    parse_processes,
)
from services.mysql.connection import Row
from services.mysql.dialect import dialect_for
from services.mysql.polling.channels_from_rows import (
    apply_ciphersuites,
    apply_gtid_assignment,
    apply_replica_status,
    apply_stored_login,
    apply_worker_states,
    format_filter_rules,
    may_hide_lock_wait,
)
from services.mysql.polling.external_channels import are_external, external_channel
from services.mysql.polling.instance_from_rows import (
    apply_galera,
    apply_group,
    apply_master_settings,
    apply_semi_sync,
    apply_settings,
    apply_variables,
)
from services.mysql.polling.poll_queries import CLONE_VARIABLE, NEWER_SOURCE, STRICT_MODE, Topic
from services.mysql.privileges import account_of, is_granted, missing_feature_privileges, missing_privileges
from services.mysql.protocol.column_values import flag, named_values, text

Answers = Mapping[Topic, list[Row]]
_NO_EVENTS = "Waiting on empty queue"
_MAX_GUESSES = 64
_EVENT_TOPICS = frozenset({Topic.EVENTS, Topic.GRANTS, Topic.DUMPS})


def discovered_replicas(
    registered: Iterable[Row],
    dump_threads: Sequence[Process],
    own_port: int,
    *,
    is_listed: bool = True,
    ignores_user: Callable[[str], bool] = lambda _user: False,
) -> tuple[InstanceKey, ...]:
    """Return the replica addresses, based on SHOW REPLICAS (``registered``) and the dump threads.

    A replica that reports a host and port gets that address. Nothing links a replica that reports only a port
    to its dump thread, so the port is tried at the client address of every thread that no named replica
    accounts for. ``services.model.topology.binlog_readers`` sorts out the wrong guesses.

    ``is_listed`` means that SHOW REPLICAS is complete. Every replica registers, so an unlisted dump thread
    then belongs to a binary log reader. Otherwise, as in orchestrator, it is assumed to belong to a replica
    that listens on the same port as this server, provided that it is clear which threads are unlisted.

    Replicas that connect as an ignored user are omitted, but SHOW REPLICAS includes user names only if the
    source is configured to show them.
    """
    rows = registered_replicas(row for row in registered if not ignores_user(str(row.get("User") or "")))
    named = {InstanceKey(row.hostname, row.port) for row in rows if row.hostname and row.port}
    ports = {row.port for row in rows if row.port and not row.hostname}
    if is_listed and not ports:
        return tuple(sorted(named))
    hosts = [thread.origin for thread in dump_threads if not ignores_user(thread.user)]
    if ports:
        # A registration without a UUID may be that of a reader, which can name any host.
        explained = Counter(row.hostname for row in rows if row.port and row.server_uuid)
        origins = set(Counter(hosts) - explained)
        if len(origins) * len(ports) > max(_MAX_GUESSES, len(origins), len(ports)):
            ports = {own_port}
    else:
        spare = [host for host in hosts if all(host != key.hostname for key in named)]
        origins, ports = set(spare) if len(spare) <= len(hosts) - len(named) else set(), {own_port}
    return tuple(sorted(named | {InstanceKey(host, port) for host in origins if host for port in ports}))


def registered_replicas(rows: Iterable[Row]) -> tuple[ReportedReplica, ...]:
    """Return the replicas listed by SHOW REPLICAS, without duplicates: a poll runs the statement twice."""
    return tuple(sorted({_parse_row({name.lower(): value for name, value in row.items()}) for row in rows}))


def _parse_row(row: Row) -> ReportedReplica:
    return ReportedReplica(
        hostname=str(row.get("host") or ""),
        port=int(row.get("port") or 0),
        server_id=int(row.get("server_id") or 0),
        server_uuid=str(row.get("replica_uuid") or row.get("slave_uuid") or ""),
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class DiscoveryPolicy:
    """The settings that control what a poll discovers. They are sent between processes."""

    ignored_users: tuple[str, ...] = ()
    """Regular expressions for user names. A function could not be sent to a probe without its modules."""
    external_sources: tuple[str, ...] = ()
    """Host filters for the sources that are outside every cluster."""
    has_credentials: bool = False
    """Whether a query for replication credentials is configured."""
    watches_events: bool = False
    """Whether to read the scheduled events at every poll instead of once a minute."""
    watches_acknowledgements: bool = False
    """Whether to detect within seconds that commits are waiting for a semi-sync acknowledgement."""

    def ignores_user(self, user: str) -> bool:
        return bool(user) and any(re.search(pattern, user) for pattern in self.ignored_users)


_DEFAULT = DiscoveryPolicy()


def instance_from_poll(
    key: InstanceKey,
    answers: Answers,
    policy: DiscoveryPolicy = _DEFAULT,
    last: tuple[Answers, Instance] | None = None,
) -> Instance:
    """Build an instance from the results of a poll, which must include those of all required queries.

    ``last`` holds the previous results and the instance built from them. Only fields that depend on changed
    results are recomputed. A result counts as unchanged if it is the same object.
    """
    before, instance = last or ({}, Instance(key=key))
    new = {topic for topic, rows in answers.items() if before.get(topic) is not rows}
    instance = _apply_results(instance, answers, set(Topic) if last is None else new, policy)
    if instance.has_innodb_binlog:  # it is as durable as InnoDB, and cannot wait for replicas
        instance = with_fields(instance, {"sync_binlog": 1, "semi_sync_available": False})
    if instance.is_galera_node and Topic.GALERA in answers:
        instance = apply_galera(
            instance, named_values((*answers[Topic.GALERA], *answers[Topic.GALERA_STATUS]))
        )
    if Topic.BLOCKED_HOSTS in new:
        blocked = tuple(text(row["address"]) for row in answers[Topic.BLOCKED_HOSTS])
        instance = with_fields(instance, {"blocked_hosts": blocked})
    if (foreign := _foreign_purged(instance)) != instance.foreign_purged:
        instance = with_fields(instance, {"foreign_purged": foreign})
    if Topic.WRITABLE_START in new:
        is_certain = any(flag(row["is_certain"] or 0) for row in answers[Topic.WRITABLE_START])
        instance = with_fields(instance, {"always_starts_writable": is_certain})
    if new & _EVENT_TOPICS:
        instance = with_fields(instance, _event_fields(instance, answers))
    # Compute the start time once per connection, so that rounding cannot make it fluctuate.
    if last is None and (now := answers[Topic.SETTINGS][0].get("server_time")):
        instance = with_fields(instance, {"started_at": int(now) - instance.uptime_seconds})
    return instance


def _foreign_purged(instance: Instance) -> str:
    if not instance.gtid_purged or instance.is_replica or instance.external_channels or instance.in_group:
        return ""
    sets = (text.strip() for text in instance.gtid_purged.split(","))
    return ",".join(text for text in sets if not text.startswith(instance.server_uuid))


def _apply_results(
    instance: Instance, answers: Answers, new: set[Topic], policy: DiscoveryPolicy
) -> Instance:
    """Update every field of the instance that depends on the ``new`` topics."""

    def changed(*topics: Topic) -> bool:
        return not new.isdisjoint(topics)

    def rows(topic: Topic) -> list[Row]:
        return answers.get(topic, [])

    if changed(Topic.SETTINGS, Topic.MASTER_SETTINGS):
        instance = apply_settings(instance, answers[Topic.SETTINGS][0])
        instance = apply_master_settings(instance, rows(Topic.MASTER_SETTINGS))
    own_id = instance.server_id
    if changed(Topic.VARIABLES):
        instance = apply_variables(instance, answers[Topic.VARIABLES][0])
    if (
        changed(Topic.CHANNELS, Topic.SOURCES, Topic.APPLIERS, Topic.DUMPS)
        or instance.server_id != own_id
        or instance.external_channels
    ):
        instance = _apply_channels(instance, answers, policy)
    if changed(Topic.PLUGINS, Topic.STATUS):
        instance = apply_semi_sync(instance, rows(Topic.PLUGINS), rows(Topic.STATUS))
    if changed(Topic.PLUGINS, Topic.GROUP, Topic.SETTINGS):
        refuses = named_values(rows(Topic.PLUGINS)).get(NEWER_SOURCE) == "OFF"
        instance = with_fields(instance, {"accepts_newer_source": not refuses})
        instance = apply_group(instance, rows(Topic.PLUGINS), rows(Topic.GROUP))
    if changed(Topic.LOG):
        instance = apply_binlog_status(instance, answers[Topic.LOG])
    if changed(Topic.LOG_START):
        instance = with_fields(instance, {"gtid_binlog_start": parse_binlog_start(rows(Topic.LOG_START))})
    if changed(Topic.REGISTERED, Topic.REGISTERED_SINCE, Topic.DUMPS):
        instance = with_fields(instance, _replica_fields(instance.key, answers, policy))
    if changed(Topic.SOURCES, Topic.GRANTS, Topic.PLUGINS, Topic.SETTINGS):
        instance = with_fields(instance, _privilege_fields(instance.version, answers, policy))
    return instance


def _apply_channels(instance: Instance, answers: Answers, policy: DiscoveryPolicy) -> Instance:
    channels = answers[Topic.CHANNELS]
    if are_external(channels, policy.external_sources):
        external = tuple(external_channel(row, answers, dialect_for(instance.version)) for row in channels)
        return with_fields(apply_replica_status(instance, []), {"external_channels": external})
    if instance.external_channels:
        instance = with_fields(instance, {"external_channels": ()})
    stored = answers.get(Topic.SOURCES, [])
    instance = apply_stored_login(
        apply_ciphersuites(apply_replica_status(instance, channels), stored), stored
    )
    if not instance.is_mariadb or may_hide_lock_wait(
        instance.seconds_behind_master, instance.sql_delay_seconds
    ):
        instance = apply_worker_states(instance, _processes(answers))
    return apply_gtid_assignment(
        instance, {text(row["Channel_Name"]) for row in answers.get(Topic.APPLIERS, [])}
    )


def apply_binlog_status(instance: Instance, log: list[Row]) -> Instance:
    """Return the instance with its current binary log position and binary log filters."""
    end = BinlogCoordinates(str(log[0]["File"]), int(log[0]["Position"])) if log else NO_COORDINATES
    filters = format_filter_rules(log[0], ("Binlog_Do_DB", "Binlog_Ignore_DB")) if log else ""
    return with_fields(instance, {"self_coordinates": end, "binlog_filters": filters})


def parse_binlog_start(events: list[Row]) -> str:
    """Return the GTID state at the start of MariaDB's oldest binary log, given the file's first events."""
    return next((text(row["Info"]).strip("[]") for row in events if row["Event_type"] == "Gtid_list"), "")


def _processes(answers: Answers) -> list[Process]:
    return parse_processes(answers.get(Topic.DUMPS, []))


def _replica_fields(key: InstanceKey, answers: Answers, policy: DiscoveryPolicy) -> dict[str, Any]:
    dumps = [process for process in _processes(answers) if process.is_dump_thread]
    registered = [*answers.get(Topic.REGISTERED, []), *answers.get(Topic.REGISTERED_SINCE, [])]
    listed = registered_replicas(registered)
    # Replicas normally share an account, which change data capture tools do not use.
    by_user = Counter(thread.user for thread in dumps if thread.command.endswith(" GTID"))
    unlisted = max(0, max(by_user.values(), default=0) - len(listed)) if listed else 0
    return {
        "unlisted_replicas": unlisted,
        "replicas": discovered_replicas(
            registered,
            dumps,
            key.port,
            is_listed=Topic.REGISTERED in answers and not unlisted,
            ignores_user=policy.ignores_user,
        ),
        "registered_replicas": listed,
        "dump_threads": tuple(sorted(DumpThread(thread.origin, thread.user) for thread in dumps)),
    }


def _event_fields(instance: Instance, answers: Answers) -> dict[str, Any]:
    """Return the scheduled event fields.

    An idle scheduler proves nothing on MariaDB, because its process list is not read at every poll.
    """
    events = (ScheduledEvent(row["db"], row["name"]) for row in answers.get(Topic.EVENTS, []))
    is_idle = not instance.is_mariadb and any(
        one.is_scheduler and one.state == _NO_EVENTS for one in _processes(answers)
    )
    return {
        "scheduled_events": tuple(sorted(events)),
        "sees_all_events": is_idle or is_granted("EVENT", answers.get(Topic.GRANTS, [])),
    }


def _privilege_fields(version: str, answers: Answers, policy: DiscoveryPolicy) -> dict[str, Any]:
    kept = any(row["user"] for row in answers.get(Topic.SOURCES, []))
    missing = missing_privileges(version, answers.get(Topic.GRANTS, []))
    lacking = (missing.description if missing else "", _strict_mode_problem(answers.get(Topic.PLUGINS, [])))
    return {
        "replication_credentials_available": policy.has_credentials or kept,
        "account": account_of(answers.get(Topic.GRANTS, [])),
        "lacking_privileges": "; ".join(filter(None, lacking)),
        "missing_grant": missing.statement if missing else "",
        "lacks_clone_plugin": CLONE_VARIABLE not in named_values(answers.get(Topic.PLUGINS, [])),
        "missing_feature_privileges": missing_feature_privileges(version, answers.get(Topic.GRANTS, [])),
    }


def _strict_mode_problem(variables: list[Row]) -> str:
    """Describe the setting, if any, that blocks all recoveries on the server regardless of privileges."""
    if named_values(variables).get(STRICT_MODE) != "ENFORCING":
        return ""
    return f"GET_LOCK, which {STRICT_MODE}=ENFORCING prohibits: SET GLOBAL {STRICT_MODE} = MASTER"
