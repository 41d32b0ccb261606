"""Predicts whether a new source will accept the replication account, by logging in with it.

The account may be restricted to the replicas' hosts, or require their certificates. A refused login from
this node therefore proves something only if there is evidence that it should have worked.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.replication_account import ReplicationAccount, read_account
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.mysql.connection import Connection
from services.mysql.errors import ConnectError, MySQLError
from services.mysql.privileges import SHOW_GRANTS, is_granted
from services.planning.plan import Step

__all__ = ["AccountChecks"]


class AccountChecks:
    """Checks replication accounts, with at most one login attempt per account and server."""

    def __init__(self, env: Environment) -> None:
        self._env = env
        self._logins: dict[tuple[InstanceKey, ReplicationAccount], asyncio.Task[str | None]] = {}
        self.notes: set[str] = set()

    async def check(
        self, step: Step, account: ReplicationAccount, model: Instance, *, is_in_use: bool
    ) -> None:
        """Raise StepFailedError if the new source rejects the account. ``model`` is a reference replica."""
        rejection = await self._login_error(step.source, account)
        if rejection == "":
            return
        label = f"the replication account {account.user}"
        if rejection and model.receiver_state is ThreadState.RUNNING and not account.certificate:
            if await self._login_error(model.master_key, account) == "":
                raise StepFailedError(
                    step,
                    f"{step.source} refuses {label} ({rejection}): configure it as on {model.master_key}",
                )
            if not is_in_use and await self._has_bad_credentials(account, model):
                raise StepFailedError(
                    step, f"{step.source} refuses {label} ({rejection}): check ReplicationCredentialsQuery"
                )
        self.notes.add(f"{label} was not checked on {step.source}: it cannot log in from this node")

    async def _has_bad_credentials(self, account: ReplicationAccount, model: Instance) -> bool:
        """Return whether a working replica uses a different password or connects from this node's address."""
        in_use = await read_account(await self._env.sessions.on(model.key))
        if in_use is not None and in_use.user == account.user and in_use.password:
            return in_use.password != account.password
        if model.allow_tls and (model.replication_tls.certificate or self._env.login.tls is None):
            return False
        source = await self._env.sessions.on(model.master_key)
        hosts = [
            str(row["Host"]).rpartition(":")[0]
            for row in await source.read("SHOW PROCESSLIST")
            if row["Id"] == source.thread_id or str(row["Command"]).startswith("Binlog Dump")
        ]
        return len(hosts) > 1 and len(set(hosts)) == 1

    async def _login_error(self, key: InstanceKey, account: ReplicationAccount) -> str | None:
        """Return why the server rejects the account, "" if it accepts it, or None if that is unknown."""
        if (key, account) not in self._logins:
            self._logins[key, account] = asyncio.ensure_future(self._log_in(key, account))
        return await self._logins[key, account]

    async def _log_in(self, key: InstanceKey, account: ReplicationAccount) -> str | None:
        login = replace(self._env.login, user=account.user, password=account.password)
        timeout = self._env.timing.statement
        try:
            connection = await Connection.open(key, login, timeout=timeout)
        except MySQLError as error:
            is_denied = isinstance(error, ConnectError) and error.outcome is CheckOutcome.DENIED
            return error.text if is_denied else None
        try:
            (grants,) = await connection.query(SHOW_GRANTS, timeout=timeout)
        except MySQLError:
            return None
        finally:
            await connection.close()
        return "" if is_granted("REPLICATION SLAVE", grants) else "it lacks REPLICATION SLAVE"
