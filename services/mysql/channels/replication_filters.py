"""Reads replication filters, and builds the statements that set them. Performs no I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from services.model.external_channel import Filters, ServerFilters
from services.mysql.channels.channel_columns import FILTER_COLUMNS
from services.mysql.connection import Row
from services.mysql.dialect import Dialect
from services.mysql.literals import quoted_text
from services.mysql.protocol.column_values import named_values, text

_COLUMNS = {column.upper(): column for column in FILTER_COLUMNS}


def filters_of(row: Row) -> Filters:
    """Return the filters in a normal form. Rewrite rules keep their order, because the first match wins."""
    rules = ((name, _rules(text(row[name]))) for name in FILTER_COLUMNS if row.get(name))
    return tuple(
        sorted((name, ",".join(values if "Rewrite" in name else sorted(values))) for name, values in rules)
    )


def _rules(value: str) -> list[str]:
    return re.findall(r"\([^)]*\)|[^,]+", value)


def server_filters(
    dialect: Dialect, own: Filters, shown: Sequence[Row], origins: Sequence[Row]
) -> ServerFilters:
    """Return the filters that a new unnamed channel would get, beside ``dialect``'s channel with ``own``.

    ``shown`` and ``origins`` are the results of `Dialect.server_filters` and `Dialect.startup_filters`.
    """
    # MySQL shows them only with performance_schema, from 8.0 on. Otherwise, any of the channel's may be one.
    are_shown = dialect.mariadb or named_values(shown).get("performance_schema") == "ON"
    rules = _from_variables(shown) if are_shown else own
    if not rules:
        return ServerFilters()
    # MariaDB tells the origin only by variable, whichever channel it was last set for.
    # It also truncates the values there, so only the names are compared.
    from_file = dict(rules).keys() & dict(_from_variables(origins)).keys()
    is_lasting = (dialect.mariadb and bool(dialect.channel)) or bool(from_file)
    statements = clear_server_filters(dialect, rules)
    if not dialect.mariadb or not dialect.channel:  # that also clears the channel's filters
        keep = filter_statements(dialect, dict(own))
        statements = [dialect.stop_replica, *statements, *keep, dialect.start_replica]
    script = "; ".join(statements).replace("'", '"')  # the client removes single quotes from errors
    return ServerFilters(rules=rules, is_lasting=is_lasting, removal=script)


def _from_variables(rows: Sequence[Row]) -> Filters:
    named = ((_COLUMNS.get(text(row["Variable_name"]).upper()), row["Value"]) for row in rows)
    return filters_of({column: value for column, value in named if column and value})


def clear_server_filters(dialect: Dialect, filters: Filters) -> list[str]:
    """Return the statements that remove these server-wide filters. On MySQL, no SQL thread may be running."""
    return _statements(dialect, {column: "" for column, _ in filters}, None)


def filter_statements(dialect: Dialect, filters: Mapping[str, str]) -> list[str]:
    """Return the statements that set these filters on the dialect's channel. An empty value removes one."""
    return _statements(dialect, filters, dialect.channel or "")


def _statements(dialect: Dialect, filters: Mapping[str, str], channel: str | None) -> list[str]:
    if not filters:
        return []
    name = quoted_text(channel or "")
    if dialect.mariadb:
        changes = (f"SET GLOBAL {column} = {quoted_text(value)}" for column, value in filters.items())
        select = "SET SESSION default_master_connection = "
        return [select + name, *changes, *([f"{select}''"] if channel else [])]
    lists = (
        f"{column} = ({', '.join(_literal(column, rule) for rule in _rules(value))})"
        for column, value in filters.items()
    )
    scope = f" FOR CHANNEL {name}" if dialect.since >= (8,) and channel is not None else ""
    return [f"CHANGE REPLICATION FILTER {', '.join(lists)}{scope}"]


def _literal(column: str, rule: str) -> str:
    if "Wild" in column:
        return quoted_text(rule)
    if "Rewrite" in column:
        return f"({', '.join(map(_identifier, rule[1:-1].split(',')))})"
    return ".".join(map(_identifier, rule.split(".", 1) if column.endswith("Table") else [rule]))


def _identifier(name: str) -> str:
    return "`" + name.replace("`", "``") + "`"
