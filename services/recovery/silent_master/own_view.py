"""Checks whether this raft member can connect to a master and to some of its replicas.

The leader runs this check itself, and sends the other members a query to do the same. The query and the reply
are JSON, and are exchanged between members of different versions.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Sequence
from typing import Any

from services.analysis import MemberView
from services.host.tasks import TaskSet
from services.host.times import utc_now
from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Login
from services.mysql.errors import ConnectError
from services.mysql.protocol.last_addresses import LastAddress, last_address, remember_address

REPLICAS_MAX = 5
_ERROR_CHARACTERS = 120
_logins = TaskSet()


async def check_master(
    master: InstanceKey, replicas: Sequence[InstanceKey], login: Login, seconds: float
) -> MemberView:
    """Connect to all servers at once. If the master is unreachable, wait for one reachable replica."""
    dialled = replicas[:REPLICAS_MAX]
    master_check = asyncio.ensure_future(_try_connect(master, login, seconds))
    waiting = {asyncio.ensure_future(_is_reachable(key, login, seconds)) for key in dialled}
    tasks: list[asyncio.Task[Any]] = [master_check, *waiting]
    reached = 0
    try:
        outcome, error = await master_check
        if not outcome.has_replied:
            while waiting and not reached:
                done, waiting = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
                reached += sum(task.result() for task in done)
        return MemberView(outcome=outcome, error=error, reached=reached, dialled=len(dialled), at=utc_now())
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _is_reachable(key: InstanceKey, login: Login, seconds: float) -> bool:
    """Return whether the server is reachable, as soon as its greeting arrives. The login continues in the
    background, because aborted handshakes count towards ``max_connect_errors``."""
    known = asyncio.Event()
    task = _logins.start(_try_connect(key, login, seconds, known.set))
    task.add_done_callback(lambda _: known.set())
    await known.wait()
    return not task.done() or task.result()[0].has_replied


async def _try_connect(
    key: InstanceKey, login: Login, seconds: float, greeted: Callable[[], None] = lambda: None
) -> tuple[CheckOutcome, str]:
    try:
        connection = await Connection.open(key, login, timeout=seconds, greeted=greeted)
    except ConnectError as error:
        return error.outcome, error.text[:_ERROR_CHARACTERS]
    connection.abort()
    return CheckOutcome.OK, ""


async def handle_quorum_query(login: Login, question: bytes) -> bytes:
    """Run the check that another member requests, and return the reply. Raises ValueError if invalid."""
    asked = json.loads(question)
    if not isinstance(asked, dict) or asked.get("ask") != "look":
        raise ValueError("the query comes from a different version of orchestray")
    if address := asked.get("address"):
        remember_address(InstanceKey(*asked["master"]), LastAddress(*address))
    seen = await check_master(
        InstanceKey(*asked["master"]),
        [InstanceKey(*pair) for pair in asked["replicas"]],
        login,
        asked["seconds"],
    )
    return json.dumps(
        {"outcome": seen.outcome.value, "error": seen.error, "reached": seen.reached, "dialled": seen.dialled}
    ).encode()


def encode_quorum_query(master: InstanceKey, replicas: Sequence[InstanceKey], seconds: float) -> bytes:
    query = {"ask": "look", "master": _pair(master), "replicas": [*map(_pair, replicas)], "seconds": seconds}
    return json.dumps({**query, "address": last_address(master)}).encode()


def _pair(key: InstanceKey) -> list[Any]:
    return [key.hostname, key.port]


def parse_member_view(answer: bytes) -> MemberView:
    """Parse another member's reply. Raises ValueError, KeyError or TypeError if it is malformed."""
    values = json.loads(answer)
    return MemberView(
        outcome=CheckOutcome(values["outcome"]),
        error=str(values["error"])[:_ERROR_CHARACTERS],
        reached=int(values["reached"]),
        dialled=int(values["dialled"]),
        at=utc_now(),
    )
