"""Tests whether a server accepts a replication account, for a plan's preflight and for the regular tests.

It logs in as a client. A second replication channel would stop the real one of a semi-sync replica.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace

from services.changes.environment import Environment
from services.changes.steps.replication_account import ReplicationAccount, read_account
from services.model.advice import NO_ADVICE, Advice, Command, Prose
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.plurals import name_list, pluralize
from services.model.receiver_restarts import lacks_stored_login, unstored_login_advice
from services.model.records.replication_logins import LoginAttempt, LoginHistory, Occasion, password_mark
from services.mysql.connection import Connection
from services.mysql.errors import (
    ACCOUNT_BLOCKED,
    TLS_FAILED,
    ConnectError,
    MySQLError,
    StatementError,
    is_login_refused,
)
from services.mysql.literals import quoted_text
from services.mysql.privileges import SHOW_GRANTS, account_of, is_granted
from services.planning.rejoin.prerequisites import unlogged_sql
from services.store.attribute_records import LOGIN_HISTORIES
from services.store.errors import StoreError
from services.store.store import Store

_LACKS_PRIVILEGE = "it lacks REPLICATION SLAVE"
_MAX_REPLICA_LOGINS = 10
_LIMITS = "SHOW CREATE USER CURRENT_USER(); SHOW GLOBAL VARIABLES LIKE 'max_password_errors'"
_IS_LOCKED = "SHOW GLOBAL VARIABLES LIKE 'super_read_only'"
_NO_LIMIT = 2**32 - 1


class AccountChecks:
    """Checks replication accounts, with at most one login attempt per account and server.

    The account may be restricted to the replicas' hosts, or require their certificates. A refused login from
    this node therefore proves something only if there is evidence that it should have worked.
    """

    def __init__(
        self, env: Environment, store: Store, cluster_id: str, node: str, occasion: Occasion
    ) -> None:
        self._env, self._store, self._cluster_id = env, store, cluster_id
        self._node, self._occasion = node, occasion
        self._history: LoginHistory | None = None
        self._tried: dict[tuple[InstanceKey, ReplicationAccount], LoginAttempt | None] = {}
        self._connections: dict[tuple[InstanceKey, str], tuple[str, ...]] = {}
        self._lock = asyncio.Lock()
        self.untested: set[str] = set()
        self.passwordless: set[str] = set()
        """The users that have logged in without a password."""
        self.is_inconclusive = False
        """Whether a passing error kept a login from being tested."""
        self.accounts: dict[InstanceKey, tuple[ReplicationAccount | None, bool]] = {}
        """The account of each checked replica, and whether it was read from its channel."""

    async def check_replica(self, source: InstanceKey, replica: Instance) -> Advice:
        """Return why ``source`` would refuse a replica that keeps its account. Raises MySQLError."""
        if replica.key not in self.accounts:
            self.accounts[replica.key] = await self._read_account(replica)
        account, is_stored = self.accounts[replica.key]
        if account is None or account.user != replica.replication_user:
            self.untested.add(f"the replication account was not checked on {source}: it cannot be read")
            return NO_ADVICE
        failure = await self.check(source, account, replica, is_in_use=True)
        return failure or (
            NO_ADVICE if is_stored else await self._outdated_channels(source, account, replica)
        )

    async def _read_account(self, replica: Instance) -> tuple[ReplicationAccount | None, bool]:
        if replica.is_mariadb and not self._env.account_key:
            return None, False
        session = await self._env.sessions.on(replica.key)
        try:
            stored = await read_account(session)
            return stored or await self._env.replication_account(session), stored is not None
        except StatementError:  # a move keeps the account, so it works without ReplicationCredentialsQuery
            return None, False

    async def check(
        self, source: InstanceKey, account: ReplicationAccount, model: Instance, *, is_in_use: bool
    ) -> Advice:
        """Return why ``source`` refuses the account. ``model`` is a reference replica. Raises MySQLError."""
        label = f"the replication account {account.user}"
        async with self._lock:
            try:
                attempt = await self._attempt(source, account, model)
                fix = (
                    await self._fix_for(attempt, account, model, is_in_use)
                    if attempt and attempt.error
                    else ""
                )
                if fix and is_in_use and lacks_stored_login(model, None):  # it is not the account's fault
                    fix = unstored_login_advice(model).fix
                if attempt is not None and fix:
                    await self._record(replace(attempt, is_failure=True))
                    if self._occasion in (Occasion.NEWS, Occasion.OPERATION):  # findings name it themselves
                        fix = Prose(f"{fix}; then run ", Command("test-replication-login", source))
                    return Advice(f"{source} refuses {label} ({attempt.error})", fix)
            except StoreError:  # without the history, a login might be one refusal too many
                attempt = self._tried[source, account] = None
        self.is_inconclusive |= attempt is None
        if attempt is not None and not attempt.error and not account.password:
            self.passwordless.add(account.user)
        if attempt is None or attempt.error:
            compare = "`orchestray setup` compares its hosts with the servers"
            self.untested.add(
                f"{label} was not checked on {source}: it cannot log in from this node ({compare})"
            )
        elif attempt.has_hourly_limit:
            self.untested.add(f"{label} has an hourly limit, so it is checked again only on request")
        return NO_ADVICE

    async def _fix_for(
        self, attempt: LoginAttempt, account: ReplicationAccount, model: Instance, is_in_use: bool
    ) -> str:
        """Return how to fix a refusal, or "" if nothing shows that replicas would be refused too."""
        if attempt.is_failure or (self._node, account.user) in (await self._read_history()).accepted:
            if attempt.is_blocked:
                return f"run FLUSH LOCAL PRIVILEGES on {attempt.server}, and stop what uses a wrong password"
            if attempt.error == _LACKS_PRIVILEGE:
                return f"grant it REPLICATION SLAVE on *.* on {model.master_key}"
            query = f", and for {self._env.account_key}" if self._env.account_key else ""
            first = f"check {self._env.account_key}, or " if query and not is_in_use else ""
            return await self._creation_advice(attempt, account, model) or (
                f"{first}correct the account with ALTER USER IF EXISTS on {model.master_key}; or, if its "
                f"password was changed, set the new one in the channel of each replica in turn{query} (if "
                "only the replicas may use it now, set TestReplicationLogins to false instead)"
            )
        if model.receiver_state is not ThreadState.RUNNING or account.certificate:
            return ""
        if advice := await self._creation_advice(attempt, account, model):
            return advice
        is_wrong = not is_in_use and await self._has_bad_credentials(account, model)
        return f"check {self._env.account_key or 'ReplicationPassword'}" if is_wrong else ""

    async def _creation_advice(
        self, attempt: LoginAttempt, account: ReplicationAccount, model: Instance
    ) -> str:
        """Advise on an account that the current source accepts. A logged change might stop the replica."""
        # If it once worked here, its password has probably changed, and the source would count a refusal too.
        is_changed = bool(attempt.account) and self._occasion < Occasion.OPERATION
        if is_changed or attempt.server == model.master_key:
            return ""
        current = await self._attempt(model.master_key, account, model)
        if current is None or current.error:
            return ""
        name = current.account or f"{quoted_text(account.user)}@'%'"
        statements = [
            f"CREATE USER IF NOT EXISTS {name} IDENTIFIED BY 'PASSWORD'",
            f"ALTER USER {name} IDENTIFIED BY 'PASSWORD' ACCOUNT UNLOCK",
            f"GRANT REPLICATION SLAVE ON *.* TO {name}",
        ]
        (row,) = await (await self._env.sessions.on(attempt.server)).read(_IS_LOCKED) or [{}]
        server = Instance(key=attempt.server, super_read_only=row.get("Value") == "ON")
        return (
            f"configure it as on {model.master_key}: with its password filled in, "
            f"{unlogged_sql(server, statements).removesuffix(';')}"
        )

    async def _has_bad_credentials(self, account: ReplicationAccount, model: Instance) -> bool:
        """Return whether a working replica uses a different password or connects from this node's address."""
        in_use = await read_account(await self._env.sessions.on(model.key))
        if in_use is not None and in_use.user == account.user and in_use.password:
            return in_use.password != account.password
        if model.allow_tls and (model.replication_tls.certificate or self._env.login.tls is None):
            return False
        source = await self._env.sessions.on(model.master_key)
        hosts = [
            one.origin for one in await source.processes() if one.id == source.thread_id or one.is_dump_thread
        ]
        return len(hosts) > 1 and len(set(hosts)) == 1

    async def _outdated_channels(
        self, source: InstanceKey, account: ReplicationAccount, replica: Instance
    ) -> Advice:
        """Find replicas that logged in before the password changed, as their channels cannot be read."""
        current = self._tried.get((source, account))
        if current is None or current.error or not replica.is_mariadb:  # MySQL can keep two passwords
            return NO_ADVICE
        earlier = (await self._read_history()).holders_of_other_passwords(current.mark)
        if not (stale := earlier.intersection(await self._replica_logins(replica, account))):
            return NO_ADVICE
        hosts = name_list(sorted({address.rpartition(":")[0] for address in stale}))
        return Advice(
            f"the password of the replication account {account.user} has changed since "
            f"{pluralize(len(stale), 'replica')} logged in, from {hosts}",
            "on each replica in turn, run STOP SLAVE, CHANGE MASTER TO MASTER_PASSWORD and START SLAVE",
        )

    async def _attempt(
        self, key: InstanceKey, account: ReplicationAccount, model: Instance
    ) -> LoginAttempt | None:
        """Return the result of a new login, or a refusal that stands. Return None if it is unknown."""
        if (key, account) not in self._tried:
            self._tried[key, account] = await self._attempt_if_due(key, account, model)
        return self._tried[key, account]

    async def _attempt_if_due(
        self, key: InstanceKey, account: ReplicationAccount, model: Instance
    ) -> LoginAttempt | None:
        fresh = LoginAttempt(server=key, user=account.user, mark=password_mark(account.password))
        history = await self._read_history()
        past, occasion = history.find(key, fresh.user, fresh.mark) or fresh, self._occasion
        if past.refusals and history.can_lock and occasion is not Occasion.REQUEST:
            occasion = Occasion.ROUTINE
        if past.is_failure and set(await self._replica_logins(model, account)) - set(past.replica_logins):
            occasion = max(occasion, Occasion.NEWS)
        if not past.may_repeat(occasion):
            return past
        try:
            async with await self._log_in(key, account, model) as connection:
                attempt = await _inspect(connection, fresh, self._env.timing.statement)
        except MySQLError as error:
            if not is_login_refused(error):
                return past if past.is_failure else None
            logins = await self._replica_logins(model, account)
            attempt = replace(
                past,
                error=error.text,
                refusals=past.refusals + 1,
                replica_logins=logins,
                is_blocked=error.errno in ACCOUNT_BLOCKED,
            )
        else:
            if model.is_mariadb:
                others = history.holders_of_other_passwords(fresh.mark)
                holders = set(await self._replica_logins(model, account)) - others
                attempt = replace(attempt, holders=tuple(sorted(holders)))
        await self._record(attempt)
        return attempt

    async def _log_in(self, key: InstanceKey, account: ReplicationAccount, model: Instance) -> Connection:
        """Log in with or without TLS as the replica does. Trying both would count as two failed logins."""
        login = self._env.login.with_account(account.user, account.password)
        plain, timeout = replace(login, tls=None, offered_tls=None), self._env.timing.statement
        try:
            first = replace(login, tls_always=True) if model.allow_tls or login.tls_always else plain
            return await Connection.open(key, first, timeout=timeout)
        except ConnectError as error:
            if error.errno != TLS_FAILED or login.tls_always or model.is_polled_over_tls:
                raise
            return await Connection.open(key, plain, timeout=timeout)

    async def _replica_logins(self, model: Instance, account: ReplicationAccount) -> tuple[str, ...]:
        """Return the client addresses of the account's newest dump threads on the current source."""
        place = model.master_key, account.user
        if place not in self._connections:
            try:
                processes = await (await self._env.sessions.on(model.master_key)).processes()
            except MySQLError:
                processes = []
            threads = (one for one in processes if one.user == account.user and one.is_dump_thread)
            self._connections[place] = tuple(one.host for one in sorted(threads, reverse=True))[
                :_MAX_REPLICA_LOGINS
            ]
        return self._connections[place]

    async def _read_history(self) -> LoginHistory:
        if self._history is None:
            stored = await LOGIN_HISTORIES.read(self._store, self._cluster_id)
            self._history = stored.get(self._cluster_id, LoginHistory())
        return self._history

    async def _record(self, attempt: LoginAttempt) -> None:
        before = await self._read_history()
        if before.with_attempt(attempt, self._node) != before:
            self._history = None  # another test may have written in the meantime
            self._history = (await self._read_history()).with_attempt(attempt, self._node)
            await LOGIN_HISTORIES.put(self._store, self._cluster_id, self._history)


async def _inspect(connection: Connection, attempt: LoginAttempt, timeout: float) -> LoginAttempt:
    """Read the privilege and the limits of the account that has logged in."""
    grants = (await connection.query_texts(SHOW_GRANTS, timeout=timeout))[0].rows
    error = "" if is_granted("REPLICATION SLAVE", grants) else _LACKS_PRIVILEGE
    attempt = replace(attempt, error=error, account=account_of(grants))
    try:
        user, limits = (result.rows for result in await connection.query_texts(_LIMITS, timeout=timeout))
    except StatementError:
        return replace(attempt, can_lock=True)
    return replace(
        attempt,
        can_lock="FAILED_LOGIN_ATTEMPTS" in str(user)
        or any(int(row["Value"] or 0) < _NO_LIMIT for row in limits),
        has_hourly_limit=any(f"MAX_{kind}_PER_HOUR" in str(user) for kind in ("CONNECTIONS", "QUERIES")),
    )
