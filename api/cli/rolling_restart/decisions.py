"""Decides, without any I/O, whether a job may begin, and what a restarted server needs next."""

from __future__ import annotations

from collections.abc import Iterator

from api.cli.rolling_restart.cluster import Server, State
from services.model.memory_tables import RECONCILE_MEMORY_TABLES

EMPTY_MEMORY_TABLES = "--empty-memory-tables"


def why_not_begin(state: State, *, switches_back: bool, empties_tables: bool) -> str:
    servers = state.servers.values()
    obstacles = [server.obstacle for server in servers if server.obstacle]
    if reason := state.refusal or "; ".join(obstacles or (one.refusal for one in servers if one.refusal)):
        return reason
    if switches_back and state.is_former_master_banned:
        return f"{state.former_master} has the promotion rule must_not: change it, or omit --switch-back"
    if state.memory_effect and not empties_tables:
        return f"{state.memory_effect}: convert to InnoDB, or accept the emptying with {EMPTY_MEMORY_TABLES}"
    if empties_tables and not state.sees_all_tables:
        return f"{EMPTY_MEMORY_TABLES} must see all tables: GRANT SHOW VIEW ON *.* to orchestray's account"
    return ""


def why_unsafe(before: Server, server: Server, *, reconciles: bool) -> str:
    """Return why a restarted server needs a DBA. If the job ``reconciles``, the node judges errant GTIDs."""
    if server.runs_events and not before.runs_events:
        return (
            f"{server.name} has started its event scheduler, which can write to a replica: run `SET GLOBAL "
            "event_scheduler = OFF` there now, and correct its option file"
        )
    if has_new_errant(before, server) and server.is_read_only and not reconciles:
        return f"{server.name} has logged transactions since its restart: see `orchestray show`"
    return ""


def may_hold_commits(before: Server, server: Server) -> bool:
    """Return whether clients may be waiting for commits that disabling semi-sync would confirm."""
    return server.is_semi_sync_source and not before.is_semi_sync_source and not server.is_read_only


def has_new_errant(before: Server, server: Server) -> bool:
    return server.has_errant_transactions and not before.has_errant_transactions


def next_command(
    before: Server, server: Server, *, is_managed: bool, reconciles: bool, has_reconciled: bool
) -> str:
    """Return the command that brings a restarted server closer to its earlier state, or ""."""
    is_due = reconciles and (not has_reconciled or has_new_errant(before, server))
    return next(_commands(before, server, is_managed=is_managed, must_reconcile=is_due), "")


def _commands(before: Server, server: Server, *, is_managed: bool, must_reconcile: bool) -> Iterator[str]:
    # First, because a SQL thread that waits for an acknowledgement blocks the other commands.
    if server.is_semi_sync_source and not before.is_semi_sync_source:
        yield "disable-semi-sync-master"
    if before.is_read_only and not server.is_read_only:
        yield "set-read-only"
    if must_reconcile:  # before the rejoin, which errant transactions would prevent
        yield RECONCILE_MEMORY_TABLES
    if server.is_deposed and server.replication == "none":
        yield "rejoin"
    if not is_managed and not before.is_deposed:  # a policy must record a replica before it acts
        if server.is_semi_sync_replica != before.is_semi_sync_replica:
            yield f"{'enable' if before.is_semi_sync_replica else 'disable'}-semi-sync-replica"
        if before.is_semi_sync_source and not server.is_semi_sync_source:
            yield "enable-semi-sync-master"
    if server.replication == "stopped":
        yield "start-replica"
