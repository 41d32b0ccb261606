"""Reads external channels from a server's replica status, and builds their filter statements. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence

from services.model.addresses import endpoint_matches
from services.model.external_channel import ExternalChannel
from services.model.keys import InstanceKey
from services.mysql.channel_options import parse_channel_options
from services.mysql.channels_from_rows import channel_from_row
from services.mysql.column_values import text
from services.mysql.connection import Row
from services.mysql.dialect import Dialect, modern_columns
from services.mysql.literals import quoted_text

__all__ = ["are_external", "external_channel", "filter_statements", "filters_of", "in_other_domains"]

_FILTERS = re.compile(r"Replicate_\w+_(DB|Table)")
_ID_LISTS = re.compile(r"Replicate_(\w+_Ids)")
_ACCOUNT = re.compile(r"'[^'\\]*'@'[^'\\]*'")


def are_external(rows: Sequence[Row], patterns: Sequence[str]) -> bool:
    """Return whether a server replicates, and only from external sources."""
    sources = (
        InstanceKey(str(row["Source_Host"]), int(row["Source_Port"])) for row in map(modern_columns, rows)
    )
    return bool(patterns and rows) and all(endpoint_matches(patterns, source) for source in sources)


def external_channel(status: Row, configurations: Sequence[Row], variables: Row) -> ExternalChannel:
    """Describe a channel. ``configurations`` are the rows of `Dialect.channel_tables` for all channels."""
    row = modern_columns(status)
    channel = channel_from_row(row)
    for more in configurations:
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
    if not channel.using_oracle_gtid and not channel.using_mariadb_gtid:
        option = "MASTER_USE_GTID = slave_pos" if "Using_Gtid" in row else "SOURCE_AUTO_POSITION = 1"
        obstacle = f"it does not use GTID; set {option} on it"
    return ExternalChannel(
        name=channel.name,
        source=channel.master_key,
        user=channel.user,
        options=tuple(sorted(_options(row))),
        filters=filters_of(row),
        receives=row["Replica_IO_Running"] != "No" or bool(channel.last_io_errno),
        applies=row["Replica_SQL_Running"] != "No" or bool(channel.last_sql_errno),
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


def _options(row: Row) -> Iterator[tuple[str, str]]:
    yield from parse_channel_options({name: text(value) for name, value in row.items()}).items()
    yield "DELAY", str(int(row.get("SQL_Delay") or 0))
    if _ACCOUNT.fullmatch(account := text(row.get("PRIVILEGE_CHECKS_USER"))):
        yield "PRIVILEGE_CHECKS_USER", account
    for name, value in row.items():
        if value and (match := _ID_LISTS.fullmatch(name)):
            yield match[1].upper(), f"({','.join(re.findall('[0-9]+', text(value)))})"


def filters_of(row: Row) -> tuple[tuple[str, str], ...]:
    rules = ((name, _rules(text(value))) for name, value in row.items() if value and _FILTERS.fullmatch(name))
    return tuple(sorted((name, ",".join(sorted(values))) for name, values in rules))


def _rules(value: str) -> list[str]:
    return re.findall(r"\([^)]*\)|[^,]+", value)


def filter_statements(dialect: Dialect, filters: Mapping[str, str]) -> list[str]:
    """Return the statements that set these filters on the dialect's channel. An empty value removes one."""
    if not filters:
        return []
    name = quoted_text(dialect.channel or "")
    if dialect.mariadb:
        changes = (f"SET GLOBAL {column} = {quoted_text(value)}" for column, value in filters.items())
        select = "SET SESSION default_master_connection = "
        return [select + name, *changes, f"{select}''"]
    lists = (
        f"{column} = ({', '.join(_literal(column, rule) for rule in _rules(value))})"
        for column, value in filters.items()
    )
    scope = f" FOR CHANNEL {name}" if dialect.since >= (8,) else ""
    return [f"CHANGE REPLICATION FILTER {', '.join(lists)}{scope}"]


def _literal(column: str, rule: str) -> str:
    if "Wild" in column:
        return quoted_text(rule)
    if "Rewrite" in column:
        return f"({', '.join(map(_identifier, rule[1:-1].split(',')))})"
    return ".".join(map(_identifier, rule.split(".", 1) if column.endswith("Table") else [rule]))


def _identifier(name: str) -> str:
    return "`" + name.replace("`", "``") + "`"
