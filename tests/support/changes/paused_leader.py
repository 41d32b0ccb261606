"""A leader process that holds a fenced session, for tests that pause it.

Run ``python -m tests.support.changes.paused_leader JSON``, with the keys port, user, password and term. It
prints ``ready`` and reads a line. After ``act`` it sends a statement. After ``freeze`` it also stops itself
(SIGSTOP) between the last check of its lease and sending. It then prints the outcome and exits.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from typing import Any

from services.model.keys import InstanceKey
from services.mysql.connection import Login
from services.mysql.session import FencedSession
from tests.support.changes.fakes import FakeLease

STATEMENT = "SET GLOBAL max_connections = 77"


async def main(given: dict[str, Any]) -> None:
    lease = FakeLease(term=given["term"], seconds=60.0)
    login = Login(given["user"], given["password"])
    session = await FencedSession.open(InstanceKey("127.0.0.1", given["port"]), login, lease)
    print("ready", session._connection.thread_id, flush=True)
    order = await asyncio.to_thread(sys.stdin.readline)
    if order.strip() == "freeze":
        query = session._connection.query

        async def frozen_query(sql: str, *, timeout: float) -> Any:
            if STATEMENT in sql:
                os.kill(os.getpid(), signal.SIGSTOP)
            return await query(sql, timeout=timeout)

        session._connection.query = frozen_query  # type: ignore[method-assign]
    try:
        await session.act(STATEMENT, step="1")
    except Exception as error:
        print(type(error).__name__, error, flush=True)
    else:
        print("done", flush=True)
    await session.close()


if __name__ == "__main__":
    asyncio.run(main(json.loads(sys.argv[1])))
