"""What a rewind restores exactly, what it refuses without a change, and what its verification catches."""

import time
from contextlib import ExitStack

import pymysql
import pytest
from pymysql.constants import COMMAND

from services.changes.steps import rewinding
from services.planning.rejoin import rewind_tables
from services.sandbox.accounts import Account
from services.sandbox.binaries import find_mysqld
from tests.integration.rewind.lone_server import lone_server
from tests.support.mysql.servers import connect
from tests.support.waiting import wait_until

TABLE = "CREATE TABLE t (id INT PRIMARY KEY, v INT)", "INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)"
CHANGE = "UPDATE t SET v = v + 1"


def with_child(action):
    child = f"CREATE TABLE child (id INT PRIMARY KEY, t INT, FOREIGN KEY (t) REFERENCES t (id) {action})"
    return *TABLE, child, "INSERT INTO child VALUES (1, 1), (2, 2)"


def only_on(lone, *, mariadb, since=(0,)):
    version = tuple(int(part) for part in lone.server.variable("version").split(".")[:2])
    if lone.is_mariadb != mariadb or version < since:
        pytest.skip("this server lacks the feature")


RESTORED = {
    "triggers": (
        (
            *TABLE,
            "CREATE TABLE log (id INT AUTO_INCREMENT PRIMARY KEY, v INT)",
            "CREATE TRIGGER doubling BEFORE UPDATE ON t FOR EACH ROW SET NEW.v = 2 * NEW.v",
            "CREATE TRIGGER logging AFTER DELETE ON t FOR EACH ROW INSERT INTO log (v) VALUES (OLD.v)",
        ),
        (CHANGE, "DELETE FROM t WHERE id = 2", "INSERT INTO t VALUES (9, 9)"),
    ),
    "restricting keys": (
        with_child(""),
        ("DELETE FROM child WHERE id = 1", "DELETE FROM t WHERE id = 1", "INSERT INTO child VALUES (3, 3)"),
    ),
    "no cascade": (
        with_child("ON DELETE CASCADE ON UPDATE CASCADE"),
        (CHANGE, "INSERT INTO t VALUES (4, 4)", "INSERT INTO child VALUES (4, 4)", "DELETE FROM child"),
    ),
    "generated columns": (
        (
            *TABLE,
            "ALTER TABLE t ADD a INT AS (v + 1) VIRTUAL, ADD b INT AS (v * 2) STORED",
            "CREATE INDEX a ON t (a)",
        ),
        (CHANGE, "DELETE FROM t WHERE id = 1", "INSERT INTO t (id, v) VALUES (7, 7)"),
    ),
    "no key": (
        (*TABLE, "ALTER TABLE t DROP PRIMARY KEY", "INSERT INTO t VALUES (1, 1), (1, 2), (1, NULL)"),
        (CHANGE, CHANGE, "DELETE FROM t WHERE id = 1 LIMIT 1", "INSERT INTO t SELECT * FROM t"),
    ),
    "partitions": (
        (*TABLE, "ALTER TABLE t PARTITION BY HASH (id) PARTITIONS 3"),
        ("UPDATE t SET id = id + 10", "DELETE FROM t WHERE id = 11"),
    ),
    "savepoints": (
        TABLE,
        ("BEGIN", CHANGE, "SAVEPOINT s", "DELETE FROM t", "ROLLBACK TO s", "SAVEPOINT u", CHANGE, "COMMIT"),
    ),
    "shifted unique values": (
        (*TABLE, "ALTER TABLE t ADD UNIQUE (v)"),
        ("UPDATE t SET v = v + 1 ORDER BY v DESC", "REPLACE INTO t VALUES (1, 3)"),
    ),
}


@pytest.mark.parametrize("case", RESTORED)
def test_these_are_restored_exactly(lone, case):
    schema, writes = RESTORED[case]
    lone.begin(*schema)
    assert case == "no cascade" or not lone.predictions()
    lone.run(*writes)
    assert lone.read_rows() != lone.rows
    assert not lone.rewind()
    lone.assert_restored()


def test_mariadb_gets_the_position_of_its_last_shared_transaction(lone):
    only_on(lone, mariadb=True)
    lone.begin("SET server_id = 99999", TABLE[0], "SET server_id = 1", TABLE[1])
    position = lone.server.variable("gtid_binlog_pos")
    lone.run(CHANGE)
    assert not lone.rewind()
    assert {lone.server.variable(f"gtid_{name}_pos") for name in ("binlog", "slave", "current")} == {position}


def test_the_description_counts_the_rows_of_each_table(lone):
    lone.begin(*with_child(""))
    lone.run(CHANGE, "DELETE FROM child WHERE id = 1", "INSERT INTO t VALUES (4, 4)")
    assert lone.describe() == "work.child (1 row deleted), work.t (1 row inserted, 3 rows updated)"


def test_compressed_transactions_and_invisible_columns_are_restored(lone):
    only_on(lone, mariadb=False, since=(8, 0))
    lone.begin(*TABLE, "ALTER TABLE t ADD hidden INT DEFAULT 5 INVISIBLE")
    with lone.setting("binlog_transaction_compression", "ON"):
        lone.run("UPDATE t SET hidden = 6", "DELETE FROM t WHERE id = 1")
        assert not lone.rewind()
        lone.assert_restored()


DIGITS = " UNION ALL ".join(f"SELECT {digit} AS n" for digit in range(11))
MANY = "INSERT INTO t SELECT 10 + a.n + 11 * b.n + 121 * c.n + 1331 * d.n, 0 FROM " + ", ".join(
    f"({DIGITS}) {name}" for name in "abcd"
)
LARGE_KEYLESS = *TABLE, "ALTER TABLE t DROP PRIMARY KEY", MANY, "ANALYZE TABLE t"
REFUSED = {
    "statement": (TABLE, ("SET binlog_format = STATEMENT", CHANGE), "as a statement"),
    "DDL": (TABLE, (CHANGE, "ALTER TABLE t ADD w INT"), "is DDL"),
    "written MyISAM": ((*TABLE, "ALTER TABLE t ENGINE MyISAM"), (CHANGE,), "such as MyISAM"),
    "other MyISAM": ((*TABLE, "CREATE TABLE m (id INT) ENGINE MyISAM"), (CHANGE,), "not InnoDB: work.m"),
    "XA": (
        TABLE,
        ("XA START 'x'", CHANGE, "XA END 'x'", "XA PREPARE 'x'", "XA COMMIT 'x'"),
        "XA transaction",
    ),
    "minimal images": (TABLE, ("SET binlog_row_image = MINIMAL", CHANGE), "lacks some columns"),
    "cascading delete": (with_child("ON DELETE CASCADE"), ("DELETE FROM t WHERE id = 1",), "cascades"),
    "nulling delete": (with_child("ON DELETE SET NULL"), ("DELETE FROM t WHERE id = 1",), "cascades"),
    "cascading update": (with_child("ON UPDATE CASCADE"), ("UPDATE t SET id = 8 WHERE id = 1",), "cascades"),
    "reserved name": (
        (
            "CREATE TABLE aux (id INT PRIMARY KEY)",
            "CREATE TABLE c (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES aux (id) ON DELETE CASCADE)",
            "INSERT INTO aux VALUES (1)",
        ),
        ("DELETE FROM aux",),
        "cascades",
    ),
    "unusual name": ((*TABLE, "RENAME TABLE t TO `t-1`"), ("DELETE FROM `t-1`",), "special characters"),
    "no key": (LARGE_KEYLESS, ("UPDATE t SET v = 9 LIMIT 900",), "no primary key"),
    "outdated statistics": (
        (
            "CREATE TABLE t (id INT, v CHAR(255) CHARSET latin1) STATS_AUTO_RECALC = 0",
            *[MANY] * 3,
            "FLUSH LOCAL TABLES",
        ),
        ("UPDATE t SET v = 9 LIMIT 200",),
        "no primary key",
    ),
    "row that refers to itself": (
        (*TABLE, "ALTER TABLE t ADD FOREIGN KEY (v) REFERENCES t (id) ON DELETE SET NULL"),
        ("DELETE FROM t WHERE id = 1",),
        " cascades ",
    ),
    "system table": (TABLE, ("INSERT INTO mysql.time_zone_leap_second VALUES (UNIX_TIMESTAMP(), 1)",), ""),
    "time zone": (
        (*TABLE, "ALTER TABLE t ADD at TIMESTAMP NULL, ADD day DATE AS (DATE(at)) VIRTUAL"),
        (CHANGE,),
        "the TIMESTAMP column at",
    ),
    "document ids": (
        (*TABLE, "ALTER TABLE t ADD FTS_DOC_ID BIGINT UNSIGNED NOT NULL DEFAULT 1"),
        (CHANGE,),
        "FTS_DOC_ID",
    ),
    "too many rows": (TABLE, (MANY,), "more than 10000 rows"),
}
PREDICTED = "other MyISAM", "unusual name", "time zone", "document ids"


@pytest.mark.parametrize("case", REFUSED)
def test_these_transactions_are_refused(lone, case):
    schema, writes, words = REFUSED[case]
    if case == "reserved name":
        only_on(lone, mariadb=False, since=(8, 0))
    lone.begin(*schema)
    if words == "cascades" and lone.logs_cascades:
        assert not lone.predictions()
        lone.run(*writes)
        assert not lone.rewind()
        lone.assert_restored()
        return
    if case in PREDICTED or words == "cascades":
        assert words in lone.predictions()
    lone.run(*writes)
    assert words in lone.refusal()


def test_a_transaction_without_rows_needs_no_undo(lone):
    lone.begin(*TABLE)
    with lone.server.root() as link:
        link.query("BEGIN")
        with pytest.raises(pymysql.IntegrityError):
            link.query("INSERT INTO work.t VALUES (4, 4), (1, 1)")
        for statement in ("SAVEPOINT s", "INSERT INTO work.t VALUES (5, 5)", "ROLLBACK TO s", "COMMIT"):
            link.query(statement)
    if not lone.is_mariadb:
        lone.run(f"SET gtid_next = '{lone.server.variable('server_uuid')}:999'", "BEGIN", "COMMIT")
    assert lone.describe() == "no rows"
    assert not lone.rewind()
    lone.assert_restored()


def test_hidden_events_and_large_keyless_tables_are_predicted(lone, monkeypatch):
    lone.begin(*LARGE_KEYLESS)
    assert not lone.predictions()
    monkeypatch.setattr(rewind_tables, "_MAX_SCANNED_ROWS", 100_000)
    assert "a large table that has no primary key: work.t" in lone.predictions()
    lone.begin("CREATE EVENT e ON SCHEDULE EVERY 1 DAY STARTS NOW() + INTERVAL 1 DAY DO DO 1")
    with lone.setting("event_scheduler", "ON"):
        wait_until(lambda: "scheduled events that orchestray's account cannot see" in lone.predictions())


def test_a_slow_undo_is_rolled_back(lone, monkeypatch):
    monkeypatch.setattr(rewinding, "_UNDO_SECONDS", 0.01)
    lone.begin(*LARGE_KEYLESS)
    lone.run("INSERT INTO t SELECT -id, 0 FROM t LIMIT 200")
    assert "takes longer than" in lone.refusal()
    assert lone.server.variable(lone.server.flavour.read_only.replace("-", "_")) == "1"


@pytest.mark.long
def test_a_cascade_is_refused_if_it_was_not_logged_before_the_restart(mysqld):
    with lone_server(mysqld, **{"loose-innodb-native-foreign-keys": "ON"}) as lone:
        lone.begin(*with_child("ON DELETE CASCADE"))
        assert "cascades: work.t" in lone.predictions()
        lone.run("DELETE FROM t WHERE id = 1")
        lone.server.options["loose-innodb-native-foreign-keys"] = "OFF"
        lone.server.restart()
        assert lone.logs_cascades and "cascades" in lone.refusal()


@pytest.mark.parametrize(
    ("name", "value"),
    [("sync_binlog", 0), ("innodb_flush_log_at_trx_commit", 2), ("binlog_row_image", "MINIMAL")],
)
def test_these_settings_are_refused(lone, name, value):
    lone.begin(*TABLE)
    lone.run(CHANGE)
    with lone.setting(name, value):
        assert f"{name} is {value}" in lone.refusal()


def test_a_log_without_checksums_and_a_row_beyond_the_packet_limit_are_refused(lone):
    with lone.setting("binlog_checksum", "NONE"):
        lone.begin(*TABLE)
        lone.run(CHANGE)
    assert "checksum" in lone.refusal()
    lone.begin("CREATE TABLE b (id INT PRIMARY KEY, v LONGBLOB)")
    lone.run("INSERT INTO b VALUES (1, REPEAT('x', 900000))")
    with lone.setting("max_allowed_packet", 2**20):
        assert "max_allowed_packet" in lone.refusal()


def test_a_shared_transaction_after_an_extra_one_is_refused(lone):
    lone.begin(*TABLE)
    lone.run(CHANGE)
    extra = lone.gtids() - lone.kept
    lone.run(CHANGE)
    assert "follows an extra transaction" in lone.refusal(extra)


def test_open_and_prepared_transactions_are_refused(lone, monkeypatch):
    monkeypatch.setattr(rewinding, "_ROLLBACK_SECONDS", 0.2)
    lone.begin(*TABLE)
    with lone.server.root() as link:
        lone.run("UPDATE t SET v = 0 WHERE id = 1")
        link.query("BEGIN")
        link.query("UPDATE work.t SET v = 0 WHERE id = 2")
        time.sleep(0.2)  # InnoDB renews its list of transactions only after 0.1 s without a reader
        assert "open transaction" in lone.refusal()
    lone.begin(*TABLE, "XA START 'y'", "DELETE FROM t WHERE id = 3", "XA END 'y'", "XA PREPARE 'y'")
    try:
        lone.run("UPDATE t SET v = 0 WHERE id = 1")
        assert "prepared XA" in lone.refusal()
    finally:
        lone.server.execute("SET GLOBAL read_only = 0", "XA ROLLBACK 'y'")


def test_a_functional_index_is_refused_only_if_it_depends_on_the_time_zone(lone):
    only_on(lone, mariadb=False, since=(8, 0))
    lone.begin(*TABLE, "ALTER TABLE t ADD at TIMESTAMP NULL, ADD KEY ((v + 1))")
    lone.run(CHANGE)
    assert not lone.rewind()
    lone.begin(*TABLE, "ALTER TABLE t ADD at TIMESTAMP NULL, ADD KEY ((DATE(at)))")
    lone.run(CHANGE)
    assert "the TIMESTAMP column at" in lone.refusal()


def test_a_privileged_job_cannot_write_during_the_undo_and_a_long_query_delays_nothing(lone, monkeypatch):
    async def apply_after_a_heartbeat(*arguments):
        with pytest.raises(pymysql.OperationalError):
            earlier.query("UPDATE work.t SET v = 0")
        if not lone.is_mariadb:
            with connect(lone.server, job) as later, pytest.raises(pymysql.Error, match="READ ONLY"):
                later.query("UPDATE work.t SET v = 0")
        await apply(*arguments)

    def query_before_the_reset(number):
        if number == 3:
            reader = cleanup.enter_context(connect(lone.server, job))
            reader._execute_command(COMMAND.COM_QUERY, "SELECT SLEEP(20) FROM work.t")
            wait_until(lambda: "User sleep" in str(lone.server.query("SHOW PROCESSLIST")), 10)

    job, apply = Account("job", "job"), rewinding._apply
    monkeypatch.setattr(rewinding, "_apply", apply_after_a_heartbeat)
    lone.begin(*TABLE, "CREATE USER job IDENTIFIED BY 'job'", "GRANT ALL ON *.* TO job")
    lone.run(CHANGE)
    with ExitStack() as cleanup:
        earlier = cleanup.enter_context(connect(lone.server, job))
        assert not lone.rewind(before_step=query_before_the_reset)
    lone.assert_restored()
    lone.server.execute("SET GLOBAL read_only = 0")
    with connect(lone.server, job) as later:
        later.query("UPDATE work.t SET v = 0")


def test_partial_json_and_tagged_gtids_are_refused(lone):
    only_on(lone, mariadb=False, since=(8, 0))
    lone.begin(
        "CREATE TABLE j (id INT PRIMARY KEY, v JSON)",
        """INSERT INTO j VALUES (1, '{"a": 1, "b": "long text"}')""",
    )
    lone.run("SET binlog_row_value_options = PARTIAL_JSON", "UPDATE j SET v = JSON_SET(v, '$.a', 2)")
    assert "partial JSON" in lone.refusal()
    if not lone.server.variable("version").startswith("8.0"):
        lone.begin(*TABLE)
        lone.run("SET gtid_next = 'AUTOMATIC:admin'", CHANGE)
        assert "tagged GTID" in lone.refusal()
        lone.begin(*TABLE, "SET gtid_next = 'AUTOMATIC:admin'", CHANGE)
        lone.run(CHANGE)
        assert "tagged GTID" in lone.refusal()


def test_the_features_of_mariadb_are_refused(lone):
    only_on(lone, mariadb=True)
    for schema, write, words in (
        (("CREATE SEQUENCE s NOCACHE",), "SELECT NEXTVAL(s)", "sequence"),
        ((*TABLE, "ALTER TABLE t ADD SYSTEM VERSIONING"), CHANGE, "system versioned"),
        ((*TABLE, "ALTER TABLE t ADD z TEXT COMPRESSED"), CHANGE, "unsupported type"),
    ):
        lone.begin(*schema)
        assert words.replace("unsupported type", "compressed column") in lone.predictions()
        lone.run(write)
        assert words in lone.refusal()
    lone.begin(*TABLE, "ALTER TABLE t ADD z TEXT")
    with lone.setting("log_bin_compress", "ON"):
        lone.run("UPDATE t SET z = REPEAT('x', 1000)")
    assert "log_bin_compress" in lone.refusal()
    lone.begin(*TABLE)
    lone.run(CHANGE)
    with lone.setting("slave_run_triggers_for_rbr", "ENFORCE"):
        assert "slave_run_triggers_for_rbr" in lone.refusal()


@pytest.mark.long
def test_a_log_filter_a_missing_grant_and_a_second_domain_are_refused(any_binary):
    with lone_server(any_binary, **{"binlog-ignore-db": "scratch"}) as lone:
        lone.begin(*TABLE)
        lone.run(CHANGE)
        assert "filters" in lone.refusal()
        if lone.is_mariadb:
            lone.run("SET gtid_domain_id = 3", CHANGE)
            assert "several GTID domains" in lone.refusal()
        lone.begin(*TABLE, "REVOKE REFERENCES ON *.* FROM orchestray")
        lone.run(CHANGE)
        assert "GRANT REFERENCES ON *.*" in lone.refusal()


@pytest.mark.long
def test_an_encrypted_log_is_refused(tmp_path):
    options = {"early-plugin-load": "keyring_file.so", "keyring-file-data": str(tmp_path / "keys")}
    with lone_server(find_mysqld("8.0"), **options, **{"binlog-encryption": "ON"}) as lone:
        lone.begin(*TABLE)
        lone.run(CHANGE)
        assert "encrypt" in lone.refusal()


def test_without_its_check_a_cascade_diverges_silently(lone, monkeypatch):
    monkeypatch.setattr(rewind_tables, "_cascade_problems", lambda *_: ())
    lone.begin(*with_child("ON DELETE CASCADE"))
    lone.run("DELETE FROM t WHERE id = 1")
    assert not lone.rewind()
    assert (lone.read_rows() == lone.rows) == lone.logs_cascades


@pytest.mark.parametrize(
    ("step", "statements", "words"),
    [
        (
            1,
            ("SET sql_log_bin = 0", "UPDATE t SET v = 77 WHERE id = 1"),
            "has not restored the rows of work.t",
        ),
        (2, ("INSERT INTO t VALUES (50, 50)",), "2 transactions followed"),
        (3, ("INSERT INTO t VALUES (50, 50)",), "written to after the undo"),
    ],
)
def test_another_write_fails_the_rewind_and_keeps_the_binary_logs(lone, step, statements, words):
    def write(number):
        if number == step:
            lone.run(*([] if lone.is_mariadb else ["SET GLOBAL super_read_only = 0"]), *statements)

    lone.begin(*TABLE)
    lone.run(CHANGE)
    original = lone.gtids()
    assert words in lone.rewind(before_step=write)
    assert lone.gtids() >= original
