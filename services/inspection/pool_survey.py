"""Tells ``orchestray check`` which servers could not be polled or fenced while their thread pool is full."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from services.config import Settings
from services.model.advice import Advice
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.plurals import name_list
from services.model.versions import Version
from services.mysql.connection import Connection, Login
from services.mysql.errors import ConnectError, MySQLError
from services.mysql.privileges import SHOW_GRANTS, account_of, is_granted
from services.mysql.protocol.admin_port import AdminPort
from services.policies.polling import login

_SECONDS = 5.0
_POOLS = ("pool-of-threads", "loaded-dynamically")
"""The values of ``thread_handling`` on MariaDB and Percona Server, and with MySQL Enterprise's plugin."""
_NEEDS_PRIVILEGE = 1227
_PRIORITY, _PRIORITY_SINCE = "TP_CONNECTION_ADMIN", (8, 0, 31)
_LIMIT = "SHOW GLOBAL VARIABLES LIKE 'thread_pool_max_transactions_limit'"
_RISK = "while the pool is full, a master looks dead, is replaced without being fenced, and can still commit"


async def pool_problems(servers: Sequence[Instance], settings: Settings) -> list[Advice]:
    """Replicas are included, because each may become the master."""
    polled = [server for server in servers if server.is_last_check_valid and not server.in_group]
    obstacles = await asyncio.gather(*(_obstacle(server, login(settings)) for server in polled))
    found: dict[Advice, list[InstanceKey]] = {}
    for server, obstacle in zip(polled, obstacles, strict=True):
        if obstacle is not None and len(servers) > 1:
            found.setdefault(obstacle, []).append(server.key)
    return [
        *(
            Advice(f"the thread pool of {name_list(keys)} {obstacle.cause}: {_RISK}", obstacle.fix)
            for obstacle, keys in found.items()
        ),
        *await _priority_problems(polled, login(settings)),
    ]


async def _priority_problems(servers: Sequence[Instance], credentials: Login) -> list[Advice]:
    """MySQL's own pool limits the running transactions, and exempts only an account with this privilege."""
    accounts = await asyncio.gather(*(_limited_account(server, credentials) for server in servers))
    keys = [server.key for server, account in zip(servers, accounts, strict=True) if account]
    return [
        Advice(
            f"the thread pool of {name_list(keys)} queues orchestray behind the clients, so a pile-up on a "
            "lock makes the server look unreachable",
            f"on the master: GRANT {_PRIORITY} ON *.* TO {account}",
        )
        for account in sorted(set(filter(None, accounts)))
    ]


async def _limited_account(server: Instance, credentials: Login) -> str:
    if server.is_mariadb:
        return ""
    try:
        async with await Connection.open(server.key, credentials, timeout=_SECONDS) as connection:
            limits, grants = await connection.query(f"{_LIMIT}; {SHOW_GRANTS}", timeout=_SECONDS)
    except MySQLError:
        return ""
    is_known = Version.parse(server.version).numbers >= _PRIORITY_SINCE
    return account_of(grants) if limits and is_known and not is_granted(_PRIORITY, grants) else ""


async def _obstacle(server: Instance, credentials: Login) -> Advice | None:
    try:
        async with await Connection.open(server.key, credentials, timeout=_SECONDS) as connection:
            (row,), grants = await connection.query(
                f"SELECT @@global.thread_handling AS handling; {SHOW_GRANTS}", timeout=_SECONDS
            )
    except MySQLError:
        return None  # the verdict reports a server that cannot be read
    if row["handling"] not in _POOLS:
        return None
    if (port := AdminPort.of(server)) is None:
        is_extra = server.is_mariadb or (
            server.flavor == "Percona" and Version.parse(server.version).numbers < (8, 0, 14)
        )
        setting = "extra_port" if is_extra else "admin_address to an address that the nodes can reach"
        return Advice(
            f"has no {'extra' if is_extra else 'admin'} port that orchestray can use",
            f"set {setting} in the option file, and restart the server",
        )
    try:
        await (await port.connect(credentials)).close()
    except ConnectError as error:
        fix = "make that port lead to this server from every node, and admit orchestray's account there"
        if error.errno == _NEEDS_PRIVILEGE:
            fix = f"on the master: GRANT SERVICE_CONNECTION_ADMIN ON *.* TO {account_of(grants)}"
        return Advice(f"cannot be bypassed at {port.endpoint} ({error.text})", fix)
    return None
