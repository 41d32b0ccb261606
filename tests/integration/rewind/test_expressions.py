"""A rewind accepts only expressions that have the same value in every session."""

import pymysql
import pytest

from services.planning.rejoin import rewind_tables
from services.sandbox.binaries import find_mysqld
from tests.integration.rewind.expressions import COLUMNS, CONVERTED, DEPENDENT, INDEPENDENT, usable_on
from tests.integration.rewind.lone_server import lone_server
from tests.support.mysql.servers import mariadb_or_skip


def change_rows(lone, *definitions):
    parts = ", ".join(("id INT PRIMARY KEY", COLUMNS, *definitions))
    lone.begin(f"CREATE TABLE t ({parts})", "INSERT INTO t (id) VALUES (1), (2), (3)")
    lone.run("DELETE FROM t WHERE id = 1", "UPDATE t SET n = 8, s = 'c' WHERE id = 2")


def has_functional_indexes(lone):
    return not lone.is_mariadb and not lone.server.variable("version").startswith("5.")


def test_arithmetic_strings_json_and_dates_pass(lone):
    columns = [
        f"g{at} {kind} AS ({text}), KEY (g{at})"
        for at, (text, kind) in enumerate(usable_on(lone, INDEPENDENT))
    ]
    indexes = [f"KEY (({text}))" for text in INDEPENDENT if has_functional_indexes(lone) and "''" not in text]
    change_rows(lone, *columns, *indexes, "ratio DOUBLE AS (n / `größe`) STORED")
    assert not lone.predictions() and not lone.rewind()
    lone.assert_restored()


def test_whatever_depends_on_the_session_is_refused(lone):
    definitions = [f"g {kind} AS ({text})" for text, kind in usable_on(lone, DEPENDENT | CONVERTED)]
    if has_functional_indexes(lone):
        definitions += (f"KEY (({text}))" for text in (*DEPENDENT, "n / 3"))
    created = 0
    for definition in definitions:
        try:
            change_rows(lone, definition)
        except pymysql.Error:  # each version forbids some of them
            continue
        created += 1
        assert "may depend on the session" in lone.refusal(), definition
    assert created >= 10


@pytest.mark.long
def test_without_its_check_an_index_is_corrupted_silently(monkeypatch):
    monkeypatch.setattr(rewind_tables, "session_dependency", lambda *_: "")
    with lone_server(find_mysqld("8.0")) as lone:
        change_rows(lone, "KEY ((CAST(doc->>'$.at' AS DATETIME)))")
        assert not lone.rewind() and lone.read_rows() == lone.rows
        with pytest.raises(AssertionError):
            lone.assert_restored()


def test_an_sql_mode_that_changes_values_is_refused(lone):
    change_rows(lone, "g INT AS (n + 1)")
    with lone.setting("sql_mode", "PAD_CHAR_TO_FULL_LENGTH"):
        assert "sql_mode PAD_CHAR" in lone.predictions() and "sql_mode PAD_CHAR" in lone.refusal()
    if not lone.is_mariadb:  # it logs no mode with row events
        mode = "TIME_TRUNCATE_FRACTIONAL" if has_functional_indexes(lone) else "NO_UNSIGNED_SUBTRACTION"
        lone.run(f"SET sql_mode = {mode}", "DELETE FROM t")
        assert mode in lone.refusal()


@pytest.mark.long
def test_the_columns_that_mariadb_11_omits_are_refused_beforehand():
    with lone_server(mariadb_or_skip("11.8")) as lone:
        for column in ("g INT AS (id + 1)", "g TEXT UNIQUE"):
            lone.begin(f"CREATE TABLE t (id INT, {column})")
            lone.run("INSERT INTO t (id) VALUES (1)")
            assert "may omit" in lone.predictions() and "may omit" in lone.refusal()


def test_a_regular_expression_is_refused_only_where_it_obeys_the_session(lone):
    if lone.server.variable("version").startswith("5."):
        pytest.skip("this server lacks the feature")
    change_rows(lone, "g VARCHAR(80) AS (REGEXP_REPLACE(s, 'a', 'b')), KEY (g)")
    assert "REGEXP_REPLACE" in lone.refusal() if lone.is_mariadb else not lone.predictions()
