"""The safety decisions of a rolling restart's client."""

from dataclasses import fields, replace
from types import SimpleNamespace

import pytest

from api.cli.rolling_restart.cluster import Server
from api.cli.rolling_restart.decisions import may_hold_commits, next_command, why_not_begin, why_unsafe

BLANK = Server(**{field.name: "" if field.type == "str" else False for field in fields(Server)})
REPLICA = replace(BLANK, host="a", port=1, is_read_only=True, replication="running")
ERRANT = replace(REPLICA, has_errant_transactions=True)


def state(server=REPLICA, **facts):
    usual = {"refusal": "", "memory_effect": "", "former_master": "m:1", "is_former_master_banned": False}
    return SimpleNamespace(servers={server.name: server}, **usual | {"sees_all_tables": True} | facts)


def command(server, *, is_managed=True, reconciles=False, has_reconciled=False):
    return next_command(
        REPLICA, server, is_managed=is_managed, reconciles=reconciles, has_reconciled=has_reconciled
    )


def test_memory_tables_need_the_flag_which_overrides_nothing_else():
    tables = {"memory_effect": "a restart empties app.t"}
    assert "--empty-memory-tables" in why_not_begin(
        state(**tables), switches_back=False, empties_tables=False
    )
    assert not why_not_begin(state(**tables), switches_back=False, empties_tables=True)
    stopped = state(replace(REPLICA, obstacle="a:1 is down"), **tables)
    assert why_not_begin(stopped, switches_back=False, empties_tables=True) == "a:1 is down"


@pytest.mark.parametrize("empties_tables", [True, False])
def test_only_the_flag_needs_to_see_all_tables(empties_tables):
    why = why_not_begin(state(sees_all_tables=False), switches_back=False, empties_tables=empties_tables)
    assert ("SHOW VIEW" in why) is empties_tables


@pytest.mark.parametrize("switches_back", [True, False])
def test_a_banned_master_matters_only_for_a_switch_back(switches_back):
    why = why_not_begin(
        state(is_former_master_banned=True), switches_back=switches_back, empties_tables=False
    )
    assert ("must_not" in why) is switches_back


def test_new_errant_transactions_stop_the_job_unless_the_node_judges_them():
    assert "has logged transactions" in why_unsafe(REPLICA, ERRANT, reconciles=False)
    assert not why_unsafe(ERRANT, ERRANT, reconciles=False)
    assert not why_unsafe(REPLICA, ERRANT, reconciles=True)
    assert command(ERRANT, reconciles=True, has_reconciled=True) == "reconcile-memory-tables"


def test_a_started_event_scheduler_always_stops_the_job():
    assert "event scheduler" in why_unsafe(REPLICA, replace(REPLICA, runs_events=True), reconciles=True)


def test_only_a_writable_new_semi_sync_source_may_hold_commits():
    source = replace(REPLICA, is_semi_sync_source=True)
    assert may_hold_commits(REPLICA, replace(source, is_read_only=False))
    assert not may_hold_commits(REPLICA, source)


def test_a_server_is_closed_first_and_reconciled_before_it_rejoins():
    old = replace(REPLICA, is_deposed=True, replication="none")
    writable = replace(old, is_read_only=False)
    assert command(replace(writable, is_semi_sync_source=True), reconciles=True) == "disable-semi-sync-master"
    assert command(writable, reconciles=True) == "set-read-only"
    assert command(old, reconciles=True) == "reconcile-memory-tables"
    assert command(old, reconciles=True, has_reconciled=True) == command(old) == "rejoin"


def test_semi_sync_is_left_to_a_policy():
    changed = replace(REPLICA, is_semi_sync_replica=True)
    assert (command(changed), command(changed, is_managed=False)) == ("", "disable-semi-sync-replica")
