"""A fence that fails, because a killed statement is rolling back, lets no unprotected commit through."""

import asyncio
import itertools
import re
import threading
from contextlib import suppress

import pymysql
import pytest

from services.changes.steps.fencing import fence
from services.mysql.errors import StatementError
from services.mysql.session import FencedSession
from tests.support.changes.fakes import FakeLease
from tests.support.changes.recovery_harness import login_of
from tests.support.mysql.servers import connect
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long
ROWS = 400_000


@pytest.mark.parametrize("comment", ["", "\N{GRINNING FACE}"], ids=["ascii", "emoji"])
async def test_semi_sync_stays_on_while_the_master_stays_writable(make_each_topology, comment):
    # On MySQL, killed commits keep their connections, and the pool adds more in each attempt.
    options = {"innodb-buffer-pool-size": "16M", "max-connections": "500"}
    topology = make_each_topology(replicas=1, semi_sync="lossless", options=options)
    master, account, stop, acknowledged = (
        topology.master,
        topology.accounts.application,
        threading.Event(),
        [],
    )
    master.execute(
        "CREATE TABLE app.small (id INT PRIMARY KEY)",
        "CREATE TABLE app.big (id BIGINT AUTO_INCREMENT PRIMARY KEY, v CHAR(64), KEY (v))",
        "CREATE TABLE app.ten (n INT)",
        f"INSERT INTO app.ten VALUES {', '.join(f'({n})' for n in range(10))}",
    )
    topology.replicas[0].execute("STOP REPLICA IO_THREAD")
    ids = itertools.count()

    def batch():
        tables = ", ".join(f"app.ten t{n}" for n in range(8))
        with suppress(pymysql.Error, OSError), connect(master, account, timeout_seconds=300) as link:
            link.query(f"INSERT INTO app.big (v) SELECT SHA2(RAND(), 256) FROM {tables}")

    def write():
        while not stop.wait(0.02):
            with suppress(pymysql.Error, OSError), connect(master, account, timeout_seconds=60) as link:
                link.query(f"INSERT INTO app.small VALUES ({(row := next(ids))}) /* {comment} */")
                acknowledged.append(row)

    def is_large():
        stop.wait(0.2)
        report = master.query("SHOW ENGINE INNODB STATUS")[0]["Status"]
        return any(int(rows) > ROWS for rows in re.findall(r"undo log entries (\d+)", report))

    threads = [threading.Thread(target=work, daemon=True) for work in (batch, *[write] * 30)]
    for thread in threads:
        thread.start()
    try:
        await asyncio.to_thread(wait_until, is_large, 90)
        session = await FencedSession.open(master.key, login_of(topology), FakeLease(), timeout=10)
        try:
            with pytest.raises(StatementError, match="Lock wait timeout"):
                await fence(session, step="1", timeout=10)
        finally:
            await session.close()
        assert master.variable(topology.flavour.to_dialect("rpl_semi_sync_source_enabled")) == "1"
        assert not acknowledged
    finally:
        stop.set()
        master.kill()
        for thread in threads:
            thread.join(10)
