"""Plans the node's account on the servers, and finds the replication password."""

from __future__ import annotations

import asyncio
import hashlib
import re
from collections.abc import Sequence
from dataclasses import replace

from api.cli.setup.administrator import LOGIN_KEYS, Administrator
from api.cli.setup.config_file import ConfigFile
from api.cli.setup.discovery import FoundCluster
from services.config import Settings
from services.inspection.setup_survey import all_grants, read_setup
from services.model.instance import Instance
from services.mysql.connection import Connection
from services.mysql.dialect import dialect_for
from services.mysql.errors import TLS_FAILED, MySQLError, StatementError
from services.mysql.literals import quoted_text
from services.planning.credentials import CREDENTIALS_QUERY
from services.planning.setup.model import Action, Need, ServerSetup, SetupError, SetupStep
from services.planning.setup.proxy_account import uses_sha2_check
from services.planning.setup.replication_hosts import missing_addresses
from services.planning.setup.statements import Sql
from services.policies.logins import login

_SECONDS = 10.0
_HASHES_REFUSED = 1290  # by strict_password_validation
_LOGGED = "if a password policy refuses hashes, MariaDB writes the password to its binary log"
_CREATED_NAME = re.compile(r"^CREATE USER .+?@(['`]).*?\1")
_NATIVE = "mysql_native_password"


class NodeAccount:
    """The account of the configuration. Raises SetupError if it exists with another password."""

    def __init__(self, found: FoundCluster, admin: Administrator, config: ConfigFile) -> None:
        settings, self._master, self._admin = config.loaded().settings, found.master, admin
        self._settings = settings
        self._login = login(settings).account_for(found.master.key)
        query = f"SELECT Host AS host FROM mysql.user WHERE User = {quoted_text(self._login.user)}"  # noqa: S608
        hosts = {one.key: {row["host"] for row in admin.read(one.key, query)} for one in found.servers}
        host = "%"
        for server in sorted(found.servers, key=lambda server: server is not found.master):
            if hosts[server.key]:
                matched = self._log_in(server, settings, config)
                host = matched if server is found.master else host
        self._having = {key for key in hosts if host in hosts[key]}
        self._is_everywhere = len(self._having) == len(hosts)
        self.user = self._login.user
        self.name = f"{quoted_text(self._login.user)}@{quoted_text(host)}"
        self._servers, self._query = found.servers, query
        if not (self._is_everywhere or self._login.password):
            raise SetupError(
                f"{self.name} would have no password: set MySQLTopologyPassword in {config.path}"
            )

    def _log_in(self, server: Instance, settings: Settings, config: ConfigFile) -> str:
        """Return the host part of the account that the server has matched."""

        async def current_user() -> str:
            async with await Connection.open(server.key, login(settings), timeout=_SECONDS) as connection:
                return str(
                    (await connection.query("SELECT CURRENT_USER() AS me", timeout=_SECONDS))[0][0]["me"]
                )

        try:
            return asyncio.run(current_user()).rpartition("@")[2]
        except MySQLError as error:
            fix = f"correct the account, or its password in {config.path} or {config.secrets_path}"
            if config.new_secrets:
                fix = (
                    f"write it to {config.secrets_path} as {config.new_secrets[0]}=…, or choose another "
                    "user with --account"
                )
            raise SetupError(
                f"the user {self._login.user} exists on {server.key}, but cannot log in ({error.text}). "
                f"setup changes no password that it does not know: {fix}"
            ) from None

    def with_administrator(self, settings: Settings) -> Settings:
        return self._admin.acting_in(settings)

    async def read(self, server: Instance, settings: Settings) -> ServerSetup | None:
        """Read a server with the administrator's ``settings``, and add what this account lacks."""
        if (seen := await read_setup(server, settings)) is None:
            return None
        own_settings = replace(settings, **{name: getattr(self._settings, name) for name in LOGIN_KEYS})
        own = await read_setup(server, own_settings) if server.key in self._having else None
        return replace(
            seen,
            account=self.name,
            grants=own.grants if own else all_grants(server.version, self.name, settings),
            has_credentials_row=False,  # so that the plan moves the password
        )

    def steps(self) -> list[SetupStep]:
        """A GRANT would stop a replica that lacks the account, so it is created there too."""
        text = "create the node's account, with the saved password"
        line = Sql.CREATE_USER(f"{self.name} IDENTIFIED BY '…'")
        cost = _LOGGED if self._master.is_mariadb else ""
        step = SetupStep(
            Action.SQL, text, (self._master.key,), (line,), cost=cost, need=Need.ACCOUNT_PASSWORD
        )
        return [] if self._is_everywhere else [step]

    def create(self) -> None:
        self._identify(Sql.CREATE_USER)

    def change_password(self) -> None:
        self._identify(Sql.ALTER_USER)

    def _identify(self, kind: Sql) -> None:
        def identify(by: str) -> None:
            statement = str(kind(f"{self.name} IDENTIFIED {by}"))
            self._admin.run(self._master.key, [statement], has_secret=True)

        if self._master.is_mariadb:  # it logs the statement as it is
            try:
                return identify(f"BY PASSWORD '{native_hash(self._login.password)}'")
            except StatementError as error:
                if error.errno != _HASHES_REFUSED:
                    raise
        # The master's default may be a plugin that a newer replica lacks.
        plugin = (
            "WITH caching_sha2_password " if uses_sha2_check(one.version for one in self._servers) else ""
        )
        return identify(f"{plugin}BY {quoted_text(self._login.password)}")

    def verify_on(self, replica: Instance) -> None:
        """Raise SetupError if a replica that has caught up lacks the account."""
        if not self._admin.read(replica.key, self._query):
            raise SetupError(
                f"the account {self.name} has not reached {replica.key}, probably because of a filter such "
                "as binlog_do_db or replicate_wild_ignore_table: remove that, or follow the plan of "
                "`orchestray check` by hand"
            )


class ReplicationAccount:
    def __init__(self, found: FoundCluster, admin: Administrator) -> None:
        self._master, self._admin = found.master, admin
        self._replica = min(
            (one for one in found.servers if one.is_replica), key=lambda one: one.replication_depth
        )
        self.user = self._replica.replication_user

    def stored_password(self) -> str:
        """Return "" unless a replica reveals it."""
        query = dialect_for(self._replica.version).stored_credentials_query
        rows = self._admin.read_secret(self._replica.key, query) if query else []
        return str(rows[0]["password"] or "") if rows else ""

    def password_in_table(self) -> str:
        """Return "" unless the table of `CREDENTIALS_QUERY` has this account."""
        try:
            rows = self._admin.read_secret(self._master.key, CREDENTIALS_QUERY)
        except StatementError as error:
            if error.errno == TLS_FAILED:
                raise
            return ""
        return next((str(row["password"]) for row in rows if row["user"] == self.user), "")

    def admit(self, master: ServerSetup, servers: Sequence[Instance]) -> list[str]:
        """Copy the account, with its hash and its requirements, for each address that it does not admit."""
        user, addresses = quoted_text(self.user), missing_addresses(master, self.user, servers)
        for address in addresses:
            model = f"{user}@{quoted_text(master.account_hosts[self.user][0])}"
            as_hex = "SET print_identified_with_as_hex = ON; " * master.is_mysql_since(8, 0, 17)
            (row,) = self._admin.read_secret(self._master.key, f"{as_hex}SHOW CREATE USER {model}")
            (shown,), name = row.values(), f"{user}@{quoted_text(address)}"
            statements = (
                f"CREATE USER IF NOT EXISTS {name}{_CREATED_NAME.sub('', str(shown))}",
                f"GRANT REPLICATION SLAVE ON *.* TO {name}",
            )
            self._admin.run(self._master.key, statements, has_secret=True)
        return addresses

    def is_wrong(self, password: str) -> bool:
        """Compare hashes where that is possible, because a failed login could lock the account."""
        rows = self._admin.read(
            self._master.key,
            "SELECT plugin AS plugin, authentication_string AS hash FROM mysql.user "  # noqa: S608
            f"WHERE User = {quoted_text(self.user)}",
        )
        hashes = [row["hash"] for row in rows]
        is_known = bool(rows) and all(row["plugin"] == _NATIVE for row in rows)
        return is_known and (native_hash(password) if password else "") not in hashes


def native_hash(password: str) -> str:
    return "*" + hashlib.sha1(hashlib.sha1(password.encode()).digest()).hexdigest().upper()  # noqa: S324
