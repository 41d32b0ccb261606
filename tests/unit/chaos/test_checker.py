"""The checker of the chaos test: histories that violate one rule each, and valid ones that come close."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from tests.chaos.checker import BEHIND_SECONDS, FENCED_SECONDS, LATE_SECONDS, RECONNECT_SECONDS, check
from tests.chaos.history import (
    Election,
    FaultPeriod,
    Healing,
    HealthReport,
    History,
    LockTaken,
    Outage,
    ProcessEvent,
    Registration,
    RegistrationSnapshot,
    Statement,
    read_general_log,
)

A, B = "10.0.0.1:3301", "10.0.0.2:3302"
HEALED = Healing(at=900.0, seconds=3.0)


def history(**fields: object) -> History:
    return History(**{"lossless": True, "healings": [HEALED], **fields})  # type: ignore[arg-type]


def violated_rules(found: History) -> list[str]:
    return [violation.rule for violation in check(found)]


def statement(
    at: float, term: int, server: str = A, text: str = "STOP REPLICA", **fields: object
) -> Statement:
    return Statement(**{
        "at": at, "server": server, "session": (1, term), "term": term, "step": "1", "text": text, **fields,
    })  # type: ignore[arg-type]  # fmt: skip


def make_writable(at: float, term: int, server: str) -> Statement:
    never = "2100-01-01 00:00:00.000000"
    text = f"SET GLOBAL read_only = IF(SYSDATE(6) < '{never}', 0, @@global.read_only)"
    return statement(at, term, server, text)


def set_read_only(at: float, term: int, server: str) -> Statement:
    return statement(at, term, server, "SET GLOBAL super_read_only = 1")


def unreachable(server: str, begin: float, end: float) -> FaultPeriod:
    return FaultPeriod("pause", server, begin, end, (server,))


def test_a_valid_history_has_no_violations() -> None:
    assert check(history(
        statements=[
            statement(1, 1), make_writable(2, 1, A), set_read_only(10, 2, A), make_writable(11, 2, B),
        ],
        elections=[Election(0, "n1", 1, 1), Election(9, "n2", 1, 2)],
        registrations=[Registration(1, 1.1, "rule:a", "prefer", "acknowledged")],
        readings=[RegistrationSnapshot(5, "n1", {"rule:a": "prefer"})],
        writes=10,
    )) == []  # fmt: skip


# Rule I: terms are fenced


@pytest.mark.parametrize("server", [A, B], ids=["on the same server", "on another one"])
def test_a_statement_of_an_older_term_after_a_newer_term_is_a_violation(server: str) -> None:
    assert violated_rules(history(statements=[statement(1.0, 2, A), statement(1.000001, 1, server)])) == ["I"]


def test_a_kill_that_takes_the_lock_is_exempt_from_term_order() -> None:
    taking = statement(1.0, 2, text="KILL 7", step="lock")
    assert check(history(statements=[taking, statement(1.1, 1)])) == []


def test_killing_the_connection_of_a_newer_term_is_a_violation() -> None:
    killed = LockTaken(0.5, A, (1, 7), 2)
    kill = statement(1.0, 1, text="KILL 7", step="lock")
    assert violated_rules(history(locks=[killed], statements=[kill])) == ["I"]
    assert check(history(locks=[replace(killed, term=1)], statements=[kill])) == []
    assert check(history(locks=[replace(killed, session=(2, 7))], statements=[kill])) == [], (
        "the server has restarted since"
    )


# Rule II: one writable server


def test_two_writable_servers_at_once_are_a_violation() -> None:
    statements = [make_writable(1, 1, A), make_writable(2, 2, B)]
    found = violated_rules(history(statements=statements))
    assert found == ["II", "II"], "B was made writable, and A was never set read-only"
    closed = [*statements, set_read_only(3, 2, A)]
    assert violated_rules(history(statements=closed)) == ["II"]


def test_a_promotion_is_valid_if_the_old_master_is_read_only_or_dead() -> None:
    assert (
        check(history(statements=[make_writable(1, 1, A), set_read_only(1.5, 2, A), make_writable(2, 2, B)]))
        == []
    )
    dead = [ProcessEvent(0, A, begins=True), ProcessEvent(1.5, A, begins=False)]
    assert check(history(statements=[make_writable(1, 1, A), make_writable(2, 2, B)], lives=dead)) == []


def test_a_statement_past_its_deadline_makes_no_server_writable() -> None:
    late = replace(make_writable(2, 2, B), text=make_writable(2, 2, B).text.replace("2100", "1969"))
    assert check(history(statements=[make_writable(1, 1, A), late])) == []


LATEST = 10 + RECONNECT_SECONDS + FENCED_SECONDS


@pytest.mark.parametrize(("closed_at", "expected"), [(LATEST - 1, []), (LATEST + 1, ["II"])])
def test_an_unreachable_master_must_be_set_read_only_soon_after_it_returns(
    closed_at: float, expected: list[str]
) -> None:
    found = history(
        statements=[make_writable(1, 1, A), make_writable(5, 2, B), set_read_only(closed_at, 2, A)],
        troubles=[unreachable(A, 4, 10)],
    )
    assert violated_rules(found) == expected


def test_a_server_that_returned_well_before_the_promotion_counts_as_reachable() -> None:
    found = history(
        statements=[make_writable(1, 1, A), make_writable(9, 2, B), set_read_only(10, 2, A)],
        troubles=[unreachable(A, 4, 5)],
    )
    assert violated_rules(found) == ["II"]


def test_another_fault_extends_the_fencing_deadline() -> None:
    other = FaultPeriod("kill", "n1", 9, 60)
    found = history(
        statements=[make_writable(1, 1, A), make_writable(5, 2, B), set_read_only(80, 2, A)],
        troubles=[unreachable(A, 4, 10), other],
    )
    assert check(found) == []


def test_an_unreachable_master_that_stays_writable_is_a_violation() -> None:
    found = history(
        statements=[make_writable(1, 1, A), make_writable(5, 2, B)], troubles=[unreachable(A, 4, 10)]
    )
    assert violated_rules(found) == ["II"]


def test_a_server_that_restarts_writable_must_be_set_read_only() -> None:
    lives = [ProcessEvent(0, A, begins=True, writable=True), ProcessEvent(3, A, begins=False)]
    back = ProcessEvent(8, A, begins=True, writable=True)
    statements = [make_writable(4, 1, B)]
    assert check(history(statements=statements, lives=lives)) == []
    assert violated_rules(history(statements=statements, lives=[*lives, back])) == ["II"]
    assert check(history(statements=[*statements, set_read_only(9, 1, A)], lives=[*lives, back])) == []


def test_the_initial_master_counts_as_writable() -> None:
    lives = [ProcessEvent(0, A, begins=True, writable=True)]
    assert violated_rules(
        history(statements=[make_writable(4, 1, B), set_read_only(5, 1, A)], lives=lives)
    ) == ["II"]


def test_a_server_that_starts_just_before_the_promotion_counts_as_unreachable() -> None:
    lives = [ProcessEvent(3.9, A, begins=True, writable=True)]
    assert check(history(statements=[make_writable(4, 1, B), set_read_only(5, 1, A)], lives=lives)) == []


# Rule III: terms increase


def test_a_decreasing_term_is_a_violation() -> None:
    assert violated_rules(history(elections=[Election(1, "n1", 1, 2), Election(5, "n1", 2, 1)])) == [
        "III",
        "III",
    ]
    assert violated_rules(history(elections=[Election(1, "n1", 1, 2), Election(9, "n2", 1, 1)])) == ["III"]
    assert check(history(elections=[Election(2, "n1", 1, 2), Election(1, "n2", 1, 1)])) == []


def test_a_term_won_twice_is_a_violation() -> None:
    assert violated_rules(history(elections=[Election(1, "n1", 1, 1), Election(9, "n2", 1, 1)])) == ["III"]
    assert violated_rules(history(elections=[Election(1, "n1", 1, 1), Election(9, "n1", 2, 1)])) == ["III"]


# Rule IV: registrations are durable


REQUESTS = [
    Registration(1, 1.1, "rule:a", "prefer", "acknowledged"),
    Registration(100, 100.1, "rule:a", "neutral", "acknowledged"),
]


@pytest.mark.parametrize("known", ["prefer", ""])
def test_losing_an_acknowledged_registration_is_a_violation(known: str) -> None:
    assert violated_rules(
        history(registrations=REQUESTS, readings=[RegistrationSnapshot(200, "n2", {"rule:a": known})])
    ) == ["IV"]


def test_a_snapshot_between_two_registrations_may_show_the_first() -> None:
    assert (
        check(
            history(registrations=REQUESTS, readings=[RegistrationSnapshot(50, "n1", {"rule:a": "prefer"})])
        )
        == []
    )


def test_a_recent_request_without_a_reply_may_or_may_not_take_effect() -> None:
    late = Registration(105, 110, "rule:a", "prefer_not", "unknown")
    for known in ("neutral", "prefer_not"):
        found = history(
            registrations=[*REQUESTS, late], readings=[RegistrationSnapshot(200, "n1", {"rule:a": known})]
        )
        assert check(found) == []
    long_ago = replace(late, sent=100 - LATE_SECONDS - 1, answered=99)
    refused = replace(late, outcome="refused")
    for request in (long_ago, refused):
        found = history(
            registrations=[*REQUESTS, request],
            readings=[RegistrationSnapshot(200, "n1", {"rule:a": "prefer_not"})],
        )
        assert violated_rules(found) == ["IV"]


# Rules V and VI: writes are durable, and the setup heals


def test_lost_writes_are_a_violation_only_with_lossless_semi_sync() -> None:
    assert violated_rules(history(missing=[3, 4])) == ["V"]
    assert check(history(missing=[3, 4], lossless=False)) == []


def test_a_failed_or_missing_healing_phase_is_a_violation() -> None:
    assert violated_rules(history(healings=[HEALED, replace(HEALED, complaint="nobody leads")])) == ["VI"]
    assert violated_rules(history(healings=[])) == ["VI"]


# Reading the general log


DAY = "2026-11-28"
STARTED = f"""\
/usr/sbin/mysqld, Version: 9.7.0 (MySQL). started with:
Tcp port: 3301  Unix socket: mysql.sock
Time                 Id Command    Argument
{DAY}T14:59:59.000001Z\t    9 Connect\torchestray@10.0.0.1 on  using TCP/IP
"""
DEADLINE = f"SYSDATE(6) < '{DAY} 15:00:03.000000'"
GUARD = (
    f"DO IF({DEADLINE} AND IS_USED_LOCK('orchestray:x') = CONNECTION_ID(), 1, (SELECT 1 UNION ALL SELECT 2))"
)
LOCK_QUERY = "SELECT COALESCE(IS_USED_LOCK('orchestray:x:8')) AS newer, GET_LOCK('orchestray:x:7', 0) AS mine"
MAKE_WRITABLE = f"/* orchestray term=7 step=3 */ SET GLOBAL read_only = IF({DEADLINE}, 0, @@global.read_only)"


def query(seconds: str, text: str) -> str:
    return f"{DAY}T15:00:{seconds}0000Z\t    9 Query\t{text}\n"


LOG = (
    STARTED
    + query("00.50", LOCK_QUERY)
    + query("01.00", GUARD)
    + query("01.25", MAKE_WRITABLE)
    + query("01.50", GUARD)
    + query("01.60", "SELECT 1")
    + query("01.70", GUARD)
    + STARTED
    + query("09.00", "/* orchestray term=8 step=lock */ KILL 12")
)


def test_statements_locks_and_guards_are_parsed_from_a_general_log() -> None:
    log = read_general_log(A, LOG.splitlines())
    began = 1795878000.0  # 2026-11-28 15:00 UTC
    assert [(entry.at - began, entry.session, entry.term, entry.step) for entry in log.statements] == [
        (1.25, (1, 9), 7, "3"),
        (9.0, (2, 9), 8, "lock"),
    ]
    assert [entry.makes_writable for entry in log.statements] == [True, False]
    assert [entry.takes_lock for entry in log.statements] == [False, True]
    assert log.locks == (LockTaken(began + 0.5, A, (1, 9), 7),)
    assert (log.guards, log.refused) == (3, 2)


def test_a_saved_history_is_loaded_unchanged(tmp_path: Path) -> None:
    kept = history(
        statements=[make_writable(1, 1, A)], lives=[ProcessEvent(1, A, begins=True)],
        troubles=[unreachable(A, 1, 2)], registrations=REQUESTS,
        readings=[RegistrationSnapshot(1, "n1", {"a": "b"})], elections=[Election(1, "n1", 1, 1)],
        locks=[LockTaken(1, A, (1, 2), 3)],
    )  # fmt: skip
    kept.save(tmp_path / "history.json")
    assert History.load(tmp_path / "history.json") == kept


@pytest.mark.parametrize(("successor", "rules"), [(B, []), ("", ["VII"])])
def test_a_killed_master_must_be_replaced(successor, rules):
    assert violated_rules(history(outages=[Outage(100.0, A, 60.0, successor)])) == rules


@pytest.mark.parametrize(
    ("after", "values", "problem", "rules"),
    [
        (BEHIND_SECONDS + 1, {"ack:1": "new"}, "", []),
        (BEHIND_SECONDS - 1, {"ack:1": "old"}, "", []),
        (BEHIND_SECONDS + 1, {"ack:1": "old"}, "", ["VIII"]),
        (BEHIND_SECONDS - 1, {}, "", ["VIII"]),
        (1, {"ack:1": "new"}, "it is not among the voters", ["VIII"]),
    ],
)
def test_a_healthy_node_must_be_up_to_date_and_able_to_vote(after, values, problem, rules):
    sent = [
        Registration(at, at, "ack:1", value, "acknowledged") for at, value in ((1.0, "old"), (100.0, "new"))
    ]
    report = HealthReport(100.0 + after, "n1", values, problem)
    assert violated_rules(history(registrations=sent, health_reports=[report])) == rules
