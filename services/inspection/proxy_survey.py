"""Reads what HAProxy's checks need from a cluster, and what they do to it, for ``orchestray check``."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from services.config import Settings
from services.integrations.proxies.login_check import why_check_fails
from services.model.advice import Advice
from services.model.instance import Instance
from services.model.plurals import name_list
from services.mysql.clients.processes import (
    PROCESS_LIST,
    parse_processes,
)
from services.mysql.connection import Connection, Login
from services.mysql.errors import MySQLError, StatementError
from services.planning.setup.model import ServerSetup, SetupStep
from services.planning.setup.proxy_account import CHECK_USER, LoginRules, check_account_steps, uses_sha2_check
from services.policies.polling import login

_SECONDS = 5.0
_ACCESS_DENIED = (1142, 1143)
_THRESHOLDS = (
    "connection_control_failed_connections_threshold",
    "component_connection_control.failed_connections_threshold",
)
_NEEDS_TLS, _POLICY_COMPONENT = "require_secure_transport", "validate_password.policy"
_VARIABLES = f"SHOW GLOBAL VARIABLES WHERE Variable_name IN {(*_THRESHOLDS, _NEEDS_TLS, _POLICY_COMPONENT)}"
_POLICY_PLUGINS = (
    "SELECT 1 FROM information_schema.PLUGINS "
    "WHERE PLUGIN_STATUS = 'ACTIVE' AND PLUGIN_TYPE IN ('VALIDATE PASSWORD', 'PASSWORD VALIDATION')"
)
_CHECK_ACCOUNTS = f"SELECT Host AS host FROM mysql.user WHERE User = '{CHECK_USER}'"  # noqa: S608
_MANY_HELD = 3
"""One or two held logins may be the tests of ``orchestray template``."""


async def proxy_steps(
    master: ServerSetup, servers: Sequence[Instance], settings: Settings
) -> list[SetupStep]:
    """Return the steps that enable HAProxy's login check. Without it, HAProxy checks the port."""
    proxies = settings.HAProxyAgentAllowedNetworks
    if settings.HAProxyHosts or not (settings.HAProxyAgentAddress and proxies):  # setup's routes check ports
        return []
    read = await asyncio.gather(*(_read_rules(server, login(settings)) for server in servers))
    rules = [server for server in read if server is not None]
    steps = check_account_steps(master, rules, proxies) if len(rules) == len(servers) else []
    # connection_control would delay each test of a missing account longer than the last.
    if steps and all(server.check_hosts is None and not server.delays_failed_logins for server in rules):
        uses_sha2 = uses_sha2_check(server.version for server in servers)
        with suppress(OSError):
            address = master.instance.polled_address
            if not await asyncio.to_thread(why_check_fails, address, uses_sha2=uses_sha2):
                return []
    return steps


async def proxy_problems(servers: Sequence[Instance], settings: Settings) -> list[Advice]:
    """Report the servers on which ``connection_control`` holds health checks as failed logins."""
    polled = [server for server in servers if server.is_last_check_valid and not server.is_mariadb]
    found = await asyncio.gather(*(_held_checks(server, login(settings)) for server in polled))
    held = {
        server.key: hosts for server, hosts in zip(polled, found, strict=True) if len(hosts) >= _MANY_HELD
    }
    if not held:
        return []
    sources = sorted({host for hosts in held.values() for host in hosts})
    return [
        Advice(
            f"connection_control on {name_list(list(held))} delays unfinished or failed logins from "
            f"{name_list(sources)}: health checks of that kind eventually use up max_connections",
            "print HAProxy's configuration again with `orchestray template haproxy --cluster`, and reload "
            "HAProxy; make any other health check log in",
        )
    ]


async def _read_rules(server: Instance, credentials: Login) -> LoginRules | None:
    """Return None if the server cannot be read."""
    try:
        async with await Connection.open(server.key, credentials, timeout=_SECONDS) as connection:
            variables = await _read_variables(connection)
            (plugins,) = await connection.query(_POLICY_PLUGINS, timeout=_SECONDS)
            return LoginRules(
                instance=server,
                requires_tls=variables.get(_NEEDS_TLS) == "ON",
                has_password_policy=bool(plugins) or _POLICY_COMPONENT in variables,
                delays_failed_logins=_delays_failed_logins(variables),
                check_hosts=await _check_hosts(connection),
            )
    except MySQLError:
        return None


async def _check_hosts(connection: Connection) -> tuple[str, ...] | None:
    try:
        return tuple(row["host"] for row in (await connection.query(_CHECK_ACCOUNTS, timeout=_SECONDS))[0])
    except StatementError as error:
        if error.errno in _ACCESS_DENIED:
            return None
        raise


async def _held_checks(server: Instance, credentials: Login) -> list[str]:
    """Return the client host of each check that has been logging in for a second or more."""
    try:
        async with await Connection.open(server.key, credentials, timeout=_SECONDS) as connection:
            if not _delays_failed_logins(await _read_variables(connection)):
                return []
            (sessions,) = await connection.query(PROCESS_LIST, timeout=_SECONDS)
    except MySQLError:
        return []  # the verdict reports a server that cannot be read
    checks = (one for one in parse_processes(sessions) if one.is_logging_in or one.user == CHECK_USER)
    return [check.origin for check in checks if check.command == "Connect" and check.seconds > 0]


async def _read_variables(connection: Connection) -> dict[str, str]:
    (rows,) = await connection.query(_VARIABLES, timeout=_SECONDS)
    return {str(row["Variable_name"]): str(row["Value"]) for row in rows}


def _delays_failed_logins(variables: dict[str, str]) -> bool:
    return any(variables.get(name, "0") != "0" for name in _THRESHOLDS)
