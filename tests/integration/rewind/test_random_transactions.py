"""On random schemas and transactions, an undo restores every row and index, or is refused.

ORCHESTRAY_TEST_REWIND_SEEDS, such as 1000-1199, selects other seeds.
"""

import asyncio
import os
import random as randomness
from contextlib import suppress

import pymysql
import pytest

from services.mysql.binlogs.binlog_dump import dump_tail
from services.mysql.binlogs.row_events import parse_transactions
from services.mysql.binlogs.row_images import UnreadableEventError
from services.mysql.connection import Connection
from tests.integration.rewind.expressions import COLUMNS, DEPENDENT, INDEPENDENT, usable_on
from tests.support.mysql.all_types import column_types, literal

FIRST, LAST = map(int, os.environ.get("ORCHESTRAY_TEST_REWIND_SEEDS", "1-4").split("-"))
LIMITS = {"max_rows": 10_000, "max_bytes": 2**26}
ACTIONS = ("", "", "ON DELETE CASCADE", "ON UPDATE CASCADE", "ON DELETE SET NULL", "ON UPDATE SET NULL")


class Workload:
    def __init__(self, lone, seed):
        self.random = random = randomness.Random(seed)
        types = list(column_types(lone.server.variable("version")).items())
        self.tables = {f"t{number}": random.sample(types, random.randint(1, 14)) for number in range(3)}
        self.time_zone = random.choice(("+00:00", "+02:00", "-09:30"))
        self.depends_on_session = False
        self._is_57, self._storage = lone.server.variable("version").startswith("5."), {}

    def add_expressions(self, lone):
        random = self.random
        for name in self.tables:
            is_dependent = random.random() < 0.1
            text, kind = random.choice(usable_on(lone, DEPENDENT if is_dependent else INDEPENDENT))
            column = f"e {kind} AS ({text}) {random.choice(self._storage[name])}"
            forms = [column, f"{column}, ADD KEY (e)", *([] if "''" in text else [f"KEY (({text}))"])]
            with suppress(pymysql.Error):  # each version forbids some of them
                lone.run(f"ALTER TABLE {name} ADD {random.choice(forms)}")
                self.depends_on_session |= is_dependent
        lone.kept, lone.rows = lone.gtids(), lone.read_rows()

    def schema(self):
        random = self.random
        for number, (name, columns) in enumerate(self.tables.items()):
            parts = ["id INT PRIMARY KEY", "parent INT", "u INT UNIQUE", COLUMNS]
            is_keyless = number == 2 and random.random() < 0.7
            if is_keyless:
                parts[0], parts[2] = "id INT", random.choice(("u INT", "u INT UNIQUE", "u INT, KEY (u)"))
            parts += (f"c{at} {kind}" for at, (kind, _) in enumerate(columns))
            if random.random() < 0.5:
                referenced = f"t{random.randint(0, number - is_keyless)} ({random.choice(('id', 'u'))})"
                parts.append(f"FOREIGN KEY (parent) REFERENCES {referenced} {random.choice(ACTIONS)}")
            may_crash = self._is_57 and " ON " in parts[-1]  # 5.7.20 does, in a cascade to a virtual column
            self._storage[name] = ("STORED",) if may_crash else ("VIRTUAL", "STORED")
            if random.random() < 0.3:
                parts.append(f"g INT AS (u * 2) {random.choice(self._storage[name])}")
            yield f"CREATE TABLE {name} ({', '.join(parts)})"
        if random.random() < 0.4:
            event = random.choice(("INSERT", "UPDATE", "DELETE"))
            yield f"CREATE TRIGGER g AFTER {event} ON t0 FOR EACH ROW UPDATE t2 SET u = u + 100 WHERE id = 1"
        for name in self.tables:
            yield from (self._insert("INSERT IGNORE", name, row) for row in range(1, 9))

    def _insert(self, verb, name, row):
        random, columns = self.random, self.tables[name]
        names = ", ".join(f"c{at}" for at in range(len(columns)))
        values = ", ".join(literal(random, make) for _, make in columns)
        parent = random.choice(("NULL", 1, 2))
        return f"{verb} INTO {name} (id, parent, u, {names}) VALUES ({row}, {parent}, {row}, {values})"

    def _statement(self):
        random = self.random
        name = random.choice(list(self.tables))
        at = random.randrange(len(self.tables[name]))
        change, row = f"c{at} = {literal(random, self.tables[name][at][1])}", random.randint(1, 12)
        return random.choice(
            (
                self._insert("INSERT", name, row),
                self._insert("REPLACE", name, row),
                f"{self._insert('INSERT', name, row)} ON DUPLICATE KEY UPDATE {change}",
                f"UPDATE {name} SET {change} WHERE id <= {row}",
                f"UPDATE {name} SET {random.choice(('id = id', 'u = u'))} + 20 WHERE id = {row}",
                f"DELETE FROM {name} WHERE id % 7 = {row % 7}",
                f"UPDATE {name} SET n = n + 1, d = d + INTERVAL 1 HOUR WHERE id <= {row} LIMIT 3",
                f"INSERT INTO {name} (id) VALUES ({row}), ({row})",
                "SAVEPOINT s",
                "ROLLBACK TO s",
            )
        )

    def write(self, server):
        with server.root() as link:
            for statement in ("SET sql_mode = ''", "SET NAMES utf8mb4", "USE work"):
                link.query(statement)
            link.query(f"SET time_zone = '{self.time_zone}'")
            for _ in range(self.random.randint(1, 5)):
                link.query("BEGIN")
                for _ in range(self.random.randint(1, 4)):
                    with suppress(pymysql.IntegrityError, pymysql.OperationalError):
                        link.query(self._statement())
                link.query("COMMIT")
            link.query("INSERT INTO t1 (id) VALUES (99)")  # so that there is something to undo


@pytest.mark.parametrize("seed", range(FIRST, LAST + 1))
def test_an_undo_restores_every_row_or_is_refused(lone, seed, record_property):
    workload = Workload(lone, seed)
    lone.begin(*workload.schema(), time_zone=workload.time_zone)
    workload.add_expressions(lone)
    workload.write(lone.server)
    before = lone.read_rows(), lone.gtids()
    why = lone.rewind()
    record_property("refusal", why)
    if why:
        reasons = {
            "cascades": not lone.logs_cascades,
            "session": workload.depends_on_session,
            "to itself": True,
        }
        assert any(words in why for words, is_possible in reasons.items() if is_possible), why
        assert (lone.read_rows(), lone.gtids()) == before
    else:
        lone.assert_restored()


def test_truncated_and_corrupt_events_are_refused(lone):
    async def read_events():
        first, *_ = await lone.steps()
        connection = await Connection.open(lone.server.key, lone.environment().login, timeout=10)
        try:
            start = first.options.start
            return await dump_tail(connection, start, mariadb=lone.is_mariadb, max_bytes=2**26, timeout=30)
        finally:
            connection.abort()

    lone.begin(
        "CREATE TABLE t (id INT PRIMARY KEY, v VARCHAR(9), j JSON)", "INSERT INTO t VALUES (1, 'a', '1')"
    )
    lone.run("BEGIN", "UPDATE t SET v = 'bb'", "INSERT INTO t VALUES (2, NULL, '[]')", "COMMIT")
    events = asyncio.run(read_events())
    whole = parse_transactions(events, **LIMITS).transactions
    assert [len(transaction.changes) for transaction in whole] == [2]
    first = next(number for number, event in enumerate(events) if event[4] in (33, 162))
    for number, event in list(enumerate(events))[first:]:
        flipped = (event[:at] + bytes([event[at] ^ 0x11]) + event[at + 1 :] for at in range(len(event)))
        for damaged in (*flipped, *(event[:size] for size in range(len(event)))):
            with pytest.raises(UnreadableEventError):
                parse_transactions([*events[:number], damaged, *events[number + 1 :]], **LIMITS)
        if number > first:
            with pytest.raises(UnreadableEventError, match="incomplete"):
                parse_transactions(events[:number], **LIMITS)
