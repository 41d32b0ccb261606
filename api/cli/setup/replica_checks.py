"""Refuses a plan whose steps would stop a replica for good, and with it the commits that wait for it."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence

from api.cli.setup.administrator import Administrator
from api.cli.setup.discovery import FoundCluster
from api.cli.setup.terminal import SetupError
from api.cli.setup.waits import LIMIT_SECONDS
from services.config import Settings
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.receiver_restarts import is_user_unstored, unstored_login_advice
from services.model.versions import Version
from services.mysql.connection import Connection, Row
from services.mysql.dialect import dialect_for, modern_columns
from services.mysql.errors import ConnectError
from services.mysql.literals import quoted_text
from services.planning.setup.model import Action, SetupStep
from services.planning.setup.unattended import reversals
from services.policies.logins import login

_SECONDS = 10.0
_CHECKED = "SELECT PRIVILEGE_CHECKS_USER AS user FROM performance_schema.replication_applier_configuration"


def refuse_harm(
    found: FoundCluster, steps: Sequence[SetupStep], admin: Administrator, settings: Settings
) -> None:
    """``steps`` are those that this run would carry out."""
    servers = {server.key: server for server in found.servers}
    causes = [
        f"{replica.key} {cause}"
        for replica in found.servers
        if replica.master_key in servers
        for cause in _Replica(replica, servers[replica.master_key], admin, settings).obstacles(
            steps, found.master
        )
    ]
    if causes:
        raise SetupError("\n".join(causes))


class _Replica:
    def __init__(self, replica: Instance, source: Instance, admin: Administrator, settings: Settings) -> None:
        self._replica, self._source, self._admin, self._settings = replica, source, admin, settings
        self._version = () if replica.is_mariadb else Version.parse(replica.version).numbers

    def obstacles(self, steps: Sequence[SetupStep], master: Instance) -> Iterator[str]:
        replica, own = self._replica, [step for step in steps if self._replica.key in step.servers]
        lines = [line for step in own if step.action is Action.SQL for line in step.lines]
        if replica.applier_state is not ThreadState.RUNNING:
            yield "does not apply transactions, which someone may have intended: start its replication first"
        if replica.sql_delay_seconds >= LIMIT_SECONDS and any(
            s.action is Action.AWAIT_REPLICATION for s in own
        ):
            yield "is delayed for longer than setup waits: remove the delay until setup is done"
        if any(line.startswith(("CREATE ", "GRANT ")) for step in steps for line in step.lines):
            yield from self._account_obstacles(master)
        if any(undo.startswith("START") for undo in reversals(lines)):
            yield from self._login_obstacles()
        if any(line.startswith("CHANGE ") for line in lines) and self._needs_purged_log():
            yield "has not applied a relay log that its source has purged: let it catch up first"

    def _account_obstacles(self, master: Instance) -> Iterator[str]:
        if (self._version >= (8,)) != (
            not master.is_mariadb and Version.parse(master.version).numbers >= (8,)
        ):
            yield "has other privileges than the master's version: complete the upgrade first"
        if self._version >= (8, 0, 18) and any(row["user"] for row in self._read_own(_CHECKED)):
            yield (
                "has a PRIVILEGE_CHECKS_USER, and could stop at the new accounts: follow the plan of "
                "`orchestray check` by hand"
            )

    def _login_obstacles(self) -> Iterator[str]:
        """The IO thread logs in again, perhaps for the first time in months."""
        replica, dialect = self._replica, dialect_for(self._replica.version)
        if is_user_unstored(replica):
            yield f"would forget its replication login: {unstored_login_advice(replica).fix}"
            return
        if replica.is_mariadb:
            return
        accounts = self._admin.read(
            self._source.key,
            "SELECT Host AS host, plugin AS plugin, ssl_type AS tls FROM mysql.user "  # noqa: S608
            f"WHERE User = {quoted_text(replica.replication_user)}",
        )
        status = modern_columns(self._read_own(dialect.channels)[0])
        has_key = any(
            value not in ("", "0", 0) for name, value in status.items() if "public_key" in name.lower()
        )
        if {row["plugin"] for row in accounts} == {"caching_sha2_password"} and not (
            has_key or replica.allow_tls
        ):
            yield (
                "can log in only while its source has the password cached: stop its IO thread, set "
                "GET_SOURCE_PUBLIC_KEY = 1 or SOURCE_SSL = 1 in its channel, and start the thread"
            )
        stored = self._admin.read_secret(self._replica.key, dialect.stored_credentials_query)
        is_testable = [(row["host"], row["tls"]) for row in accounts] in ([("%", "")], [("%", "ANY")])
        if stored and is_testable and asyncio.run(self._is_refused(stored[0])):
            yield f"has a password that {self._source.key} refuses: {unstored_login_advice(replica).fix}"

    async def _is_refused(self, stored: Row) -> bool:
        account = login(self._admin.acting_in(self._settings)).with_account(
            stored["user"], stored["password"]
        )
        try:
            await (await Connection.open(self._source.key, account, timeout=_SECONDS)).close()
        except ConnectError as error:
            return error.outcome is CheckOutcome.DENIED
        return False

    def _needs_purged_log(self) -> bool:
        kept = {row["Log_name"] for row in self._admin.read(self._source.key, "SHOW BINARY LOGS")}
        return self._replica.exec_coordinates.log_file not in {"", *kept}

    def _read_own(self, query: str) -> list[Row]:
        return self._admin.read(self._replica.key, query)
