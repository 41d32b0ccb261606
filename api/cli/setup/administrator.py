"""The administrator's login, and the hosts that may receive it. It is never stored."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from copy import copy
from dataclasses import replace
from functools import partial
from typing import Any

from api.cli.setup.options import Options
from api.cli.setup.terminal import ask, ask_secret, has_terminal, say
from services.config import FrozenMap, Secret, Settings
from services.config.credentials import read_credentials
from services.config.settings import KEYS
from services.model.addresses import is_allowed
from services.model.exempt_account import ExemptAccount
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.mysql.clients.exempt_accounts import read_exempt_accounts
from services.mysql.connection import Connection, Row
from services.mysql.dialect import dialect_for
from services.mysql.errors import TLS_FAILED, ConnectError, MySQLError, secret_statement
from services.planning.setup.model import SetupError
from services.policies.logins import login

LOGIN_KEYS = tuple(
    f"MySQLTopology{name}"
    for name in ("User", "Password", "SecondPassword", "CredentialsByHost", "AllowedNetworks")
)
TLS_KEYS = ("MySQLTopologyUseMutualTLS", "MySQLTopologySSLCAFile", "MySQLTopologySSLVerifyHostname")
_CONNECT_SECONDS = 10.0
_STATEMENT_SECONDS = 120.0
_SESSION = "SET SESSION lock_wait_timeout = 5"
"""A statement that waits for a lock can hold up the statements behind it."""
_NO_LOG = "SET SESSION sql_log_off = 1, long_query_time = 3600"


class Administrator:
    def __init__(self, options: Options, settings: Callable[[], Settings]) -> None:
        """With --via, a host also gets root's scripts, so an allowed network does not confirm it."""
        self.user, self._password = _read_login(options)
        self._settings, self._verifies = settings, True
        self._networks = [] if options.via else list(settings().MySQLTopologyAllowedNetworks)

    def without_verification(self) -> Administrator:
        """Return this login for a typed server that has no certificate yet."""
        other = copy(self)
        other._verifies = False
        return other

    def trust(self, addresses: Iterable[str]) -> None:
        self._networks += addresses

    def trusts(self, addresses: Iterable[str]) -> bool:
        return any(is_allowed(address, tuple(self._networks)) for address in addresses)

    def acting_in(self, settings: Settings) -> Settings:
        """Return the settings with this login. Every connection then checks its address."""
        assert self._networks  # an empty list would allow every address
        values: tuple[Any, ...] = self.user, self._password, Secret(), FrozenMap({}), tuple(self._networks)
        own = replace(settings, **dict(zip(LOGIN_KEYS, values, strict=True)))
        return own if self._verifies else replace(own, **{name: KEYS[name].default for name in TLS_KEYS})

    def lacks_tls(self, key: InstanceKey) -> bool:
        """Return whether the server fails the TLS that the settings require."""
        try:
            self.read(key, "SELECT 1")
        except MySQLError as error:
            return error.errno == TLS_FAILED
        return False

    def read(self, key: InstanceKey, query: str) -> list[Row]:
        """Raises MySQLError."""
        return asyncio.run(self._query(key, query))[-1]

    def read_secret(self, key: InstanceKey, query: str) -> list[Row]:
        """Read rows that contain a password. Raises MySQLError."""
        return asyncio.run(self._query(key, query, _NO_LOG))[-1]

    def exempt_accounts(self, server: Instance) -> tuple[ExemptAccount, ...]:
        """Return the accounts that can write despite read_only. Raises MySQLError or SetupError."""
        if not server.is_mariadb:
            return ()
        query = partial(self._query, server.key)
        exempt = asyncio.run(read_exempt_accounts(dialect_for(server.version), query))
        if exempt.missing_grant:
            raise SetupError(f"on {server.key}, {exempt.warning}")
        return exempt.accounts

    def run(self, key: InstanceKey, statements: Iterable[str], *, has_secret: bool = False) -> None:
        """Send the statements together, so that the server completes them even if this process dies."""
        if has_secret:
            with secret_statement():
                asyncio.run(self._query(key, "; ".join(statements), _NO_LOG))
        else:
            asyncio.run(self._query(key, "; ".join(statements)))

    async def _query(self, key: InstanceKey, sql: str, *preparations: str) -> list[list[Row]]:
        async with await self._connect(key) as connection:
            if preparations:
                connection.require_privacy()
            await connection.query("; ".join((_SESSION, *preparations)), timeout=_CONNECT_SECONDS)
            return await connection.query(sql, timeout=_STATEMENT_SECONDS)

    async def _connect(self, key: InstanceKey) -> Connection:
        try:
            return await Connection.open(
                key, login(self.acting_in(self._settings())), timeout=_CONNECT_SECONDS
            )
        except ConnectError as error:
            if error.outcome is CheckOutcome.DENIED:
                raise SetupError(
                    f"{key} refuses the administrator's login: {error.text}. It needs an account with all "
                    "privileges and GRANT OPTION that may log in from this host, which root often may not "
                    "(docs/start/setup.md)"
                ) from None
            raise


def _read_login(options: Options) -> tuple[str, Secret]:
    if options.admin_file is not None:
        read = read_credentials(options.admin_file)
        for warning in read.warnings:
            say(f"warning: {warning}")
        return read.user or "root", Secret(read.password or "")
    if not has_terminal():
        raise SetupError(
            "there is no terminal to ask for an administrator's login: pass --admin-file FILE, with user "
            "and password under [client]"
        )
    user = ask("Administrator's user on the servers [root]:") or "root"
    return user, Secret(ask_secret(f"Password of {user} (it is not stored):"))
