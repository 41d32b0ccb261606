"""Rewinds the last transactions of a single server, with the steps that a node runs."""

import asyncio
from collections import Counter
from contextlib import contextmanager
from dataclasses import replace

from services.changes.environments import dry_run_environment
from services.changes.executor import ALL_ACTIONS
from services.changes.sessions import Sessions
from services.changes.step_errors import StepFailedError
from services.changes.steps.rewinding import prepare_undo
from services.inspection.rewind_survey import rewind_notes
from services.model.gtid_text import parse_gtids
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.mysql.binlogs.binlog_dump import dump_transactions, prepare_dump
from services.mysql.connection import Connection
from services.mysql.dialect import dialect_for
from services.mysql.polling.poll import PolledServer
from services.planning.plan import Step
from services.planning.rejoin.rewind import REWINDING
from services.planning.step_options import RewindOptions
from services.sandbox.accounts import Accounts, account_statements
from tests.support.changes.fakes import FakeLease, MemoryJournal
from tests.support.mysql.all_types import read_rows
from tests.support.mysql.servers import Stage
from tests.unit.api.memory_node import settings


class LoneServer:
    def __init__(self, server):
        self.server, self.is_mariadb = server, server.flavour.name == "mariadb"
        accounts, flavour = Accounts.random(), server.flavour
        server.execute(
            *account_statements(accounts, (*flavour.grants, *flavour.healing_grants), flavour.reads)
        )
        account = accounts.orchestray
        self._settings = settings(MySQLTopologyUser=account.user, MySQLTopologyPassword=account.password)

    @property
    def logs_cascades(self):
        return [row["Value"] for row in self.server.query("SHOW VARIABLES LIKE 'innodb_native_fo%'")] == [
            "OFF"
        ]

    def predictions(self):
        """Return the notes of ``orchestray check``."""

        async def work():
            polled = await PolledServer.connect(self.server.key, self.environment().login, timeout=10)
            try:
                server = replace(await polled.poll(timeout=10), is_last_check_valid=True)
            finally:
                polled.connection.abort()
            other = Instance(key=InstanceKey("unreachable", 3306))
            return await rewind_notes(
                [server, other], replace(self._settings, RejoinByRewind=True, RejoinPolicy="auto")
            )

        return "\n".join(asyncio.run(work()))

    def run(self, *statements):
        self.server.execute(
            "SET sql_mode = ''",
            "SET NAMES utf8mb4",
            f"SET time_zone = '{self.time_zone}'",
            "USE work",
            *statements,
        )

    def begin(self, *schema, time_zone="+02:00"):
        """Create a fresh schema. Whatever is written afterwards counts as extra."""
        self.time_zone = time_zone
        self.server.execute("SET GLOBAL read_only = 0", "DROP DATABASE IF EXISTS work")
        self.server.execute(dialect_for(self.server.variable("version")).wipe_binary_logs)
        self.server.execute("CREATE DATABASE work CHARSET utf8mb4")
        self.run(*schema)
        self.kept, self.rows = self.gtids(), self.read_rows()

    def read_rows(self):
        return read_rows(self.server, "work")

    def gtids(self):
        text = self.server.variable("gtid_binlog_state" if self.is_mariadb else "gtid_executed")
        return parse_gtids(text, mariadb=self.is_mariadb)

    def environment(self):
        env = dry_run_environment(self._settings, FakeLease(seconds=600))
        return replace(env, sessions=Sessions(env.login, env.lease, env.timing), journal=MemoryJournal())

    async def steps(self, extra=None):
        extra = extra or self.gtids() - self.kept
        connection = await Connection.open(self.server.key, self.environment().login, timeout=10)
        try:
            request = await prepare_dump(connection, extra)
            dumped = await dump_transactions(connection, request, extra, len, max_bytes=2**30, timeout=60)
        finally:
            connection.abort()
        options = RewindOptions(dumped.start, extra.single_line(), (self.gtids() - extra).single_line())
        return [
            Step(number=number, stage=number, kind=kind, instance=self.server.key, what="", options=options)
            for number, kind in enumerate(REWINDING, 1)
        ]

    def rewind(self, extra=None, before_step=lambda _number: None):
        """Rewind the server, and return "" or the reason of the step that failed."""

        async def work():
            env = self.environment()
            try:
                for step in await self.steps(extra):
                    before_step(step.number)
                    await ALL_ACTIONS[step.kind](step, env)
            except StepFailedError as error:
                return error.reason
            finally:
                await env.sessions.close()
            return ""

        self.server.execute(f"SET GLOBAL {self.server.flavour.read_only.replace('-', '_')} = 1")
        return asyncio.run(work())

    def assert_restored(self):
        assert self.read_rows() == self.rows and self.gtids() == self.kept
        assert self.server.variable(self.server.flavour.read_only.replace("-", "_")) == "1"
        for table in self.rows:
            self._assert_sound_indexes(table)

    def _assert_sound_indexes(self, table):
        """CHECK TABLE misses some wrong entries, so also look up each row's value through each index."""
        with self.server.root() as link, link.cursor() as cursor:

            def query(text):
                cursor.execute(text)
                return cursor.fetchall()

            query(f"SET time_zone = '{self.time_zone}'")
            assert [row["Msg_text"] for row in query(f"CHECK TABLE work.{table}")] == ["OK"]
            for index in query(f"SHOW INDEX FROM work.{table}"):
                key = (index.get("Expression") or f"`{index['Column_name']}`").replace("\\'", "'")
                key = key.encode("latin-1").decode()  # MySQL encodes an expression twice
                source = f"work.{table} FORCE INDEX (`{index['Key_name']}`)"
                scanned = query(f"SELECT {key} AS v FROM work.{table} USE INDEX ()")
                for value, count in Counter(row["v"] for row in scanned if row["v"] is not None).items():
                    lookup = f"SELECT 1 FROM {source} WHERE {key} = {link.escape(value)}"
                    assert len(query(lookup)) >= count, lookup

    def refusal(self, extra=None):
        """Return why the rewind is refused, and assert that it has changed nothing."""
        before = self.read_rows(), self.gtids()
        why = self.rewind(extra)
        assert why and (self.read_rows(), self.gtids()) == before, why
        return why

    def describe(self):
        async def work():
            first, *_ = await self.steps()
            return await prepare_undo(first, self.environment().login, mariadb=self.is_mariadb)

        return asyncio.run(work()).tables

    @contextmanager
    def setting(self, name, value):
        before = self.server.variable(name)
        self.server.execute("SET GLOBAL read_only = 0", f"SET GLOBAL {name} = {value}")
        try:
            yield
        finally:
            self.server.execute("SET GLOBAL read_only = 0")
            self.server.execute(f"SET GLOBAL {name} = {before if before.isdigit() else repr(before)}")


@contextmanager
def lone_server(mysqld, **options):
    stage = Stage(mysqld)
    try:
        yield LoneServer(stage.server({"sync-binlog": "1", **options}))
    finally:
        stage.clear()
