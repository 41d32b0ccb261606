"""Reads external channels from a server's replica status and variables. Performs no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from services.model.addresses import endpoint_matches
from services.model.external_channel import ExternalChannel
from services.model.semi_sync_names import NEW_NAMES, OLD_NAMES
from services.mysql.channels.channel_columns import unknown_settings, unsupported_settings
from services.mysql.channels.channel_options import parse_channel_options
from services.mysql.channels.replica_status import ReplicaStatus
from services.mysql.channels.replication_filters import filters_of, server_filters
from services.mysql.connection import Row
from services.mysql.dialect import Dialect, modern_columns
from services.mysql.literals import is_quotable
from services.mysql.polling.channels_from_rows import channel_from_status
from services.mysql.polling.poll_queries import Topic
from services.mysql.protocol.column_values import flag, named_values, text

_ID_LISTS = re.compile(r"Replicate_(\w+_Ids)")
_ACCOUNT = re.compile(r"'[^'\\]*'@'[^'\\]*'")


def are_external(rows: Sequence[Row], patterns: Sequence[str]) -> bool:
    """Return whether a server replicates, and only from external sources."""
    sources = (ReplicaStatus.of(row).source for row in rows)
    return bool(patterns and rows) and all(endpoint_matches(patterns, source) for source in sources)


def external_channel(columns: Row, answers: Mapping[Topic, list[Row]], dialect: Dialect) -> ExternalChannel:
    """Describe the channel of one status row, given all results of the poll."""
    status, variables = ReplicaStatus.of(columns), answers[Topic.VARIABLES][0]
    channel, row = channel_from_status(status), dict(status.columns)
    for more in (*answers.get(Topic.CONNECTION_SETTINGS, ()), *answers.get(Topic.APPLIER_SETTINGS, ())):
        row |= modern_columns(more) if more["CHANNEL_NAME"] == channel.name else {}
    origins = {part.partition(":")[0].strip() for part in channel.retrieved_gtid_set.split(",")}
    origins.add(str(channel.master_server_id) if "Using_Gtid" in row else channel.master_uuid)
    obstacle = ""
    position = [gtid.split("-") for gtid in filter(None, channel.gtid_io_pos.split(","))]
    for domain, server, _ in position:
        if domain != text(variables.get("gtid_domain_id")) or text(variables["read_only"]) != "0":
            origins.add(server)
        elif server == str(channel.master_server_id) or len(position) == 1:
            obstacle = (
                f"both servers write to GTID domain {domain}; set another gtid_domain_id on all members"
            )
    if not status.uses_gtid:
        option = "MASTER_USE_GTID = slave_pos" if "Using_Gtid" in row else "SOURCE_AUTO_POSITION = 1"
        obstacle = f"it does not use GTID; set {option} on it"
    options, unsupported = dict(_options(row)), unsupported_settings(row)
    if row.get("PRIVILEGE_CHECKS_USER") and "PRIVILEGE_CHECKS_USER" not in options:
        unsupported += ("PRIVILEGE_CHECKS_USER",)
    plugins = named_values(answers.get(Topic.PLUGINS, ()))
    return ExternalChannel(
        name=channel.name,
        source=channel.master_key,
        user=channel.user,
        options=tuple(sorted(options.items())),
        filters=filters_of(row),
        server_filters=server_filters(
            dialect.with_channel_name(channel.name) if is_quotable(channel.name) else dialect,
            filters_of(row),
            answers.get(Topic.SERVER_FILTERS, ()),
            answers.get(Topic.STARTUP_FILTERS, ()),
        ),
        acknowledges=any(flag(plugins.get(names.replica_enabled)) for names in (NEW_NAMES, OLD_NAMES)),
        skipped=skipped_positions(answers.get(Topic.EXTERNAL_POSITIONS, ())),
        unsupported=unsupported,
        unknown=unknown_settings(row),
        receives=not status.is_receiver_stopped or bool(status.io_errno),
        applies=status.is_applying or bool(status.sql_errno),
        is_stopped=status.is_stopped,
        origins=tuple(sorted(origins - {"", "0"})),
        error=channel.last_sql_error or channel.last_io_error,
        obstacle=obstacle,
        unlogged_gtids=in_other_domains(
            text(variables.get("gtid_slave_pos")), text(variables.get("gtid_binlog_state"))
        ),
    )


def in_other_domains(gtids: str, known: str) -> tuple[str, ...]:
    """Return the MariaDB GTIDs whose domain does not occur in ``known``."""
    domains = {gtid.partition("-")[0] for gtid in known.split(",")}
    return tuple(gtid for gtid in gtids.split(",") if gtid and gtid.partition("-")[0] not in domains)


def skipped_positions(rows: Sequence[Row]) -> tuple[tuple[str, str], ...]:
    """Return `ExternalChannel.skipped`, given the result of `Dialect.external_positions`."""
    logged, applied = (_by_domain(text(rows[0][name]) if rows else "") for name in ("logged", "applied"))
    pairs = ((logged[domain], gtid) for domain, gtid in applied.items() if domain in logged)
    return tuple(sorted(pair for pair in pairs if _sequence(pair[0]) < _sequence(pair[1])))


def is_later_position(position: str, other: str) -> bool:
    """Return whether a MariaDB position is ahead of another in some domain, and behind it in none."""
    own = {domain: _sequence(gtid) for domain, gtid in _by_domain(position).items()}
    leads = [own.get(domain, 0) - _sequence(gtid) for domain, gtid in _by_domain(other).items()]
    return any(leads) and min(leads) >= 0


def is_rewound(applied: str, logged: str, server_id: int) -> bool:
    """Return whether a MariaDB position is behind a domain's last logged GTID, which another server wrote."""
    own = _by_domain(applied)
    return any(
        domain in own and _sequence(own[domain]) < _sequence(gtid) and int(gtid.split("-")[1]) != server_id
        for domain, gtid in _by_domain(logged).items()
    )


def with_skipped(position: str, skipped: Iterable[tuple[str, str]]) -> tuple[str, ...]:
    """Return the GTIDs to which a MariaDB position may advance, because it lacks only skipped ones."""
    own, advanced = _by_domain(position), dict[str, str]()
    for logged, applied in sorted(skipped, key=lambda pair: _sequence(pair[1])):
        domain = logged.partition("-")[0]
        if domain in own and _sequence(logged) <= _sequence(own[domain]) < _sequence(applied):
            advanced[domain] = applied
    return tuple(advanced.values())


def _by_domain(position: str) -> dict[str, str]:
    return {gtid.partition("-")[0]: gtid for gtid in position.split(",") if gtid}


def _sequence(gtid: str) -> int:
    return int(gtid.rpartition("-")[2])


def _options(row: Row) -> Iterator[tuple[str, str]]:
    yield from parse_channel_options({name: text(value) for name, value in row.items()}).items()
    yield "DELAY", str(int(row.get("SQL_Delay") or 0))
    if _ACCOUNT.fullmatch(account := text(row.get("PRIVILEGE_CHECKS_USER"))):
        yield "PRIVILEGE_CHECKS_USER", account
    for name, value in row.items():
        if value and (match := _ID_LISTS.fullmatch(name)):
            yield match[1].upper(), f"({','.join(re.findall('[0-9]+', text(value)))})"
