"""Which statements block setting a master read-only."""

import pytest

from services.mysql.clients.statement_kinds import is_read


@pytest.mark.parametrize(
    "statement",
    [
        "/* job=update */ SELECT 1",
        "-- delete\n# insert\n ((select 1))",
        r"SELECT 'it\'s an update', `delete`, t.update, @insert, REPLACE(a, 'b', 'c') FROM t",
        "WITH x AS (SELECT 1) SELECT * FROM x",
        "SELECT /*!40001 SQL_NO_CACHE */ * FROM t WHERE a = 'truncated update",
        "SHOW CREATE TABLE t",
        "SET STATEMENT max_statement_time = 9 FOR SELECT 1",
    ],
)
def test_read_statements_are_recognised(statement):
    assert is_read(statement)


@pytest.mark.parametrize(
    "statement",
    [
        "/* select */ UPDATE t SET a = 1",
        "WITH x AS (SELECT 1) UPDATE t, x SET a = 1",
        "with x as (select ')') delete from t",
        "SELECT * FROM t FOR UPDATE",
        "/*!50000 INSERT INTO t */ SELECT 1",
        "SET STATEMENT max_statement_time = 9 FOR INSERT `t` (a) SELECT 1",
        "/* truncated select",
        "CALL report()",
        "",
    ],
)
def test_writes_and_unknown_statements_are_not_classified_as_reads(statement):
    assert not is_read(statement)
