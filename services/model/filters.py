"""Interprets a replica's replication filters, as ``Instance.replication_filters`` holds them."""

from __future__ import annotations

from services.model.advice import Prose
from services.model.instance import Instance
from services.model.rejoin_state import rebuild_advice

_SYSTEM_SCHEMAS = frozenset({"mysql", "sys", "information_schema", "performance_schema"})
_IGNORING = frozenset({"Replicate_Ignore_DB", "Replicate_Ignore_Table", "Replicate_Wild_Ignore_Table"})
_OF_THE_CHANNEL = {
    "Replicate_Do_Domain_Ids": "DO_DOMAIN_IDS",
    "Replicate_Ignore_Domain_Ids": "IGNORE_DOMAIN_IDS",
    "Replicate_Ignore_Server_Ids": "IGNORE_SERVER_IDS",
}


def _rules(replica: Instance) -> dict[str, list[str]]:
    pairs = (rule.partition("=") for rule in filter(None, replica.replication_filters.split("; ")))
    return {name: values.split(",") for name, _, values in pairs}


def ignores_only_system_schemas(replica: Instance) -> bool:
    """Return whether the replica has filters, and they let all tables of the applications pass."""

    def schema(name: str, value: str) -> str:
        return value if name == "Replicate_Ignore_DB" else value.partition(".")[0].replace("\\_", "_")

    rules = _rules(replica)
    return bool(rules) and all(
        name in _IGNORING and schema(name, value) in _SYSTEM_SCHEMAS
        for name, values in rules.items()
        for value in values
    )


def may_skip_application_rows(replica: Instance, master: Instance) -> bool:
    """Return whether a filter skips logged statements by their default database, whatever they change."""
    return "Replicate_Ignore_DB" in _rules(replica) and master.binlog_format != "ROW"


def filter_removal_advice(replica: Instance) -> str:
    """Say how to remove the filters, or return "" if they are unknown."""
    rules, is_mariadb = _rules(replica), replica.is_mariadb
    if not rules:
        return ""
    has_old_words = is_mariadb or replica.version.startswith("5.")
    word, source = ("SLAVE", "MASTER") if has_old_words else ("REPLICA", "REPLICATION SOURCE")

    def removal(name: str) -> str:
        if name in _OF_THE_CHANNEL:
            return f"CHANGE {source} TO {_OF_THE_CHANNEL[name]} = ()"
        if is_mariadb:
            return f"SET GLOBAL {name.lower()} = ''"
        return f"CHANGE REPLICATION FILTER {name.upper()} = ()"

    threads = " SQL_THREAD" if _OF_THE_CHANNEL.keys().isdisjoint(rules) else ""
    named = (
        [f"SET default_master_connection = '{replica.channel_name}'"]
        if is_mariadb and replica.channel_name
        else []
    )
    statements = "; ".join((*named, f"STOP {word}{threads}", *map(removal, rules), f"START {word}{threads}"))
    return Prose(
        f"to remove the filters, delete them from the option file, and run on {replica.key}: {statements}; ",
        "then, because it lacks what they skipped, ",
        rebuild_advice(replica),
    )
