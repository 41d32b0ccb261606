"""What Percona Server does differently, imitated on MySQL."""

import asyncio

import pytest

from services.model.commit_wait import WaitCause
from services.mysql.connection import Connection, Login
from services.mysql.dialect import dialect_for
from services.mysql.polling.commit_look import CommitSampler
from tests.support.waiting import wait_until_async

pytestmark = pytest.mark.long

_PROCESSLIST = "information_schema.processlist"
_RENAMED = (
    f"(SELECT ID, TIME, REPLACE(STATE, 'global read', 'table backup') AS STATE FROM {_PROCESSLIST}) AS p"
)


class WithPerconasStates(Connection):
    async def query(self, sql, *, timeout):
        return await super().query(sql.replace(_PROCESSLIST, _RENAMED), timeout=timeout)


async def test_a_write_that_waits_for_a_table_backup_lock_is_reported(stage):
    server, sampler = stage.server(), CommitSampler()
    login, dialect = Login(server.user, server.password), dialect_for(server.variable("version"))
    async with await WithPerconasStates.open(server.key, login, timeout=20) as connection:
        with server.root() as backup:
            backup.query("FLUSH TABLES WITH READ LOCK")
            write = asyncio.ensure_future(asyncio.to_thread(server.execute, "CREATE DATABASE late"))
            await wait_until_async(
                lambda: "Waiting for table backup lock" in str(server.query(f"SELECT * FROM {_RENAMED}"))
            )
            await sampler.take_sample(connection, dialect, timeout=20)
        await write
    assert (sampler.found.cause, sampler.found.sessions) == (WaitCause.READ_LOCK, 1)
