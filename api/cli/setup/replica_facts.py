"""Reads what `planning.setup.refusals` asks about a replica."""

from __future__ import annotations

import asyncio

from api.cli.setup.administrator import Administrator
from services.config import Settings
from services.model.instance import CheckOutcome, Instance
from services.mysql.connection import Connection, Row
from services.mysql.dialect import dialect_for
from services.mysql.errors import ConnectError
from services.mysql.literals import quoted_text
from services.policies.logins import login

_SECONDS = 10.0
_CHECKED = "SELECT PRIVILEGE_CHECKS_USER AS user FROM performance_schema.replication_applier_configuration"


class ReplicaReader:
    def __init__(self, admin: Administrator, settings: Settings) -> None:
        self._admin, self._settings = admin, settings

    def has_privilege_checks_user(self, replica: Instance) -> bool:
        return any(row["user"] for row in self._admin.read(replica.key, _CHECKED))

    def needs_cached_password(self, replica: Instance) -> bool:
        has_key = replica.replication_get_source_public_key or replica.replication_tls.source_public_key_path
        return not has_key and {row["plugin"] for row in self._accounts(replica)} == {"caching_sha2_password"}

    def is_password_refused(self, replica: Instance) -> bool:
        stored = self._admin.read_secret(replica.key, dialect_for(replica.version).stored_credentials_query)
        accounts = [(row["host"], row["tls"]) for row in self._accounts(replica)]
        is_testable = bool(stored) and accounts in ([("%", "")], [("%", "ANY")])
        return is_testable and asyncio.run(self._is_refused(replica, stored[0]))

    def source_logs(self, replica: Instance) -> set[str]:
        return {row["Log_name"] for row in self._admin.read(replica.master_key, "SHOW BINARY LOGS")}

    def _accounts(self, replica: Instance) -> list[Row]:
        return self._admin.read(
            replica.master_key,
            "SELECT Host AS host, plugin AS plugin, ssl_type AS tls FROM mysql.user "  # noqa: S608
            f"WHERE User = {quoted_text(replica.replication_user)}",
        )

    async def _is_refused(self, replica: Instance, stored: Row) -> bool:
        account = login(self._admin.acting_in(self._settings)).with_account(
            stored["user"], stored["password"]
        )
        try:
            await (await Connection.open(replica.master_key, account, timeout=_SECONDS)).close()
        except ConnectError as error:
            return error.outcome is CheckOutcome.DENIED
        return False
